# Eureka's clients and Netflix's server. The Makefile includes this file.
EUREKA := $(PROGRAMS)/eureka
CLIENT_NAMES += eureka-spring eureka-server eureka-node eureka-python

EUREKA_MAVEN = $(call INSTALL_WITH,mvn); mkdir -p $(@D) && cp $^ $(@D) && (cd $(@D) && \
  MAVEN_OPTS="-XX:TieredStopAtLevel=1 -XX:+UseSerialGC $$MAVEN_OPTS" \
  mvn --batch-mode --quiet dependency:copy-dependencies -DoutputDirectory=lib && \
  javac --release 25 -proc:none -classpath 'lib/*' -d classes *.java) && touch $@

# One Maven after the other: they share most downloads, and do not lock their repository.
$(CLIENTS)/eureka-spring/.installed: $(EUREKA)/spring/pom.xml docs/examples/Shop.java | $(CLIENTS)/spring/.installed
	$(EUREKA_MAVEN)

$(CLIENTS)/eureka-server/.installed: $(EUREKA)/server/pom.xml $(EUREKA)/server/Eureka.java | $(CLIENTS)/eureka-spring/.installed
	$(EUREKA_MAVEN)

$(CLIENTS)/eureka-node/.installed: $(EUREKA)/node/package.json
	$(call INSTALL_WITH,npm); mkdir -p $(@D) && cp $< $(@D) && \
	  (cd $(@D) && npm install --ignore-scripts --no-package-lock --no-audit --no-fund --loglevel=error) && touch $@

$(CLIENTS)/eureka-python/.installed: $(EUREKA)/python/requirements.txt
	$(call INSTALL_WITH,$(PY)); $(PIP) install --no-deps --target $(@D) --requirement $< && touch $@
