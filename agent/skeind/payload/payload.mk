RUNC := $(shell awk '$$1 == "github.com/opencontainers/runc" && $$2 ~ /^v/ { print $$2 }' go.mod)
RUNC_DIR := $(CACHE)/runc-$(RUNC)
ARCH := $(shell $(GO) env GOARCH)
FILES := agent/skeind/payload/files

# sources lists the Go files of a program and of what it imports of ours.
sources = $(filter-out %_test.go,$(wildcard $(addsuffix /*.go,$(1))))

.PHONY: payload
payload: $(FILES)/runc.zst $(FILES)/skeeper.zst $(FILES)/demo.tar.zst ## build runc, the keeper and the demo images

# runc is built as its own module, from the dependencies it was released with:
# ours may be newer than what it was tested on. runtime/runc/serve is added to it, by which
# it stays for many containers. What saves processes to disk is left out, as each
# container's first process loads the whole program.
RUNC_BUILD := -trimpath -buildvcs=false -tags 'runcserve runc_nocriu seccomp netgo osusergo urfave_cli_no_docs' -ldflags '-s -w -extldflags -static'

$(RUNC_DIR)/runc: runtime/runc/sources.sh $(shell find runtime/runc/serve -type f)
	rm -rf $(RUNC_DIR)
	mkdir -p $(RUNC_DIR)
	bash runtime/runc/sources.sh $(RUNC) $(RUNC_DIR)/src
	cd $(RUNC_DIR)/src && CGO_ENABLED=1 GOWORK=off GOFLAGS=-mod=readonly $(GO) build $(RUNC_BUILD) -o $(RUNC_DIR)/runc .
	rm -rf $(RUNC_DIR)/src

# The folder's name has the version in it, so an upgrade builds and an edit of
# go.mod that has nothing to do with runc does not.
bin/payload/runc: $(RUNC_DIR)/runc
	mkdir -p $(@D)
	install -m 0755 $< $@

bin/payload/skeeper: $(call sources,runtime/shim runtime/shim/skeeper internal/atomicfile)
	mkdir -p $(@D)
	$(GOBUILD) -ldflags '-s -w' -o $@ ./runtime/shim/skeeper

bin/payload/demo: $(call sources,runtime/image/demo internal/atomicfile)
	mkdir -p $(@D)
	$(GOBUILD) -ldflags '-s -w' -o $@ ./runtime/image/demo

bin/payload/demo.tar.zst: bin/payload/demo $(call sources,runtime/image/demo/mkimage runtime/image/demo/archive)
	$(GO) run -buildvcs=false ./runtime/image/demo/mkimage bin/payload/demo $(ARCH) $@

# What the two have in common, the runtime of Go, is carried once.
$(FILES)/skeeper.zst: bin/payload/skeeper bin/payload/runc
	zstd -q -f -19 -T1 -D bin/payload/runc $< -o $@
	touch $@ # zstd gives it the time of the program

$(FILES)/%.zst: bin/payload/%
	zstd -q -f -19 -T1 $< -o $@

$(FILES)/demo.tar.zst: bin/payload/demo.tar.zst
	install -m 0644 $< $@
