# Two commands do everything: "make demo" and "make test". Both install from
# Debian what is missing (make deps), and build what skeind carries inside itself
# (make payload). CI runs .ci/run, which is these same targets.

SHELL := /bin/bash
.SHELLFLAGS := -euo pipefail -c
.DELETE_ON_ERROR:
.DEFAULT_GOAL := build

GO ?= go
VERSION ?= $(shell git describe --tags --always --dirty 2>/dev/null || echo dev)
GOBUILD := CGO_ENABLED=0 $(GO) build -trimpath -buildvcs=false
CACHE := $(CURDIR)/.cache

.PHONY: help
help: ## this list
	@awk -F ':.*## ' '/^[a-z-]+:.*## / { printf "make %-16s %s\n", $$1, $$2 }' $(MAKEFILE_LIST)

# --- what a machine needs ----------------------------------------------------

PACKAGES := gcc libc6-dev libseccomp-dev pkg-config iproute2 nftables jq procps zstd

.PHONY: deps
deps: ## install from Debian what building and testing need, if it is missing
	@missing=(); \
	for p in $(PACKAGES); do \
		[[ $$(dpkg-query -W -f '$${Status}' $$p 2>/dev/null) == 'install ok installed' ]] || missing+=($$p); \
	done; \
	if ((!$${#missing[@]})); then exit 0; fi; \
	if ! command -v apt-get >/dev/null || ((UID)); then \
		echo "make deps: as root on Debian this would install: $${missing[*]}" >&2; exit 1; \
	fi; \
	export DEBIAN_FRONTEND=noninteractive; \
	apt-get -qq update; \
	apt-get -qq install -y --no-install-recommends "$${missing[@]}"

include agent/skeind/payload/payload.mk

# --- building ----------------------------------------------------------------

VERSIONED := -ldflags '-s -w -X main.version=$(VERSION) -X github.com/skein-dev/skein/cli.version=$(VERSION)'

# With it the linker leaves out methods that nothing calls, which saves a fifth of skeind, and
# no start pays for the schema of Compose files, or for regular expressions that it does not use.
# That of skein, beside it, has commands start with fewer page faults. The folder's name has the
# state of go.mod in it.
OVERLAY := $(CACHE)/overlay-$(shell (cat go.mod; $(GO) env GOVERSION) | sha256sum | cut -c1-12)/overlay.json
$(OVERLAY): $(addprefix internal/overlay/,main.go heap.go module.go protobuf.go regexp.go schema.go)
	rm -rf $(CACHE)/overlay-*
	$(GO) run -buildvcs=false ./internal/overlay $(@D)

# The tags leave out the debug pages of a library, and of skein what writes manual pages,
# which each start would pay for.
.PHONY: build
build: deps payload $(OVERLAY) ## bin/skeind and bin/skein (default)
	$(GOBUILD) -overlay $(OVERLAY) -tags grpcnotrace $(VERSIONED) -o bin/ ./agent/skeind
	$(GOBUILD) -overlay $(dir $(OVERLAY))skein.json -tags urfave_cli_no_docs $(VERSIONED) -o bin/ ./cli/skein

# For each architecture in bin/package: a .deb and a tar archive.
PACKAGE_ARCHES ?= amd64 arm64
FOREIGN := $(filter-out $(shell $(GO) env GOHOSTARCH),$(PACKAGE_ARCHES))
CROSS_amd64 := gcc-x86-64-linux-gnu libc6-dev-amd64-cross
CROSS_arm64 := gcc-aarch64-linux-gnu libc6-dev-arm64-cross

.PHONY: package
package: build ## bin/package: a Debian package and a tar archive, for amd64 and arm64
	@$(MAKE) --no-print-directory deps PACKAGES='git dpkg $(foreach arch,$(FOREIGN),$(CROSS_$(arch)))'
	for arch in $(PACKAGE_ARCHES); do OVERLAY=$(OVERLAY) bash agent/skeind/package/build.sh '$(VERSION)' $$arch bin/package; done

.PHONY: clean
clean: ## remove all that was built, tools and caches of this folder too
	rm -rf bin $(CACHE)
	find $(FILES) -type f ! -name .placeholder -delete

# --- checking ----------------------------------------------------------------

# The tools are pinned in go.tool.mod and built once for each state of it.
TOOLS := $(CACHE)/tools-$(shell cat go.tool.mod go.tool.sum | sha256sum | cut -c1-12)
TOOL_PACKAGES := github.com/bufbuild/buf/cmd/buf \
	connectrpc.com/connect/v2/cmd/protoc-gen-connect-go google.golang.org/protobuf/cmd/protoc-gen-go \
	mvdan.cc/gofumpt github.com/golangci/golangci-lint/v2/cmd/golangci-lint

.PHONY: tools
tools: $(TOOLS)/done
$(TOOLS)/done:
	rm -rf $(CACHE)/tools-*
	mkdir -p $(TOOLS)
	CGO_ENABLED=0 $(GO) build -modfile=go.tool.mod -buildvcs=false -ldflags '-s -w' -o $(TOOLS)/ $(TOOL_PACKAGES)
	touch $@

# Nothing that is checked needs cgo, and a machine without gcc checks the same.
.PHONY: check
check: export PATH := $(TOOLS):$(PATH)
check: export CGO_ENABLED := 0
check: $(TOOLS)/done ## format, vet, linters, proto, generated code, other systems
	@unformatted=$$(gofumpt -l $$(git ls-files -co --exclude-standard -- '*.go' ':!proto')); \
	if [[ $$unformatted ]]; then printf 'not as gofumpt would have it:\n%s\n' "$$unformatted" >&2; exit 1; fi
	$(GO) vet ./...
	golangci-lint run
	buf lint
	@$(MAKE) --no-print-directory check-breaking check-generated
	GOOS=darwin GOARCH=arm64 $(GO) build -o /dev/null ./cli/skein
	GOOS=windows GOARCH=amd64 $(GO) build -o /dev/null ./cli/skein

# BASE is what the protocol is compared with: where this branch left the main
# one, or the commit before, once it is the main one.
BASE ?= $(shell base=$$(git merge-base HEAD origin/main 2>/dev/null) || exit 0; \
	[[ $$base != $$(git rev-parse HEAD) ]] && echo $$base || git rev-parse -q --verify HEAD~1)

.PHONY: check-breaking check-generated
check-breaking check-generated: export PATH := $(TOOLS):$(PATH)
check-breaking check-generated: $(TOOLS)/done
check-breaking:
	@if [[ -z "$(BASE)" ]]; then echo 'buf breaking: no origin/main to compare with (BASE=… names another)'; \
	elif ! git cat-file -e '$(BASE):buf.yaml' 2>/dev/null; then echo 'buf breaking: nothing there to break yet'; \
	else rm -rf $(CACHE)/base; mkdir -p $(CACHE)/base; git archive '$(BASE)' buf.yaml proto | tar -x -C $(CACHE)/base; \
		set -x; buf breaking --against $(CACHE)/base; fi

check-generated:
	@rm -rf $(CACHE)/generated
	buf generate -o $(CACHE)/generated
	@cd $(CACHE)/generated; for f in $$(find . -name '*.go'); do \
		cmp -s $$f $(CURDIR)/$$f || { echo "$$f is not what buf generates: run make generate" >&2; exit 1; }; done

.PHONY: generate
generate: export PATH := $(TOOLS):$(PATH)
generate: $(TOOLS)/done ## write the code that comes from proto
	buf generate

# --- testing -----------------------------------------------------------------

# Many tests run themselves as other programs, each of which the race detector would
# hold for a second at its end.
export GORACE := atexit_sleep_ms=0

.PHONY: root
root:
	@((UID == 0)) || { echo 'this needs root: containers, namespaces, mounts and nftables are tried on the real kernel' >&2; exit 1; }

# The race detector finds nothing where nothing runs side by side, and makes it ten times
# as slow. So it looks at the packages whose code or tests start a goroutine, use a channel
# or take a lock. The others are tested without it, and so are files with the build tag !race.
# The leader's controllers run under it in the simulated clusters of agenttest.
TESTED = $(shell find . -name '*_test.go' -not -path './.*' -printf '%h\n' | sort -u)
CONCURRENT = $(shell grep -rlE --include='*.go' --exclude-dir='.?*' \
	'^[[:space:]]+go [a-zA-Z]|"sync(/atomic)?"|(^|[^a-z])chan |synctest|errgroup|t\.Parallel' . | xargs dirname | sort -u)
UNRACED := ./agent/agenttest ./cli ./runtime/runc ./runtime/image ./agent/leader ./agent/gossip
# What takes longest begins first, so that no core idles at the end.
LONGEST := ./runtime/runc ./agent/agenttest ./cli ./runtime/image
RACED = $(LONGEST) $(filter-out ./agent/leader $(LONGEST),$(filter $(CONCURRENT),$(TESTED)))

# Tests of containers and images wait for the kernel, and are run once: without the race detector those
# are left out that it sees, unless another package has one of the same name.
test: export SEEN = $(shell seen=$$(grep -LE '^//go:build !race' runtime/runc/*_test.go runtime/image/*_test.go); \
	others=$$(find * -name '*_test.go' | grep -vxFf <(printf '%s\n' $$seen)); \
	grep -hoE '^func Test[A-Za-z0-9]+' $$seen | grep -vxFf <(grep -hoE '^func Test[A-Za-z0-9]+' $$others) | cut -c6- | paste -sd'|')

# promtool evaluates the alerts; without it that test is skipped. It is only unpacked, as Debian's
# package would start a server. From Debian 13 on it has a package of its own.
PROMTOOL := $(CACHE)/promtool/usr/bin/promtool
$(PROMTOOL):
	@mkdir -p $(CACHE)/promtool; cd $(CACHE)/promtool; \
	get() { apt-get -qq download promtool || apt-get -qq download prometheus; }; \
	{ get || { apt-get -qq update && get; }; } &>/dev/null && dpkg-deb --fsys-tarfile *.deb | tar -x ./usr/bin/promtool || \
		echo 'promtool cannot be fetched from Debian' >&2; \
	rm -f *.deb

# Three packages at a time, as some wait for the kernel more than they compute. Without cgo the
# first run uses what "make check" and "make sim" compile.
.PHONY: test
test: export PATH := $(PATH):$(dir $(PROMTOOL))
test: root deps payload $(PROMTOOL) ## the whole suite, on the real kernel; needs root
	CGO_ENABLED=0 GOGC=400 $(GO) test -shuffle=on -p 2 -timeout 25m -skip "^($$SEEN)\$$" $(UNRACED) $(filter-out $(CONCURRENT),$(TESTED))
	$(GO) test -race -shuffle=on -p 3 -timeout 25m $(RACED)

# Each target by itself, one after the other, for FUZZTIME. What it finds lands in
# the testdata of its package and fails "make test" until it is mended.
FUZZTIME ?= 30s

.PHONY: fuzz
fuzz: payload ## every fuzz target for FUZZTIME (30s) each
	@grep -rlE '^func Fuzz' --include='*_test.go' . | xargs -n1 dirname | sort -u | while read -r package; do \
		grep -hoE '^func Fuzz[A-Za-z]+' "$$package"/*_test.go | cut -d' ' -f2 | while read -r target; do \
			echo "== $$package $$target"; \
			$(GO) test -run '^$$' -fuzz "^$$target\$$" -fuzztime $(FUZZTIME) -fuzzminimizetime 10x -parallel 2 "$$package" </dev/null || exit 1; \
		done || exit 1; \
	done

# SEED repeats one simulation, RUNS says how often, or how many seeds from FROM on.
# Failures leave their events in .cache/sim. With AGAIN=2 a seed that fails is run twice more, and counts
# once it fails again.
SIM = mkdir -p $(CACHE)/sim && CGO_ENABLED=0 GOGC=400 $(GO) test -count=1 -timeout 0 ./agent/agenttest -v -run '^TestSimulation$$' -keep $(CACHE)/sim $(if $(AGAIN),-again $(AGAIN))
SEED ?= 0
FROM ?= 1
RUNS ?= $(if $(filter-out 0,$(SEED)),10,150)

.PHONY: sim
sim: ## whole clusters in virtual time: SEED=n repeats one, RUNS=n says how many
	$(SIM) -seed $(SEED) -from $(FROM) -runs $(RUNS)

.PHONY: sim-raft
sim-raft: ## raft alone in virtual time, on modelled disks and a modelled network: RUNS=n says how many
	CGO_ENABLED=0 $(GO) test -count=1 -timeout 0 ./consensus -v -run '^TestAgreementUnderFaults$$' -sim.seeds=$(RUNS)

.PHONY: soak
soak: ## simulate until told to stop, or until something fails
	@from=$$(date +%s); while $(SIM) -from $$from -runs 50 | tail -3; do from=$$((from + 50)); done

.PHONY: sim-bugs
sim-bugs: ## plant bugs one by one, and see after how many simulations each is found
	CGO_ENABLED=0 GOGC=400 $(GO) test -count=1 -timeout 0 ./agent/agenttest -v -run '^TestPlantedBugsAreFound$$' -plant

.PHONY: bench
bench: root build images ## what skein does on this machine, a line a figure (RUN=regexp of chapters, N=runs, MACHINES=simulated agents)
	@$(MAKE) --no-print-directory deps PACKAGES='skopeo umoci containerd postgresql-client redis-tools'
	$(GO) build -buildvcs=false -o bin/bench ./agent/agenttest/bench
	bin/bench -n $(or $(N),20) -run '$(RUN)' -machines $(or $(MACHINES),1000)

.PHONY: bench-packages
bench-packages: root deps payload ## the benchmarks of every package
	$(GO) test -run '^$$' -bench . -benchmem ./...

.PHONY: demo
demo: root build ## three servers on three machines, their good and bad days; leaves nothing
	bash agent/lab/demo.sh

.PHONY: lab
lab: root build ## leave a cluster of three up on this machine, and say what to try
	bin/skeind lab up

# Images of well-known programs, made of Debian's packages, and a real registry
# to hold them.
IMAGES := $(CACHE)/images
IMAGE_PACKAGES := mmdebstrap docker-registry

.PHONY: images
images: root deps ## images of nginx, redis, postgres, apache and python from Debian's packages, for lab-test
	@$(MAKE) --no-print-directory deps PACKAGES='$(IMAGE_PACKAGES)'
	bash agent/lab/images/build.sh $(IMAGES)

.PHONY: lab-test
lab-test: root build images ## real agents in namespaces: join, deploy, cut the power, watch it heal
	$(GO) test -count=1 -timeout 90m -tags lab ./agent/lab/...

# FOR bounds it: a round that has begun is ended.
.PHONY: soak-lab
soak-lab: root build ## rounds of what people do to a cluster; no node may hold more for their number (FOR=15m)
	$(GO) test -count=1 -timeout 0 -tags 'lab soak' ./agent/lab/labtest -v -run '^TestNothingGrowsWithTheNumberOfRounds$$' -soak.for $(or $(FOR),15m)

# A Debian of packages alone, booted under software emulation. What it takes to
# make and boot one is installed by this target only; the image is made once.
VM_PACKAGES := mmdebstrap qemu-system-x86 qemu-utils e2fsprogs

.PHONY: vm-test
vm-test: root ## skein under systemd in a virtual machine, with cgroup v2
	@$(MAKE) --no-print-directory package PACKAGE_ARCHES=$(shell $(GO) env GOHOSTARCH)
	@$(MAKE) --no-print-directory deps PACKAGES='$(VM_PACKAGES)'
	bash agent/lab/vm/run.sh

.PHONY: package-test
package-test: root ## install skein on bare machines, by its package and by "go install", and use it
	@$(MAKE) --no-print-directory package PACKAGE_ARCHES=$(shell $(GO) env GOHOSTARCH)
	@$(MAKE) --no-print-directory deps PACKAGES='mmdebstrap iproute2 procps'
	bash agent/skeind/package/test.sh

.PHONY: vagrant-validate
vagrant-validate: ## the Vagrantfile, by Debian's vagrant, which it installs
	@$(MAKE) --no-print-directory deps PACKAGES=vagrant
	for n in 1 3 9; do NODES=$$n VAGRANT_HOME=$(CACHE)/vagrant vagrant validate --ignore-provider; done

VAGRANT_PACKAGES := vagrant vagrant-libvirt libvirt-daemon-system libvirt-clients qemu-system-x86 qemu-utils \
	dnsmasq-base iptables mmdebstrap e2fsprogs openssh-client iproute2 jq

.PHONY: vagrant-test
vagrant-test: root ## machines by Vagrant, emulated: up, upgrade, halt, destroy (NODES=1)
	@$(MAKE) --no-print-directory package PACKAGE_ARCHES=$(shell $(GO) env GOHOSTARCH)
	@$(MAKE) --no-print-directory deps PACKAGES='$(VAGRANT_PACKAGES)'
	bash agent/lab/vm/vagrant.sh
