# Builds the programs and images that skeind embeds. The Makefile includes this file.

RUNC := $(shell awk '$$1 == "github.com/opencontainers/runc" && $$2 ~ /^v/ { print $$2 }' go.mod)
# The path contains the version, so that runc is rebuilt only when it is upgraded and not after
# every edit of go.mod.
RUNC_DIR := $(CACHE)/runc-$(RUNC)
ARCH := $(shell $(GO) env GOARCH)
FILES := agent/skeind/payload/files
PAYLOAD_MK := $(lastword $(MAKEFILE_LIST))

# sources lists the non-test Go files in the given directories.
sources = $(filter-out %_test.go,$(wildcard $(addsuffix /*.go,$(1))))

.PHONY: payload
payload: $(addprefix $(FILES)/,runc.zst resident.zst skeeper.zst demo.tar.zst) ## Build the programs and demo images that skeind embeds

# runc and the resident program are linked statically with libseccomp. Checkpoint support is left
# out to keep the binary small, because the first process of each container loads all of it.
RUNC_BUILD := -trimpath -buildvcs=false -tags 'runc_nocriu seccomp netgo osusergo urfave_cli_no_docs' -ldflags '-s -w -extldflags -static'

# runc is built unmodified in the module cache, with the dependency versions of its own go.mod.
$(RUNC_DIR)/runc: $(PAYLOAD_MK)
	$(GO) mod download github.com/opencontainers/runc
	CGO_ENABLED=1 GOWORK=off GOFLAGS=-mod=readonly $(GO) build \
		-C "$$($(GO) list -m -f '{{.Dir}}' github.com/opencontainers/runc)" $(RUNC_BUILD) -o $@ .
	touch $@

bin/payload/runc: $(RUNC_DIR)/runc
	mkdir -p $(@D)
	install -m 0755 $< $@

bin/payload/resident: $(call sources,runtime/runc/resident internal/storage/atomicfile) go.mod $(PAYLOAD_MK)
	CGO_ENABLED=1 $(GO) build $(RUNC_BUILD) -o $@ ./runtime/runc/resident
	touch $@

bin/payload/skeeper: $(call sources,runtime/shim runtime/shim/skeeper internal/storage/atomicfile)
	mkdir -p $(@D)
	$(GO) build -ldflags '-s -w' -o $@ ./runtime/shim/skeeper

bin/payload/demo: $(call sources,runtime/image/demo internal/storage/atomicfile)
	mkdir -p $(@D)
	$(GO) build -ldflags '-s -w' -o $@ ./runtime/image/demo

bin/payload/demo.tar.zst: bin/payload/demo $(call sources,runtime/image/demo/mkimage runtime/image/demo/archive)
	$(GO) run ./runtime/image/demo/mkimage bin/payload/demo $(ARCH) $@

$(FILES)/%.zst: bin/payload/% $(PAYLOAD_MK)
	zstd -q -f -19 -T1 $< -o $@
	touch $@ # zstd copies the time of its input

$(FILES)/demo.tar.zst: bin/payload/demo.tar.zst
	install -m 0644 $< $@
