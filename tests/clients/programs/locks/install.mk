# Programs that elect a leader by a lock.
CLIENT_NAMES += patroni postgresql

$(CLIENTS)/patroni/.installed: $(PROGRAMS)/locks/requirements.txt
	$(call INSTALL_WITH,$(PY)); $(PIP) install --no-deps --target $(@D) --requirement $< && touch $@

# One micromamba after the other, as they share a cache.
$(CLIENTS)/postgresql/.installed: | $(CLIENTS)/conda/.installed
	$(call INSTALL_WITH,micromamba); \
	  micromamba create --quiet --yes --prefix $(CURDIR)/$(@D) --override-channels --channel conda-forge postgresql=18.6 && touch $@

# Only tests before a release need it.
install-slow-clients: $(CLIENTS)/vault/.installed
$(CLIENTS)/vault/.installed:
	@$(call INSTALL_WITH,micromamba); \
	  micromamba create --quiet --yes --prefix $(CURDIR)/$(@D) --override-channels --channel conda-forge vault=2.0.1 && touch $@
