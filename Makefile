# "make demo" and "make test" set up everything they need on a fresh Debian machine. No target
# enables or starts a service on the host.
# "make help" lists all targets. docs/contributing/testing.md describes the test tiers.

SHELL := /bin/bash
.SHELLFLAGS := -euo pipefail -c
.DELETE_ON_ERROR:
.DEFAULT_GOAL := build

GO ?= go
# RELEASE is the version under development. Until it is tagged, builds are numbered by commit.
RELEASE := 0.8.0
ifndef VERSION
VERSION := $(shell git describe --tags --dirty --match 'v$(RELEASE)' --match 'v$(RELEASE)-*' 2>/dev/null || \
	{ n=$$(git rev-list --count HEAD) && echo "v$(RELEASE)-dev-$$n-g$$(git describe --always --dirty --exclude '*')"; } 2>/dev/null || \
	echo v$(RELEASE)-dev)
endif
CACHE := $(shell bash .ci/cache-dir)

# Builds, tests and linters use the same settings. The tests then exercise the code that is
# shipped, and all targets, in any checkout, share Go's build cache.
export CGO_ENABLED := 0
export GOFLAGS := $(sort $(GOFLAGS) -trimpath -buildvcs=false)

.PHONY: help
help: ## List the targets
	@awk -F ':.*## ' '/^##@/ { print "\n" substr($$0, 5) } /^[a-z-]+:.*## / { printf "  %-18s %s\n", $$1, $$2 }' $(MAKEFILE_LIST)

# Installs Debian packages that are missing. It refuses packages that would bring a service.
INSTALL := bash .ci/install-packages
# Provides the programs of such packages in the cache instead. The host's own programs come first.
UNPACK := bash .ci/unpack-packages
export PATH := $(PATH):$(CACHE)/debian/bin
# Installs packages from conda-forge into the directory that is its first argument.
CONDA := bash .ci/install-conda
# Runs a command and prints how long it took. The first argument is the step's name.
STEP := bash .ci/step

.PHONY: root
root:
	@((UID == 0)) || { echo 'This target needs root: it creates containers, namespaces and mounts.' >&2; exit 1; }

##@ Build

LDFLAGS := -s -w -X main.version=$(VERSION) -X github.com/skein-dev/skein/cli.version=$(VERSION)

.PHONY: build
build: deps payload ## Build bin/skeind and bin/skein (default)
	$(GO) build -ldflags '$(LDFLAGS)' -o bin/ ./agent/skeind ./cli/skein

.PHONY: deps
deps: ## Install the Debian packages that the build needs
	@$(INSTALL) gcc libc6-dev libseccomp-dev pkg-config zstd

PACKAGE_ARCHES ?= amd64 arm64
CROSS_amd64 := gcc-x86-64-linux-gnu libc6-dev-amd64-cross
CROSS_arm64 := gcc-aarch64-linux-gnu libc6-dev-arm64-cross
# "fast" takes seconds instead of minutes, and writes larger packages.
COMPRESS ?= best
HOST_ARCH := $(shell $(GO) env GOHOSTARCH)

.PHONY: package
package: build ## Build a .deb and a tar archive in bin/package for each of PACKAGE_ARCHES
	@$(INSTALL) git dpkg $(foreach arch,$(filter-out $(HOST_ARCH),$(PACKAGE_ARCHES)),$(CROSS_$(arch)))
	for arch in $(PACKAGE_ARCHES); do COMPRESS=$(COMPRESS) bash agent/skeind/package/build.sh '$(VERSION)' $$arch bin/package; done

.PHONY: release
release: package ## Build the packages, the CLI for all platforms and checksums in bin/release; SIGNING_KEY signs them
	@$(INSTALL) zip
	bash agent/skeind/package/release.sh '$(VERSION)' bin/package bin/release

.PHONY: generate
generate: tools ## Regenerate the code in proto
	PATH=$(TOOLS):$$PATH buf generate

.PHONY: clean
clean: ## Remove the build outputs from this checkout; the shared cache stays
	rm -rf bin .cache
	find $(FILES) -type f ! -name .placeholder -delete

include agent/skeind/payload/payload.mk

# The binaries of an earlier commit, for upgrade tests and benchmarks. That commit's own "deps"
# target is skipped, because it may install services.
.cache/commit/%/skeind: | deps
	rm -rf $(@D) && mkdir -p $(@D)/src
	git archive $* | tar -x -C $(@D)/src
	$(MAKE) -C $(@D)/src --old-file=deps build VERSION=$*
	mv $(@D)/src/bin/* $(@D) && rm -rf $(@D)/src

##@ Try it

.PHONY: demo-deps
demo-deps: root
	@$(INSTALL) curl jq
	@$(UNPACK) e2fsprogs

.PHONY: demo
demo: demo-deps build ## Survive a bad update on one local node, add two, and pull each plug
	bash agent/lab/demo.sh

.PHONY: demo-svg
demo-svg: demo-deps build ## Record "make demo" for the README
	$(GO) run ./agent/lab/record -o docs/images/demo.svg -title 'make demo' bash agent/lab/demo.sh

# The variables that the recipe unsets would override the context, and may name a real cluster.
.PHONY: lab
lab: demo-deps build ## Start a three-node cluster that mirrors its volumes, and leave it running
	bin/skeind lab up
	@unset SKEIN_SOCKET SKEIN_SERVER SKEIN_TOKEN SKEIN_CA; bin/skein --context lab volume mirror --default

# SSH_FLAGS are the options that ssh and "skein cluster up" share: -F, -i and -o.
.PHONY: cluster
cluster: ## Package this checkout and run "skein cluster up" with HOSTS, FLAGS and SSH_FLAGS
	@[[ -n '$(strip $(HOSTS))' ]] || { echo 'Name the hosts: make cluster HOSTS="root@a root@b root@c"' >&2; exit 2; }
	@arches=$$(SSH_FLAGS='$(SSH_FLAGS)' bash agent/skeind/package/arches.sh $(HOSTS)); \
		$(MAKE) --no-print-directory package PACKAGE_ARCHES="$$arches" COMPRESS=fast
	bin/skein cluster up --package bin/package $(SSH_FLAGS) $(FLAGS) $(HOSTS)

##@ The gate (.ci/run)

# go.tool.mod pins the tools. They are rebuilt when it or Go changes.
TOOLS := $(CACHE)/tools-$(shell $(GO) env GOVERSION | cat - go.tool.mod go.tool.sum | sha256sum | cut -c1-12)

# These packages are half of the tools' code and do little of their work. They compile a third
# faster without optimization.
UNOPTIMIZED := buf.build github.com/bufbuild github.com/golangci/golangci-lint github.com/quic-go github.com/tetratelabs

.PHONY: tools
tools: $(TOOLS)/done
$(TOOLS)/done:
	$(STEP) tools $(GO) build -modfile=go.tool.mod $(UNOPTIMIZED:%=-gcflags='%/...=-N -l -dwarf=false') \
		-ldflags '-s -w' -o $(TOOLS)/ tool google.golang.org/protobuf/cmd/protoc-gen-go
	touch $@

.PHONY: check
check: deps tools ## Run the formatter, go vet, the linters and the protocol checks
	@$(INSTALL) git jq
	PATH=$(TOOLS):$$PATH bash .ci/check

# Tests allocate quickly and exit soon, so they collect garbage less often. Many tests run their
# own binary as a child process, which the race detector would delay by a second at exit.
TEST := GOGC=400 $(GO) test -vet=off
RACE := CGO_ENABLED=1 GORACE=atexit_sleep_ms=0 $(TEST) -race

# Since Debian 13, promtool has a package of its own, and xfsprogs has a timer.
.PHONY: test-deps
test-deps: root deps demo-deps ## Install or unpack the Debian packages that the tests need
	@$(INSTALL) age btrfs-progs busybox-static git iproute2 iptables openssl tini util-linux
	@$(UNPACK) knot nftables openssh-client openssh-server procps 'promtool|prometheus' xfsprogs

# The tests cannot download modules, because they run without a route to the outside.
.PHONY: modules
modules:
	@$(GO) mod download

OFFLINE := bash .ci/on-disk bash .ci/offline env

# The packages in runtime start first, because their tests often wait, and others can run meanwhile.
# On two slow cores, agenttest needs about as long as Go's default timeout for a package.
.PHONY: test
test: test-deps payload modules ## Run the unit and kernel tests
	$(OFFLINE) $(TEST) -p 3 -timeout 30m -tags kernel ./runtime/... ./...

# The code that shares the most state between goroutines. agenttest runs whole agents, with all
# controllers.
CONCURRENT_CORE := ./agent/agenttest ./consensus/... ./agent/cluster/gossip ./agent/cluster/lease ./agent/store \
	./agent/leader/cache ./agent/leader/reconcile ./agent/node ./agent/volume/mirror ./runtime/router \
	./runtime/volume/mirror/...

.PHONY: race-core
race-core: root deps payload modules ## Run the short tests of the concurrent core under the race detector
	$(OFFLINE) $(RACE) -short -timeout 30m $(CONCURRENT_CORE)

SEED ?= 0
FROM ?= 1
RUNS ?= $(if $(filter 0,$(SEED)),150,10)

.PHONY: sim
sim: ## Simulate whole clusters: RUNS seeds starting at FROM, or one SEED RUNS times
	mkdir -p $(CACHE)/sim
	$(TEST) -count=1 -timeout 0 -v ./agent/agenttest -run '^TestSimulation$$' \
		-keep $(CACHE)/sim -seed $(SEED) -from $(FROM) -runs $(RUNS)

.PHONY: sim-releases
sim-releases: RUNS = $(if $(filter 0,$(SEED)),1000,10)
sim-releases: ## Compare histories of releases with a model: RUNS seeds starting at FROM, or one SEED RUNS times
	mkdir -p $(CACHE)/sim
	$(TEST) -count=1 -timeout 0 ./agent/agenttest -run '^TestReleaseModel$$' \
		-keep $(CACHE)/sim -seed $(SEED) -from $(FROM) -runs $(RUNS)

.PHONY: sim-raft
sim-raft: ## Simulate Raft alone with RUNS seeds
	$(TEST) -count=1 -timeout 0 ./consensus -run '^TestConsensusUnderFaults$$' -sim.seeds=$(RUNS)

# listed returns a pattern that matches the names in a file, one on each line. The optional
# second argument holds arguments for a grep that selects among them.
listed = ^($(shell grep '^[[:alpha:]]' $(1) | grep $(or $(2),.) | paste -sd'|'))$$
LAB_TEST := bash agent/lab/labtest/run.sh

.PHONY: lab-smoke
lab-smoke: test-deps build ## Run the lab tests in agent/lab/labtest/smoke.txt against bin/, except those on hosts
	TAGS=lab,hosts $(LAB_TEST) '$(call listed,agent/lab/labtest/smoke.txt,-v ^TestHosts)'

# lab-smoke uses the same tags, so that the tests are compiled once.
.PHONY: hosts-smoke
hosts-smoke: test-deps build hosts-image ## Install this build on lab hosts: the TestHosts tests in smoke.txt
	bash agent/lab/hosts/packages.sh bin/test-packages current
	TAGS=lab,hosts $(LAB_TEST) '$(call listed,agent/lab/labtest/smoke.txt,^TestHosts)'

# The scenarios mostly wait, so more of them run at once than there are processors.
COMPOSE_TEST := $(TEST) -count=1 -timeout 1h -parallel 8 -tags lab ./cli/compose/composetest

.PHONY: compose-replay
compose-replay: test-deps build ## Run the Compose scenarios matching RUN on a lab and compare with Docker's recorded results
	$(COMPOSE_TEST) -run 'TestReplay/$(RUN)'

.PHONY: compose-smoke
compose-smoke: RUN = $(call listed,cli/compose/composetest/smoke.txt)
compose-smoke: compose-replay ## Run the Compose scenarios in cli/compose/composetest/smoke.txt

##@ Before a release, and nightly

# Each part is meant to take at most 45 minutes on two cores. TARGET.KofN is a slice of a target.
BEFORE_RELEASE := lab-release lab-tutorial lab-hosts lab-drill vm-test-database
NIGHTLY := $(BEFORE_RELEASE) lab-other.1of2 lab-other.2of2 lab-rollouts lab-mirror lab-snapshots lab-backups lab-damage lab-updates lab-rehearsals lab-year \
	lab-move.1of2 lab-move.2of2 lab-move-containerd.1of2 lab-move-containerd.2of2 \
	lab-rebuild clients-test compose-test kube-test browser-test sim sim-releases sim-bugs test-long test-race soak-lab fuzz.1of2 fuzz.2of2 \
	package-test cli-builds deps-test arm64-test vm-test-service vm-test-mirror vm-test-nfs vm-test-lab vm-test-copy \
	vm-test-runtime vm-test-freeze vm-test-crowded vagrant-validate vagrant-test
PART ?= 1/1

.PHONY: release-test
release-test: ## Test mirrors, snapshots, backups, upgrades, guides, hosts, the drill and a virtual machine
	@bash .ci/parts $(or $(PARTS),$(BEFORE_RELEASE))

.PHONY: nightly
nightly: ## Run the nightly PARTS that have not passed on this commit (several hours for all)
	@bash .ci/parts $(or $(PARTS),$(NIGHTLY))

.PHONY: nightly-parts
nightly-parts:
	@echo $(NIGHTLY)

# The long tests of backups run against a real S3 server.
SEAWEEDFS := $(CACHE)/seaweedfs
$(SEAWEEDFS)/bin/weed:
	$(CONDA) $(SEAWEEDFS) seaweedfs

MINIO := $(CACHE)/minio
$(MINIO)/bin/minio:
	$(CONDA) $(MINIO) minio-server

.PHONY: test-long
test-long: test-deps payload modules $(SEAWEEDFS)/bin/weed $(MINIO)/bin/minio ## Run the unit, kernel and long tests in random order
	PATH=$$PATH:$(SEAWEEDFS)/bin:$(MINIO)/bin $(OFFLINE) $(TEST) -timeout 2h -shuffle=on -tags kernel,long ./...

.PHONY: test-race
test-race: test-deps payload modules ## Run the unit and kernel tests under the race detector, in random order
	$(OFFLINE) $(RACE) -timeout 2h -shuffle=on -tags kernel ./...

# With several packages in one command, "go test" would print nothing until a package is done.
.PHONY: sim-bugs
sim-bugs: ## Plant known bugs one at a time and check that the simulation finds each
	$(TEST) -count=1 -timeout 0 -v ./runtime/volume/mirror -run '^TestPlantedBugsAreFound$$' -plant
	$(TEST) -count=1 -timeout 0 -v ./agent/agenttest -run '^TestPlantedBugsAreFound$$' -plant

COMPOSE := $(CACHE)/docker-compose
$(COMPOSE)/bin/docker-compose:
	$(CONDA) $(COMPOSE) docker-compose

.PHONY: docker-deps
docker-deps: test-deps $(COMPOSE)/bin/docker-compose
	@command -v dockerd >/dev/null || $(UNPACK) docker.io
	@command -v docker >/dev/null || $(UNPACK) docker-cli

.PHONY: compose-test
compose-test: test-deps build docker-deps ## Record the Compose scenarios matching RUN on Docker, then compare a lab with them
	$(COMPOSE_TEST) -run 'TestRecord/$(RUN)' -record -compose $(COMPOSE)/bin/docker-compose
	$(COMPOSE_TEST) -run 'TestReplay/$(RUN)'

KUBERNETES := $(CACHE)/kubernetes
$(KUBERNETES)/bin/kube-apiserver:
	$(CONDA) $(KUBERNETES) kubernetes-server=1.34 etcd

.PHONY: kube-test
kube-test: $(KUBERNETES)/bin/kube-apiserver ## Record the API scenarios on kube-apiserver, then compare skein with them
	PATH=$(KUBERNETES)/bin:$$PATH $(TEST) -count=1 -parallel 8 ./agent/api/kube/kubetest -run TestRecord -record
	$(TEST) -count=1 -v ./agent/api/kube/kubetest -run 'TestReplay|TestReadBack'

AXE_VERSION := 4.14.1
AXE := $(CACHE)/axe-$(AXE_VERSION)
$(AXE)/package/axe.min.js:
	@command -v npm >/dev/null || $(INSTALL) npm
	mkdir -p $(AXE)
	cd $(AXE) && npm pack --silent axe-core@$(AXE_VERSION) && tar -xzf axe-core-$(AXE_VERSION).tgz package/axe.min.js

# Chromium does not run from the cache. On a host without D-Bus and X11, the user must install it.
.PHONY: chromium
chromium:
	@command -v chromium >/dev/null || $(INSTALL) chromium

.PHONY: browser-test
browser-test: chromium $(AXE)/package/axe.min.js ## Test the dashboard in Chromium, and measure its first paint
	$(TEST) -count=1 -tags browser ./agent/api/dashboard -run '^TestBrowser' -bench FirstPaint -benchtime 15x -axe $(AXE)/package/axe.min.js

.PHONY: images
images: root ## Build the nginx, Redis, PostgreSQL, Apache, Python and Patroni images for lab tests
	@$(INSTALL) jq mmdebstrap
	@$(UNPACK) docker-registry
	bash agent/lab/images/build.sh $(CACHE)/images

RELEASES := $(notdir $(patsubst %/,%,$(wildcard agent/agenttest/testdata/released/*/)))

OAUTH2_PROXY := $(CACHE)/oauth2-proxy
$(OAUTH2_PROXY)/bin/oauth2-proxy:
	$(CONDA) $(OAUTH2_PROXY) oauth2-proxy

.PHONY: lab-deps
lab-deps: test-deps build images hosts-image docker-deps $(SEAWEEDFS)/bin/weed $(RELEASES:%=.cache/commit/%/skeind)

.PHONY: lab-test
lab-test: lab-deps chromium $(OAUTH2_PROXY)/bin/oauth2-proxy ## Run the lab tests matching RUN against bin/, including upgrades from each release
	PATH=$$PATH:$(SEAWEEDFS)/bin:$(OAUTH2_PROXY)/bin $(LAB_TEST) '$(or $(RUN),.)'

.PHONY: lab-release
lab-release: lab-deps ## Run the lab tests in agent/lab/labtest/release.txt
	PATH=$$PATH:$(SEAWEEDFS)/bin $(LAB_TEST) '$(call listed,agent/lab/labtest/release.txt)'

.PHONY: lab-other
lab-other: export SKIP = $(call listed,agent/lab/labtest/release.txt)|^TestShopUpdate|^TestRehearsal|^TestFileDamage
lab-other: lab-test ## Run the lab tests that are not in release.txt, lab-damage, lab-updates or lab-rehearsals

.PHONY: lab-tutorial
lab-tutorial: test-deps build images modules ## Run the tutorial with PostgreSQL, with the small /run of a stock server
	unshare --mount sh -ec 'mount -t tmpfs -o size=200m,noexec,nosuid,nodev,mode=755 tmpfs /run; exec "$$@"' sh \
		$(LAB_TEST) '^TestFirstApplicationWithPostgreSQL$$'

.PHONY: lab-rollouts
lab-rollouts: test-deps build ## Check that no request fails during 30 rollouts and drains
	$(LAB_TEST) '^TestNoIngressRequestsFailDuringRollouts$$' -ingress-rounds 30

.PHONY: lab-mirror
lab-mirror: test-deps build images ## Check that databases on mirrored volumes lose no commit in 70 power cuts and 40 partitions
	$(LAB_TEST) '^TestMirroredDatabasePostgreSQL$$' -mirror-cuts 50 -mirror-partitions 20
	$(LAB_TEST) '^TestMirroredDatabase(SQLite|Redis)$$' -mirror-cuts 10 -mirror-partitions 10

.PHONY: lab-snapshots
lab-snapshots: test-deps build images ## Check 30 snapshots of PostgreSQL under load, and reverts to them, through 15 power cuts
	VERBOSE=1 $(LAB_TEST) '^TestSnapshots(OfPostgreSQL|SurviveReplacingAllServers)$$' -snapshots 30 -snapshot-cuts 15 -snapshot-seed $(SEED)
	VERBOSE=1 $(LAB_TEST) '^TestRoom'

# A backup of a busy volume runs at a sixth of its speed, and the first test makes two.
.PHONY: lab-backups
lab-backups: test-deps build images ## Back up 12 GB of changing files without a freeze, and PostgreSQL through 6 power cuts
	VERBOSE=1 $(LAB_TEST) '^TestBackupOfBusyMirroredVolume$$' -busy-mb 12000 -test.timeout 70m
	VERBOSE=1 $(LAB_TEST) '^TestBackupOfPostgreSQLAfterPowerLoss$$' -backup-cuts 6

.PHONY: lab-damage
lab-damage: test-deps build ## Zero, flip, truncate and delete each kind of file in the data directory, on one node and on three; RUN selects kinds
	VERBOSE=1 $(LAB_TEST) '^TestFileDamage' -damage-kinds '$(RUN)'

.PHONY: lab-updates
lab-updates: test-deps build images chromium ## Update a shop from a registry while a customer orders, with bad versions and 15 power cuts
	VERBOSE=1 $(LAB_TEST) '^TestShopUpdate'

.PHONY: hosts-image
hosts-image: root ## Build the Debian system for "skeind lab hosts" in .cache/hosts
	@$(INSTALL) mmdebstrap
	@$(UNPACK) openssh-client
	bash agent/lab/hosts/image.sh $(CACHE)/hosts

PACKAGED_RELEASES := 3c9fb031 4f02f310 a39b8f5e d427d31d 1640d22f

.PHONY: test-packages
test-packages: build $(PACKAGED_RELEASES:%=.cache/commit/%/skeind) ## Package this build, a later one, one that crashes and the releases since 0.3.0 in bin/test-packages
	bash agent/lab/hosts/packages.sh bin/test-packages current next crashing $(PACKAGED_RELEASES)

.PHONY: lab-hosts
lab-hosts: test-deps test-packages hosts-image ## Install, upgrade and reboot clusters on hosts with systemd and OpenSSH; RUN selects tests
	TAGS=lab,hosts $(LAB_TEST) '^TestHosts$(RUN)'

.PHONY: lab-drill
lab-drill: test-deps test-packages hosts-image images ## Take a shop on three hosts through power cuts, a bad migration, an upgrade, a full disk and a total loss
	TAGS=lab,hosts VERBOSE=1 $(LAB_TEST) '^TestDrill$$'

.PHONY: lab-year
lab-year: docker-hosts ## Take WordPress and MediaWiki from Docker through updates, growth, power cuts and a total loss, and back
	bash agent/lab/images/year.sh $(CACHE)/year-images
	TAGS=lab,hosts VERBOSE=1 $(LAB_TEST) '^TestYear$$'

.PHONY: lab-rehearsals
lab-rehearsals: test-deps build images hosts-image ## Try and undo versions of Gitea, WordPress, MediaWiki and small programs on host directories, with 10 power cuts
	bash agent/lab/images/year.sh $(CACHE)/year-images
	bash agent/lab/images/gitea.sh $(CACHE)/gitea-images
	bash agent/lab/hosts/packages.sh bin/test-packages current
	TAGS=lab,hosts VERBOSE=1 $(LAB_TEST) '^Test(Rehearsal|Gitea)'

TRAEFIK := $(CACHE)/traefik
$(TRAEFIK)/bin/traefik:
	$(CONDA) $(TRAEFIK) traefik

CADDY := $(CACHE)/caddy
$(CADDY)/bin/caddy:
	$(CONDA) $(CADDY) caddy

.PHONY: docker-hosts
docker-hosts: test-deps build images hosts-image $(COMPOSE)/bin/docker-compose $(TRAEFIK)/bin/traefik $(CADDY)/bin/caddy ## Build a system for lab hosts with Docker in .cache/docker-hosts, and package this build
	bash agent/lab/hosts/docker/system.sh $(CACHE)/hosts $(CACHE)/docker-hosts $(COMPOSE)/bin/docker-compose
	bash agent/lab/hosts/docker/images.sh $(CACHE)/images $(TRAEFIK)/bin/traefik $(CADDY)/bin/caddy $(CACHE)/docker-hosts/opt/registry
	bash agent/lab/hosts/packages.sh bin/test-packages current

.PHONY: docker-hosts-newest
docker-hosts-newest: docker-hosts ## Build such a system with Debian's newest Docker and the containerd image store in .cache/docker-hosts-newest
	bash agent/lab/hosts/docker/newest.sh $(CACHE)/docker-hosts $(CACHE)/docker-hosts-newest

# The size of the named volume in TestMoveWholeServer.
MOVE_MB ?= 20

# Docker's image store in lab-move: overlay2, or containerd with Debian's newest Docker.
IMAGE_STORE ?= overlay2

# The skipped tests have similar names, but need no hosts.
RESTIC := $(CACHE)/restic
$(RESTIC)/bin/restic:
	$(CONDA) $(RESTIC) restic

.PHONY: lab-move
lab-move: docker-hosts $(RESTIC)/bin/restic .cache/commit/1640d22f/skeind ## Move projects from a real Docker engine and back, with an interruption in each phase; RUN selects tests
	$(if $(filter containerd,$(IMAGE_STORE)),$(MAKE) docker-hosts-newest)
	bash agent/lab/hosts/packages.sh bin/test-packages 1640d22f
	TAGS=lab,hosts VERBOSE=1 JOBS=$${JOBS:-2} SKIP='^TestMove(dTag|FromDockerHost)$$' \
		$(LAB_TEST) '^TestMove$(RUN)' -move-mb $(MOVE_MB) -image-store $(IMAGE_STORE)

.PHONY: lab-move-containerd
lab-move-containerd: ## Run lab-move with Debian's newest Docker and the containerd image store
	$(MAKE) lab-move IMAGE_STORE=containerd

.PHONY: lab-rebuild
lab-rebuild: docker-hosts $(SEAWEEDFS)/bin/weed ## Rebuild a moved server from a disk, SFTP and S3, and restore 30 backups of databases under load
	PATH=$$PATH:$(SEAWEEDFS)/bin TAGS=lab,hosts VERBOSE=1 JOBS=1 \
		$(LAB_TEST) '^Test(RebuildOfAMovedServer|BackupsOfDatabasesInHostDirectories)$$' -host-backups 30

CLIENTS := $(CACHE)/clients
$(CLIENTS)/bin/traefik:
	$(CONDA) $(CLIENTS) kubernetes-client kubernetes-helm k9s stern prometheus \
		opentofu terraform-provider-kubernetes python-kubernetes traefik

.PHONY: clients-test
clients-test: test-deps build images $(CLIENTS)/bin/traefik ## Use a lab with kubectl, Helm, Patroni and other Kubernetes clients; RUN selects tests
	PATH=$(CLIENTS)/bin:$$PATH; $(TEST) -count=1 -timeout 1h -v -tags lab,clients ./agent/lab/labtest -run '^TestClients$(RUN)'

FOR ?= 15m

# The nodes would inherit GOGC from TEST, and their uncollected garbage would look like a leak.
.PHONY: soak-lab
soak-lab: test-deps build ## Change a lab repeatedly for FOR and check that no node leaks resources
	$(GO) test -vet=off -count=1 -timeout 0 -v -tags lab,soak ./agent/lab/labtest \
		-run '^TestSoakNoResourceGrowth$$' -soak.for $(FOR)

FUZZTIME ?= 30s

.PHONY: fuzz
fuzz: deps payload ## Run each fuzz target for FUZZTIME; failing inputs are saved in testdata
	grep -roE --include='*_test.go' '^func Fuzz\w+' * | sort | sed -n '$(subst /,~,$(PART))p' | while IFS=': ' read -r file _ target; do \
		$(TEST) -tags kernel -run '^$$' -fuzz "^$$target\$$" -fuzztime $(FUZZTIME) -fuzzminimizetime 10x \
			"./$${file%/*}" </dev/null || exit 1; \
	done

.PHONY: host-package
host-package:
	@$(MAKE) --no-print-directory package PACKAGE_ARCHES=$(HOST_ARCH) COMPRESS=fast

# This is the only test that compresses the packages as a release does.
.PHONY: package-test
package-test: PACKAGE_ARCHES = $(HOST_ARCH)
package-test: test-deps package images ## Install the package, the archive and a "go install" on bare systems, and run the tutorial
	@$(INSTALL) mmdebstrap
	bash agent/skeind/package/test.sh

# The gate only checks the types for these platforms.
.PHONY: cli-builds
cli-builds: ## Build the CLI for macOS and Windows
	GOOS=darwin GOARCH=arm64 $(GO) build -o /dev/null ./cli/skein
	GOOS=windows GOARCH=amd64 $(GO) build -o /dev/null ./cli/skein

.PHONY: deps-test
deps-test: root build ## Check on a minimal Debian system that the targets' dependencies enable and start no service
	@$(INSTALL) git iproute2 mmdebstrap
	bash .ci/deps-test

.PHONY: vm-test
vm-test: test-deps host-package ## Test under systemd and cgroup v2 in an emulated machine
	@$(INSTALL) mmdebstrap qemu-system-x86 qemu-utils
	bash agent/lab/vm/run.sh

# One part of vm-test. All parts together take more than an hour.
vm-test-%:
	@$(MAKE) --no-print-directory vm-test VM_ONLY=$*

.PHONY: arm64-test
arm64-test: test-deps ## Run a Deployment with the arm64 package in an emulated machine
	@$(MAKE) --no-print-directory package PACKAGE_ARCHES=arm64 COMPRESS=fast
	@$(INSTALL) mmdebstrap qemu-system-arm cpio
	@$(UNPACK) kmod
	bash agent/lab/vm/arm64.sh

# Vagrant and libvirt do not run from the cache, and their packages bring services. Until the user
# has installed them, the next two targets only print the command that does so.
.PHONY: vagrant-validate
vagrant-validate: ## Validate the Vagrantfile
	@$(INSTALL) vagrant
	for n in 1 3 9; do NODES=$$n VAGRANT_HOME=$(CACHE)/vagrant vagrant validate --ignore-provider; done

.PHONY: vagrant-test
vagrant-test: test-deps ## Start, upgrade and destroy NODES emulated machines with Vagrant
	@$(INSTALL) vagrant vagrant-libvirt libvirt-daemon-system libvirt-clients qemu-system-x86 qemu-utils \
		dnsmasq-base mmdebstrap
	@$(MAKE) --no-print-directory host-package
	bash agent/lab/vm/vagrant.sh

##@ On demand

N ?= 20
MACHINES ?= 1000
BACKUP_MB ?= 2000
FILES_MB ?= 10000
SNAPSHOT_MB ?= 10000
REVERT_MB ?= 1000
REVERT_MIRRORS ?= 1
REHEARSAL_MB ?= 10000

# The proxies that the router is compared with. Debian's packages would start servers.
PROXIES := $(CACHE)/proxies

.PHONY: bench-proxies
bench-proxies:
	@$(INSTALL) nghttp2-client
	@[[ -x $(PROXIES)/bin/traefik ]] || $(CONDA) $(PROXIES) caddy traefik nginx || \
		echo 'The chapter "router" needs caddy, traefik and nginx. Install them, or micromamba to get them from conda-forge.' >&2

# The program that backups are compared with.
.PHONY: bench
bench: test-deps build bench-proxies docker-deps docker-hosts $(RESTIC)/bin/restic $(KUBERNETES)/bin/kube-apiserver $(if $(BESIDE),.cache/commit/$(BESIDE)/skeind) images ## Measure skein: chapters matching RUN, N runs each, optionally BESIDE a commit; CHART names an SVG file for docker-swarm
	@$(INSTALL) umoci redis-tools
	@command -v psql >/dev/null || $(INSTALL) postgresql-client
	@$(UNPACK) containerd fio skopeo
	$(GO) build -o bin/bench ./agent/agenttest/bench
	PATH=$(PROXIES)/bin:$(KUBERNETES)/bin:$(RESTIC)/bin:$$PATH bin/bench -n $(N) -run '$(RUN)' -scenes '$(SCENES)' -machines $(MACHINES) -backup-mb $(BACKUP_MB) -files-mb $(FILES_MB) -snapshot-mb $(SNAPSHOT_MB) -revert-mb $(REVERT_MB) -revert-mirrors $(REVERT_MIRRORS) -rehearsal-mb $(REHEARSAL_MB) -crds '$(CRDS)' -chart '$(CHART)' $(if $(BESIDE),-beside .cache/commit/$(BESIDE))

.PHONY: bench-packages
bench-packages: test-deps payload ## Run the Go benchmarks of every package
	$(GO) test -tags kernel -run '^$$' -bench . -benchmem ./...

.PHONY: soak
soak: ## Simulate new seeds until one fails
	for ((from = $$(date +%s); ; from += 50)); do $(MAKE) --no-print-directory sim FROM=$$from RUNS=50; done
