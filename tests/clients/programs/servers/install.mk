# Servers and patchers that the Python library must work under.
CLIENT_NAMES += servers

# pyuwsgi is uWSGI as a wheel. 2.0.26 is the last version whose threads are off by default; it needs a Python before 3.13.
$(CLIENTS)/servers/.installed: $(PROGRAMS)/servers/requirements.txt
	$(call INSTALL_WITH,$(PY)); $(PIP) install --no-deps --target $(@D) --requirement $< && \
	  $(PIP) install --no-deps --target $(@D)/old 'pyuwsgi==2.0.26; python_version < "3.13"' && touch $@

# An S3 client and a WebDAV server.
install-slow-clients: $(CLIENTS)/storage/.installed
$(CLIENTS)/storage/.installed: $(PROGRAMS)/servers/storage.txt
	@$(call INSTALL_WITH,$(PY)); $(PIP) install --target $(@D) --requirement $< && touch $@
