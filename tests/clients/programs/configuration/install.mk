# Programs that keep their state or configuration in keys. Only tests before a release need them.
CONFIGURATION := $(PROGRAMS)/configuration
install-slow-clients: $(CLIENTS)/opentofu/.installed $(CLIENTS)/consul-template/.installed $(CLIENTS)/spring-config/.installed

$(CLIENTS)/opentofu/.installed:
	@$(call INSTALL_WITH,micromamba); \
	  micromamba create --quiet --yes --prefix $(CURDIR)/$(@D) --override-channels --channel conda-forge opentofu=1.11.5 && touch $@

install-slow-clients: $(CLIENTS)/terraform-provider/.installed
$(CLIENTS)/terraform-provider/.installed:
	@$(call INSTALL_WITH,micromamba); \
	  micromamba create --quiet --yes --prefix $(CURDIR)/$(@D) --override-channels --channel conda-forge terraform-provider-consul=2.23.0 && touch $@

# Neither Debian nor conda-forge has it.
$(CLIENTS)/consul-template/.installed:
	@$(call INSTALL_WITH,go); \
	  GOBIN=$(CURDIR)/$(@D) $(GO_BUILD:build=install) github.com/hashicorp/consul-template@v0.41.1 && touch $@

# One Maven after the other, as for Eureka.
$(CLIENTS)/spring-config/.installed: $(CONFIGURATION)/pom.xml $(CONFIGURATION)/Settings.java | $(CLIENTS)/eureka-server/.installed
	@$(call INSTALL_WITH,mvn); mkdir -p $(@D) && cp $^ $(@D) && (cd $(@D) && \
	  mvn --batch-mode --quiet dependency:copy-dependencies -DoutputDirectory=lib && \
	  javac --release 25 -proc:none -classpath 'lib/*' -d classes Settings.java) && touch $@
