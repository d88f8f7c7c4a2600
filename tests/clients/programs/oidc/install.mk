# A certified OpenID provider, at which people log in. The Makefile includes this file.
CLIENT_NAMES += oidc

$(CLIENTS)/oidc/.installed: $(PROGRAMS)/oidc/package.json $(PROGRAMS)/oidc/provider.js
	$(call INSTALL_WITH,npm); mkdir -p $(@D) && cp $^ $(@D) && \
	  (cd $(@D) && npm install --ignore-scripts --no-package-lock --no-audit --no-fund --loglevel=error) && touch $@
