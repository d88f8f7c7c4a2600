# The functions of docs/guides/languages.md, each in a small service. Node.js needs no build.
CLIENT_NAMES += languages-go

$(CLIENTS)/languages-go/.installed: $(PROGRAMS)/languages/shop.go docs/guides/languages.md
	$(call INSTALL_WITH,go); mkdir -p $(@D) && cp $< $(@D) && \
	  sed -n '/^```go$$/,/^```$$/p' docs/guides/languages.md | grep -v '^```' > $(@D)/registry.go && \
	  (cd $(@D) && $(GO_BUILD) shop.go registry.go) && touch $@

# Only a test before a release needs it, so `make install-clients` leaves it out.
$(CLIENTS)/dotnet/.installed:
	@$(call INSTALL_WITH,micromamba); \
	  micromamba create --quiet --yes --prefix $(CURDIR)/$(@D) --override-channels --channel conda-forge \
	  dotnet-sdk=10.0.100 dotnet-aspnetcore=10.0.0 && touch $@
