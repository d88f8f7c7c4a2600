# The programs of docs/guides/edge.md. Pebble is Let's Encrypt's ACME server for tests.
install-slow-clients: $(CLIENTS)/certbot/.installed $(CLIENTS)/pebble/.installed $(CLIENTS)/socket-io/.installed

$(CLIENTS)/certbot/.installed: $(PROGRAMS)/gateway/requirements.txt | $(VENV)/.created
	@$(call INSTALL_WITH,$(PY)); $(PIP) install --no-deps --target $(@D) --requirement $< && touch $@

$(CLIENTS)/pebble/.installed:
	@$(call INSTALL_WITH,go); \
	  GOBIN=$(abspath $(@D)) $(subst go build,go install,$(GO_BUILD)) github.com/letsencrypt/pebble/v2/cmd/pebble@v2.10.3 && touch $@

$(CLIENTS)/socket-io/.installed: $(PROGRAMS)/gateway/package.json
	@$(call INSTALL_WITH,npm); mkdir -p $(@D) && cp $< $(@D) && \
	  (cd $(@D) && npm install --ignore-scripts --no-package-lock --no-audit --no-fund --loglevel=error) && touch $@
