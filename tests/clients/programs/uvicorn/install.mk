# uvicorn needs only click and h11, which the tests have.
install-slow-clients: $(CLIENTS)/uvicorn/.installed

$(CLIENTS)/uvicorn/.installed: $(PROGRAMS)/uvicorn/requirements.txt
	@$(call INSTALL_WITH,$(PY)); $(PIP) install --no-deps --target $(@D) --requirement $< && touch $@
