# Servers and patchers that the Python library must work under.
CLIENT_NAMES += servers

# pyuwsgi is uWSGI as a wheel.
$(CLIENTS)/servers/.installed: $(PROGRAMS)/servers/requirements.txt
	$(call INSTALL_WITH,$(PY)); $(PIP) install --no-deps --target $(@D) --requirement $< && touch $@

# An S3 client and a WebDAV server.
install-slow-clients: $(CLIENTS)/storage/.installed
$(CLIENTS)/storage/.installed: $(PROGRAMS)/servers/storage.txt
	@$(call INSTALL_WITH,$(PY)); $(PIP) install --target $(@D) --requirement $< && touch $@
