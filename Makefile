# `make run` installs everything into .venv and starts a cluster; `make clean` deletes it again.
# You need Python 3.14 with venv, and a package index for pip.
# GNU make 3.81 of macOS must understand this file.

# The one of .python-version. orjson has no wheel for 3.15 on most systems yet.
# If there is none, the Python of an existing .venv is used.
PYTHON ?= $(shell for python in python3 python3.14; do \
  $$python deploy/install.py is-tested 2>/dev/null && echo $$python && exit; done; \
  $(PY) -c 'import os, sys; print(os.path.realpath(sys.executable))' 2>/dev/null)
SEEDS ?= 300
JOBS ?= 3
FILES ?= *
MINUTES ?= 5
IMAGE ?= service-registry
HDBCLI ?= 1
CAP_PORT ?= 4004
PAGE ?= demo.html
DOCS_PORT ?= 8000

VENV := .venv
PY := $(VENV)/bin/python
PIP := $(PY) -m pip --disable-pip-version-check --quiet
SOURCES := registry cluster typings tests bench docs/generators deploy/install.py deploy/version.py
LOCKS := deploy/locks

.DEFAULT_GOAL := help
.PHONY: help install run demo hana-demo test test-all test-gate test-release coverage install-gate-clients \
  test-tools test-lowest test-hana test-clients install-clients install-slow-clients install-hana install-podman \
  test-browser test-docker test-kubernetes kubernetes check check-js format-js simulate chaos fuzz soak bench \
  bench-gate wheel image chart-files metrics settings lock audit docs docs-serve install-docs pictures \
  page-libraries canaries outliers clean dist version install-build install-release-tools

help:
	@echo "To get started:"
	@echo "make run              run a local cluster of three durable replicas, in a terminal view"
	@echo "make test             run the quick tests, including a failover on three real replicas"
	@echo "                      (JOBS=2 at a time, ARGS=\"-k name\")"
	@echo "make install          install the command registry in .venv/bin"
	@echo "                      (HDBCLI=0, also for make run: do not install SAP's proprietary driver)"
	@echo "make demo             kill a service, the leader and then all replicas within half a minute; writes $(PAGE)"
	@echo "make docs-serve       serve the manual at http://localhost:$(DOCS_PORT)"
	@echo
	@echo "To work on the project:"
	@echo "make hana-demo        run a local cluster that sends its logs to a local SAP CAP service (needs npm)"
	@echo "make test-all         run all tests that need no docker, browser, npm or real clients"
	@echo "                      (ALL_EXAMPLES=true: all random examples)"
	@echo "make test-tools       run only the tests of the simulation, chaos, benchmarks and other tools"
	@echo "make test-gate        run the tests that .ci/run adds to make test"
	@echo "                      (needs docker, Chromium, npm, Go and micromamba)"
	@echo "make test-release     run the tests that are too slow for .ci/run, except those of clients and tools"
	@echo "                      (needs docker, Go, Chromium and micromamba)"
	@echo "make coverage         report the branches that no test takes, also in child processes"
	@echo "                      (ARGS=tests/unit/cluster FILES='cluster/*')"
	@echo "make test-lowest      test the client library with the oldest versions that pyproject.toml allows"
	@echo "make test-browser     run the tests of the page at GET / (needs Chromium)"
	@echo "make test-hana        run the tests of logs in SAP HANA (needs npm)"
	@echo "make install-hana     only install what these need"
	@echo "make test-clients     run the tests with real clients of Consul, DNS, Eureka and xDS"
	@echo "                      (docs/internals/development.md says what they need)"
	@echo "make install-clients  only install these clients (needs micromamba, npm, Go and Maven)"
	@echo "make test-docker      run the tests of the image and of clusters of containers (needs docker)"
	@echo "make test-kubernetes  test the Helm chart and the kustomize files on a real Kubernetes"
	@echo "                      (needs Linux, root, docker, Go and micromamba)"
	@echo "make kubernetes       run such a Kubernetes until Ctrl-C, to try things by hand (NODES=3)"
	@echo "make check            run ruff, mypy, Biome and the rules of the architecture (needs npm)"
	@echo "make check-js         run only Biome, the linter and formatter of JavaScript"
	@echo "make format-js        format the JavaScript files that Biome checks"
	@echo "make simulate SEEDS=n simulate whole clusters under faults, once for each of n seeds (SEED=s is the first)"
	@echo "make canaries SEEDS=n simulate n releases of each kind, and count the wrong verdicts (ARGS=--help)"
	@echo "make outliers         simulate sick instances and harmless troubles, and judge the ejections (ARGS=--help)"
	@echo "make chaos MINUTES=n  test real replicas under real faults, and write a page about it (SEED=s repeats a run)"
	@echo "make fuzz MINUTES=n   test requests, frames and files that are changed at random (SEED=s repeats a run)"
	@echo "make soak             run the long tests (docs/internals/development.md describes them)"
	@echo "make bench            measure speed (ARGS=\"--quick discovery\", ARGS=\"compare A.json B.json\", ARGS=--help)"
	@echo "make bench-gate       compare the CPU time of each request with that of the releases"
	@echo "make wheel            build the package for pipx and pip, in dist/"
	@echo "make dist             replace dist/ with the last commit's wheel, source archive, chart and checksums"
	@echo "                      (needs git, and Helm or micromamba)"
	@echo "make version          copy the version from pyproject.toml into the image, chart, manifests and manual"
	@echo "make image            build the container image (IMAGE=$(IMAGE); HDBCLI=0 for one that may be published)"
	@echo "make chart-files      copy the alerts and the dashboard into the Helm chart"
	@echo "make docs             build the manual into a site with a sidebar and a search, in site/"
	@echo "make metrics          write docs/reference/metrics.md"
	@echo "make settings         write the manual's tables of settings, limits and the library's defaults"
	@echo "make pictures         write the pictures of the console and the demo in docs/images (needs Chromium)"
	@echo "make page-libraries   renew the JavaScript libraries of the console (needs npm)"
	@echo "make lock             pin the dependencies again"
	@echo "make audit            look for known vulnerabilities in the pinned dependencies"
	@echo "make clean            delete what make has built; keeps data and bench/results"

# A service may not write here, and would compile all files again at each start.
install: $(VENV)/.installed
	@$(PY) -m compileall -q registry cluster

run: $(VENV)/.installed
	@exec $(VENV)/bin/registry dev $(ARGS)

# JOBS tests run at a time. tests/support/plugins/ decides on their tiers and their order.
# Tests of whole replicas wait much of their time, so three at a time fit two cores.
# Many tests start Python: without bytecode each start would compile every module.
PYTEST = env -u PYTHONDONTWRITEBYTECODE $(PY) -m pytest --numprocesses $(JOBS) --dist loadgroup --no-loadscope-reorder
# The quick tests hardly wait, and each further worker has to collect them.
test: JOBS = 2
test: $(VENV)/.installed-dev
	@$(PYTEST) -m quick $(ARGS); code=$$?; \
	  echo "make test has only the quick tests. To run the slow ones, too: make test-all"; exit $$code

test-all: $(VENV)/.installed-dev
	$(PYTEST) -m "not (docker or browser or hana or clients or kubernetes or soak)" $(ARGS)

test-tools: $(VENV)/.installed-dev
	$(PYTEST) -m tools $(ARGS)

# All kinds of tests in one run, so that one kind computes while another waits. `make check` runs the two ignored files.
test-gate: $(VENV)/.installed-dev install-gate-clients install-hana install-docs
	$(PYTEST) -m gate --times=build/times/gate.tsv \
	  --ignore tests/test_architecture.py --ignore tests/test_javascript.py $(ARGS)

# The report comes also if a test fails: measuring slows replicas down, so they may miss deadlines.
coverage: export COVERAGE_TOP = $(CURDIR)
coverage: $(VENV)/.installed-dev
	rm -rf build/coverage
	$(subst -m pytest,-m coverage run -m pytest,$(PYTEST)) \
	  -m "not (full or tools or docker or browser or hana or clients)" $(ARGS); code=$$?; \
	  $(PY) -m coverage combine --quiet && $(PY) -m coverage report --include='$(FILES)' && \
	  $(PY) -m coverage html --include='$(FILES)' --directory build/coverage/html && exit $$code

# The library runs in other people's programs, so it accepts older versions than a replica.
test-lowest: $(VENV)/lowest/.installed
	$(VENV)/lowest/bin/python -m pytest -q tests/unit/registry/client \
	  --ignore tests/unit/registry/client/calling/test_first_tries.py $(ARGS)

test-browser: $(VENV)/.installed-dev install-docs
	$(PYTEST) -m browser $(ARGS)

# Only a test before a release needs it.
install-podman: $(VENV)/podman/bin/podman
$(VENV)/podman/bin/podman: | $(VENV)/.created
	micromamba create --quiet --yes --prefix $(abspath $(VENV))/podman \
	  --override-channels --channel conda-forge podman=5.8.2

HANA_TESTS := tests/integration/registry/telemetry/sinks tests/e2e/telemetry/test_hana.py
install-hana: $(VENV)/cap/.installed
test-hana: $(VENV)/.installed-dev install-hana
	$(PYTEST) $(HANA_TESTS) -m "hana and not soak" $(ARGS)

# Three replicas, three services and a client: shows what is killed and what the client sees.
demo: $(VENV)/.installed
	@$(PY) -m tests.programs.demo $(PAGE)

hana-demo: $(VENV)/.installed $(VENV)/cap/.installed
	@exec $(PY) -m tests.support.sinks.hana_demo $(CAP_PORT) $(ARGS)

# SAP's framework, which the tests send logs to. package.json pins its version.
$(VENV)/cap/.installed: tests/support/sinks/cap/package.json | $(VENV)/.created
	@command -v npm >/dev/null || { echo "make: npm is missing (Node.js 26 or newer)" >&2; exit 1; }
	mkdir -p $(VENV)/cap && cp tests/support/sinks/cap/package.json $(VENV)/cap/
	cd $(VENV)/cap && npm install --ignore-scripts --no-package-lock --no-audit --no-fund --loglevel=error
	@touch $@

# A test whose program is missing is skipped; with CI=true it fails.
test-clients: $(VENV)/.installed-dev install-clients install-slow-clients install-hana
	$(PYTEST) -m clients $(ARGS)

test-release: $(VENV)/.installed-dev install-docs install-hana install-podman install-release-tools
	$(PYTEST) -m "full and not (clients or tools or kubernetes or soak)" --times=build/times/release.tsv $(ARGS)

# The files install.mk add to these.
install-slow-clients: $(VENV)/clients/nomad/.installed $(VENV)/clients/dotnet/.installed

# Other registries' clients, side by side. The files in tests/clients/programs pin the versions.
CLIENTS := $(VENV)/clients
PROGRAMS := tests/clients/programs
CLIENT_NAMES := spring go conda node python
install-gate-clients:
	@$(MAKE) install-clients CLIENT_NAMES="go conda node python oidc eureka-node envoy grpc-go gateway-api"
install-clients: $(VENV)/.created
	@$(MAKE) --no-print-directory --silent --jobs $(CLIENT_NAMES:%=$(CLIENTS)/%/.installed)

# Begins a recipe: leaves the client out if its installer is missing, otherwise empties its folder.
INSTALL_WITH = rm -rf $(@D); command -v $(1) >/dev/null || \
  { echo "make: $(1) is missing, so $(@D) is left out" >&2; exit 0; }; \
  echo "Installing $(@D)"

# Debian has no Traefik, and its Prometheus lacks consul_sd.
$(CLIENTS)/conda/.installed: $(PROGRAMS)/conda.txt
	$(call INSTALL_WITH,micromamba); \
	  micromamba create --quiet --yes --prefix $(CURDIR)/$(@D) --channel conda-forge --file $< && touch $@

# Only slow tests need it. Later versions than 1.6 are not open source.
$(CLIENTS)/nomad/.installed:
	@$(call INSTALL_WITH,micromamba); \
	  micromamba create --quiet --yes --prefix $(CURDIR)/$(@D) --channel conda-forge nomad=1.6.3 && touch $@

# py-consul needs only requests, which the tests have.
$(CLIENTS)/python/.installed: $(PROGRAMS)/python/requirements.txt
	$(call INSTALL_WITH,$(PY)); $(PIP) install --no-deps --target $(@D) --requirement $< && touch $@

$(CLIENTS)/node/.installed: $(PROGRAMS)/node/package.json
	$(call INSTALL_WITH,npm); mkdir -p $(@D) && cp $< $(@D) && \
	  (cd $(@D) && npm install --ignore-scripts --no-package-lock --no-audit --no-fund --loglevel=error) && touch $@

# `shop` is the manual's example. Without optimisation Go compiles in much less time.
GO_BUILD := CGO_ENABLED=0 go build -gcflags='all=-N -l -dwarf=false' -ldflags='-s -w'
$(CLIENTS)/go/.installed: $(wildcard $(PROGRAMS)/go/*) docs/examples/consul_shop.go
	$(call INSTALL_WITH,go); mkdir -p $(@D) && cp $(PROGRAMS)/go/* $(@D) && \
	  cp docs/examples/consul_shop.go $(@D)/shop.go && \
	  (cd $(@D) && $(GO_BUILD) manage.go && $(GO_BUILD) shop.go) && touch $@

# Maven only fetches the libraries: its plugins for a build would double the downloads.
$(CLIENTS)/spring/.installed: $(PROGRAMS)/spring/pom.xml docs/examples/Shop.java
	$(call INSTALL_WITH,mvn); mkdir -p $(@D) && cp $^ $(@D) && (cd $(@D) && \
	  MAVEN_OPTS="-XX:TieredStopAtLevel=1 -XX:+UseSerialGC $$MAVEN_OPTS" \
	  mvn --batch-mode --quiet dependency:copy-dependencies -DoutputDirectory=lib && \
	  javac --release 25 -proc:none -classpath 'lib/*' -d classes Shop.java) && touch $@

# The programs of Eureka and xDS. Each file adds to CLIENT_NAMES.
include $(wildcard $(PROGRAMS)/*/install.mk)

# Without a docker engine these tests are skipped; with CI=true they fail.
test-docker: $(VENV)/.installed-dev
	$(PYTEST) -m docker $(ARGS)

# Runs Kubernetes clusters of one node and of several, in namespaces of their own. Debian has the other
# programs that they need: apt-get install containerd runc iptables ipset conntrack iproute2 dnsutils.
KUBERNETES ?= 1.34
NODES ?= 3
WITH_KUBERNETES = PATH="$(CURDIR)/$(VENV)/kubernetes-$(KUBERNETES)/bin:$(CURDIR)/$(VENV)/enforcer:$$PATH"
test-kubernetes kubernetes: $(VENV)/.installed-dev $(VENV)/kubernetes-$(KUBERNETES)/.installed $(VENV)/enforcer/enforcer
test-kubernetes: install-hana
	$(WITH_KUBERNETES) $(PY) -m pytest tests -m kubernetes $(ARGS)

# Such a cluster for a person, until Ctrl-C.
kubernetes:
	$(WITH_KUBERNETES) $(PY) -m tests.k8s.real.cluster $(NODES)

# It enforces network policies on each node.
$(VENV)/enforcer/enforcer: $(wildcard tests/k8s/real/enforcer/*) | $(VENV)/.created
	@command -v go >/dev/null || { echo "make: go is missing" >&2; exit 1; }
	cd tests/k8s/real/enforcer && $(GO_BUILD) -buildvcs=false -o $(CURDIR)/$@ .

$(VENV)/kubernetes-%/.installed: | $(VENV)/.created
	@command -v micromamba >/dev/null || { echo "make: micromamba is missing" >&2; exit 1; }
	micromamba create --quiet --yes --prefix $(@D) --channel conda-forge \
	  kubernetes-server=$* kubernetes-node=$* kubernetes-client kubernetes-helm=4 etcd cni-plugins coredns
	@touch $@

check: $(VENV)/.installed-dev check-js
	$(PY) -m ruff check $(SOURCES)
	$(PY) -m ruff format --check $(SOURCES)
	$(PY) -m mypy registry cluster deploy/install.py deploy/version.py
	$(PY) -m pytest -q tests/test_architecture.py tests/test_javascript.py

BIOME_VERSION := 2.6.13
BIOME := $(VENV)/biome-$(BIOME_VERSION)
BIOME_CHECK := $(BIOME)/node_modules/.bin/biome check --error-on-warnings --no-errors-on-unmatched
check-js: $(BIOME)/.installed
	$(BIOME_CHECK)

format-js: $(BIOME)/.installed
	$(BIOME_CHECK) --write

$(BIOME)/.installed: | $(VENV)/.created
	@command -v npm >/dev/null || \
	  { echo "make: npm is missing (Node.js 26 or newer); it installs Biome, which checks JavaScript" >&2; exit 1; }
	npm install --prefix $(@D) --ignore-scripts --no-package-lock --no-audit --no-fund --loglevel=error \
	  @biomejs/biome@$(BIOME_VERSION)
	@touch $@

simulate: $(VENV)/.installed-dev
	$(PY) -m tests.programs.simulation.run --seeds $(SEEDS) $(if $(SEED),--start $(SEED)) --jobs $(JOBS) $(ARGS)

canaries: $(VENV)/.installed-dev
	$(PY) -m tests.programs.canaries --seeds $(SEEDS) $(if $(SEED),--start $(SEED)) --jobs $(JOBS) $(ARGS)

outliers: $(VENV)/.installed-dev
	$(PY) -m tests.programs.outliers --jobs $(JOBS) $(ARGS)

chaos: $(VENV)/.installed-dev
	$(PY) -m tests.programs.chaos --minutes $(MINUTES) $(if $(SEED),--seed $(SEED)) $(ARGS)

fuzz: $(VENV)/.installed-dev
	$(PY) -m tests.programs.fuzz.hunt --minutes $(MINUTES) $(if $(SEED),--seed $(SEED)) $(ARGS)

# Without the option, pytest would print "Timeout" and all stacks after 5 minutes of a test.
soak: $(VENV)/.installed-dev
	$(PY) -m pytest tests -m soak -o faulthandler_timeout=0 $(ARGS)

# A profile-optimised interpreter, if the machine has one. A quick run judges nothing, so it needs none.
BENCH_PYTHON ?= $(if $(filter --quick,$(ARGS)),$(PY),$$($(PY) -m bench.choose_python $(VENV)/optimised))
bench: $(VENV)/.installed-dev
	"$(BENCH_PYTHON)" -m bench $(ARGS)

bench-gate: $(VENV)/.installed-dev
	$(PY) -m bench gate

install-build:
	$(NEEDS_PYTHON)
	@$(PYTHON) deploy/install.py build

# With its cache, pip could reuse the wheel of an earlier archive of the same name.
BUILD_WHEEL := $(PIP) wheel --no-deps --no-build-isolation --use-pep517 --no-cache-dir

# Otherwise deleted modules would stay in build/ and get into the wheel.
wheel: install-build
	rm -rf build
	$(BUILD_WHEEL) --wheel-dir dist .
	@ls dist/*.whl

# Builds from an export of the last commit, so no untracked or stale file gets in.
# The wheel is built from the source archive, which shows that the archive is complete.
HELM ?= $(if $(shell command -v helm 2>/dev/null),helm,$(CLIENTS)/helm/bin/helm)
SHA256SUM = $(if $(shell command -v sha256sum 2>/dev/null),sha256sum,shasum -a 256)
dist: install-build $(if $(filter $(CLIENTS)/helm/%,$(HELM)),$(CLIENTS)/helm/.installed)
	@command -v "$(HELM)" >/dev/null || { echo "make: the chart needs Helm; name it with HELM=PATH" >&2; exit 1; }
	@test -e .git && git diff --quiet HEAD || \
	  { echo "make: dist needs a clone without uncommitted changes; make wheel does not" >&2; exit 1; }
	rm -rf build/release && mkdir -p build/release/source
	git -c tar.umask=022 archive --output build/release/source.tar HEAD
	tar -xpf build/release/source.tar -C build/release/source
	cd build/release/source && "$(CURDIR)/$(PY)" -c \
	  'from setuptools.build_meta import build_sdist; build_sdist("../dist")' >/dev/null
	$(BUILD_WHEEL) --wheel-dir build/release/dist build/release/dist/*.tar.gz
	"$(HELM)" package --destination build/release/dist build/release/source/k8s/chart >/dev/null
	cd build/release/dist && $(SHA256SUM) *.* > SHA256SUMS
	rm -rf dist && mv build/release/dist dist && rm -rf build/release
	@ls dist/*

install-release-tools: $(CLIENTS)/helm/.installed $(CLIENTS)/actionlint/.installed
$(CLIENTS)/helm/.installed: PACKAGES = $(shell grep helm $(PROGRAMS)/conda.txt)
$(CLIENTS)/actionlint/.installed: PACKAGES = actionlint=1.7.12 shellcheck
$(CLIENTS)/helm/.installed $(CLIENTS)/actionlint/.installed: | $(VENV)/.created
	@$(call INSTALL_WITH,micromamba); \
	  micromamba create --quiet --yes --prefix "$(CURDIR)/$(@D)" --override-channels --channel conda-forge \
	  $(PACKAGES) && touch $@

version:
	$(NEEDS_PYTHON)
	@$(PYTHON) deploy/version.py

image:
	docker build --file deploy/Dockerfile --tag $(IMAGE) --build-arg HDBCLI=$(HDBCLI) $(ARGS) .
	@$(if $(findstring HDBCLI=0,HDBCLI=$(HDBCLI) $(ARGS)),true, \
	  echo "This image holds SAP's hdbcli and must not be published." \
	  "To build one that may: make image HDBCLI=0 IMAGE=$(IMAGE)")

# A chart can read only its own files, and Helm warns of each symbolic link.
chart-files:
	cp deploy/prometheus/alerts.yaml k8s/chart/files/alerts.yaml
	cp deploy/grafana/dashboards/service-registry.json k8s/chart/files/dashboard.json

# A link that leads nowhere fails the build.
docs: $(VENV)/.installed install-docs
	@$(PY) -m docs.generators.site site
	@echo "The site is in site/. Its search needs a web server: make docs-serve"

docs-serve: docs
	@exec $(PY) -m http.server --bind 127.0.0.1 --directory site $(DOCS_PORT)

# The generator is large, and `make test` does not need it.
install-docs: $(VENV)/docs/.installed
$(VENV)/docs/.installed: $(LOCKS)/docs.lock | $(VENV)/.created
	rm -rf $(@D) && $(PY) -m venv --without-pip $(@D)
	$(PIP) --python $(@D)/bin/python install --no-compile --require-hashes --requirement $<
	@touch $@

metrics: $(VENV)/.installed
	$(PY) -c 'from registry.telemetry.metric_table import reference; print(reference(), end="")' \
	  > docs/reference/metrics.md

settings: $(VENV)/.installed
	$(PY) -m docs.generators.settings_page
	$(PY) -m docs.generators.limits_page
	$(PY) -m docs.generators.library_table

pictures: $(VENV)/.installed-dev demo
	$(PY) -m docs.generators.pictures docs/images $(PAGE)

page-libraries:
	deploy/page-libraries.sh

# -- the environment ------------------------------------------------------------------
# .created holds the folder that .venv was made for: after a move its programs do not work.
IGNORED := $(shell test ! -s $(VENV)/.created || \
  { test -x $(PY) && test "$$(cat $(VENV)/.created)" = "$$(pwd -P)"; } || \
  rm -f $(VENV)/.installed $(VENV)/.installed-dev)
# A Python that the user names may be newer than the tested ones.
NEEDS_PYTHON = @$(or $(PYTHON),false) -c 'import sys; sys.exit(sys.version_info < (3, 14))' 2>/dev/null || { \
  found=$$($(or $(PYTHON),python3) --version 2>&1) || found=missing; \
  printf '%s\n' "make: this project needs Python 3.14, and $(or $(PYTHON),python3) is $$found." \
    "  Install one, and run make again:" \
    "    with uv:       uv python install 3.14" \
    "    with Homebrew: brew install python@3.14" \
    "    on Fedora:     sudo dnf install python3.14" \
    "    with pyenv:    pyenv install 3.14" \
    "  Or name one, even a newer one that is untested: make run PYTHON=/path/to/python3" >&2; exit 1; }

$(VENV)/.created:
	$(NEEDS_PYTHON)
	@$(PYTHON) deploy/install.py

$(VENV)/.installed: $(LOCKS)/build.lock $(LOCKS)/runtime.lock $(LOCKS)/grpc.lock $(LOCKS)/hana.lock \
  $(LOCKS)/otel.lock pyproject.toml
	$(NEEDS_PYTHON)
	@$(PYTHON) deploy/install.py runtime
	@touch $@

$(VENV)/.installed-dev: $(VENV)/.installed $(LOCKS)/dev.lock
	@$(PYTHON) deploy/install.py dev
	@touch $@

# Turns each "name>=1.2,<3" of the client into "name==1.2".
LOWEST = $(PYTHON) -c 'import tomllib; \
  needed = tomllib.load(open("pyproject.toml", "rb"))["project"]["dependencies"]; \
  print(*(line.partition(",")[0].replace(">=", "==") for line in needed), sep="\n")'

$(VENV)/lowest/.installed: $(VENV)/.created pyproject.toml
	rm -rf $(@D) && $(PYTHON) -m venv --without-pip $(@D)
	$(LOWEST) > $(@D)/lowest.txt
	$(PIP) --python $(@D)/bin/python install --no-compile --requirement $(@D)/lowest.txt \
	  greenlet httpx hypothesis pytest pytest-xdist pyyaml requests starlette
	@touch $@

# Local find-links are ignored, as their hashes would differ from those of the index.
COMPILE = env -u PIP_FIND_LINKS CUSTOM_COMPILE_COMMAND="make lock" $(VENV)/lock/bin/pip-compile --quiet \
  --generate-hashes --allow-unsafe --strip-extras --no-emit-index-url --no-emit-trusted-host \
  --no-emit-find-links --no-emit-options --annotation-style line $(LOCK_ARGS)
EXTRA = $(PYTHON) -c 'import sys, tomllib; \
  print(*tomllib.load(open("pyproject.toml", "rb"))["project"]["optional-dependencies"][sys.argv[1]], sep="\n")'
GROUP = $(PYTHON) -c 'import sys, tomllib; \
  print(*tomllib.load(open("pyproject.toml", "rb"))["dependency-groups"][sys.argv[1]], sep="\n")'

# This needs the JSON API of PyPI, which most mirrors lack.
audit: $(VENV)/.created
	test -x $(VENV)/audit/bin/pip-audit || { $(PYTHON) -m venv $(VENV)/audit && \
	  $(GROUP) audit | xargs -d '\n' $(VENV)/audit/bin/pip --disable-pip-version-check --quiet install; }
	for locked in $(LOCKS)/*.lock; do \
	  $(VENV)/audit/bin/pip-audit --strict --require-hashes --disable-pip -r $$locked || exit 1; done

lock: $(VENV)/.created
	test -x $(VENV)/lock/bin/pip-compile || { $(PYTHON) -m venv $(VENV)/lock && \
	  $(GROUP) lock | xargs -d '\n' $(VENV)/lock/bin/pip --disable-pip-version-check --quiet install; }
	$(GROUP) build | $(COMPILE) --output-file $(LOCKS)/build.lock -
	$(COMPILE) --extra server --constraint $(LOCKS)/build.lock --output-file $(LOCKS)/runtime.lock pyproject.toml
	$(EXTRA) grpc | $(COMPILE) --constraint $(LOCKS)/runtime.lock --output-file $(LOCKS)/grpc.lock -
	$(EXTRA) hana | $(COMPILE) --constraint $(LOCKS)/runtime.lock --output-file $(LOCKS)/hana.lock -
	$(EXTRA) otel | $(COMPILE) --constraint $(LOCKS)/runtime.lock --output-file $(LOCKS)/otel.lock -
	$(GROUP) sbom | $(COMPILE) --output-file $(LOCKS)/sbom.lock -
	$(GROUP) dev | $(COMPILE) --constraint $(LOCKS)/runtime.lock --constraint $(LOCKS)/otel.lock \
	  --output-file $(LOCKS)/dev.lock -
	$(GROUP) docs | $(COMPILE) --constraint $(LOCKS)/dev.lock --output-file $(LOCKS)/docs.lock -

clean:
	rm -rf $(VENV) build dist site demo.html *.egg-info .mypy_cache .ruff_cache .pytest_cache .hypothesis
