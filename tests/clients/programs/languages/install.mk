# The callers of docs/guides/languages.md. Node.js and Java need no build, and the test builds .NET's.
# Only tests before a release need them, so `make install-clients` leaves them out.
install-slow-clients: $(CLIENTS)/languages-go/.installed $(CLIENTS)/languages-rust/.installed

# Prints the guide's code in one language.
CALLER_IN = sed -n '/^```$(1)$$/,/^```$$/p' docs/guides/languages.md | grep -v '^```'

$(CLIENTS)/languages-go/.installed: docs/guides/languages.md
	@$(call INSTALL_WITH,go); mkdir -p $(@D) && $(call CALLER_IN,go) > $(@D)/caller.go && \
	  (cd $(@D) && $(GO_BUILD) caller.go) && touch $@

$(CLIENTS)/languages-rust/.installed: $(wildcard $(PROGRAMS)/languages/Cargo.*) docs/guides/languages.md
	@$(call INSTALL_WITH,cargo); mkdir -p $(@D)/src && cp $(PROGRAMS)/languages/Cargo.* $(@D) && \
	  $(call CALLER_IN,rust) > $(@D)/src/main.rs && \
	  (cd $(@D) && cargo build --locked --quiet --target-dir target && cp target/debug/caller .) && touch $@

$(CLIENTS)/dotnet/.installed:
	@$(call INSTALL_WITH,micromamba); \
	  micromamba create --quiet --yes --prefix $(CURDIR)/$(@D) --override-channels --channel conda-forge \
	  dotnet-sdk=10.0.401 && touch $@
