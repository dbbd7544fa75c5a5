//go:build kernel

package image

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"runtime"
	"slices"
	"strings"
	"sync"
	"testing"

	"github.com/containerd/containerd/v2/core/snapshots"
	"github.com/google/go-cmp/cmp"
	ocispec "github.com/opencontainers/image-spec/specs-go/v1"
)

func TestStorePersistsAcrossReopen(t *testing.T) {
	t.Parallel()
	storeDir := t.TempDir()
	s := open(t, storeDir)
	archive, d := simple(t, "web:1", hello(t))
	load(t, s, archive)
	before, err := s.Mounts(t.Context(), "root-1", d)
	must(t, err)
	must(t, os.WriteFile(filepath.Join(upper(t, s, "root-1"), "written"), []byte("by the container"), 0o600))
	must(t, s.Close())

	s = open(t, storeDir)
	if !s.Has(t.Context(), d) {
		t.Error("Has() = false after reopening")
	}
	after, err := s.Mounts(t.Context(), "root-1", d)
	must(t, err)
	if diff := cmp.Diff(before, after); diff != "" {
		t.Errorf("mounts (-before +after):\n%s", diff)
	}
	if got := readDirTree(t, mountAt(t, after))["written"]; got != "by the container" {
		t.Errorf("the container's file contains %q after reopening, want the text written before", got)
	}
	keys, err := s.Snapshots(t.Context())
	must(t, err)
	if diff := cmp.Diff([]string{"root-1"}, keys); diff != "" {
		t.Errorf("snapshots (-want +got):\n%s", diff)
	}
}

func upper(t *testing.T, s *Store, key string) string {
	t.Helper()
	m, err := s.snapshots.Mounts(s.context(t.Context()), key)
	must(t, err)
	up, _, err := overlayDirs(m)
	must(t, err)
	return up
}

func TestOpenCleansUpUnfinishedWork(t *testing.T) {
	t.Parallel()
	storeDir := t.TempDir()
	s := open(t, storeDir)
	archive, d := simple(t, "web:1", hello(t))
	load(t, s, archive)
	ctx, _, err := s.lease(s.context(t.Context())) // never released
	must(t, err)
	_, err = s.snapshots.Prepare(ctx, unpackPrefix+"sha256:half", "")
	must(t, err)
	_, err = s.write(ctx, strings.NewReader("nobody's"), 8, "")
	must(t, err)
	must(t, s.Close())

	s = open(t, storeDir)
	if left := snapshotDirs(t, s); len(left) > 0 {
		t.Errorf("leftover unpack snapshots: %v", left)
	}
	if n := len(blobFiles(t, s)); n != 3 {
		t.Errorf("%d blobs on disk, want the image's 3", n)
	}
	if _, err := s.Mounts(t.Context(), "k", d); err != nil {
		t.Errorf("Mounts() = %v", err)
	}
}

func TestOpenChecksDirectory(t *testing.T) {
	t.Parallel()
	storeDir := t.TempDir()
	open(t, storeDir)
	if info, err := os.Stat(storeDir); err != nil || info.Mode().Perm() != 0o700 {
		t.Errorf("store directory: %v, %v; want mode 0700", info.Mode(), err)
	}
	if _, err := Open(Options{Dir: "relative"}); err == nil {
		t.Error("a relative directory was accepted")
	}
	if _, err := Open(Options{Dir: filepath.Join(storeDir, "a,b")}); err == nil || !strings.Contains(err.Error(), "comma") {
		t.Errorf("Open() of a directory with a comma = %v, want an error about the comma", err)
	}
}

func TestConcurrentMountsUnpackOnce(t *testing.T) {
	t.Parallel()
	s := open(t, t.TempDir())
	base := hello(t)
	// Two images share their lowest layer.
	one, first := simple(t, "web:1", base, layer(t, file("v", "1")))
	two, second := simple(t, "web:2", base, layer(t, file("v", "2")))
	load(t, s, one)
	load(t, s, two)
	spawned := filepath.Join(t.TempDir(), "spawned")
	s.opt.UnpackCommand = append([]string{"/bin/sh", "-c", `echo x >> ` + spawned + `; exec "$@"`, "sh"}, unpackCommand(t)...)
	var wg sync.WaitGroup
	for i := range 20 {
		wg.Go(func() {
			if _, err := s.Mounts(t.Context(), fmt.Sprint("root-", i), []string{first, second}[i%2]); err != nil {
				t.Errorf("mounts: %v", err)
			}
		})
	}
	wg.Wait()
	data, err := os.ReadFile(spawned)
	must(t, err)
	if n := strings.Count(string(data), "x"); n != 3 {
		t.Errorf("%d layers were unpacked, want 3", n)
	}
	if got := readDirTree(t, mounted(t, s, "root-1", second))["v"]; got != "2" {
		t.Errorf("v is %q, want 2", got)
	}
}

func TestRootFilesystemsAreIsolated(t *testing.T) {
	t.Parallel()
	s := open(t, t.TempDir())
	archive, d := simple(t, "web:1", hello(t))
	load(t, s, archive)
	a, b := mounted(t, s, "a", d), mounted(t, s, "b", d)
	must(t, os.WriteFile(filepath.Join(a, "bin/demo"), []byte("changed"), 0o600))
	if got := readDirTree(t, b)["bin/demo"]; got != "a program" {
		t.Errorf("bin/demo in the other root filesystem = %q, want it unchanged", got)
	}
}

func TestMountsKeyValidation(t *testing.T) {
	t.Parallel()
	s := open(t, t.TempDir())
	one, first := simple(t, "web:1", hello(t))
	two, second := simple(t, "web:2", layer(t, file("v", "2")))
	load(t, s, one)
	load(t, s, two)
	_, err := s.Mounts(t.Context(), "k", first)
	must(t, err)
	if _, err := s.Mounts(t.Context(), "k", second); err == nil || !strings.Contains(err.Error(), first) {
		t.Errorf("Mounts() with the same key and another image = %v, want an error that names the first image", err)
	}
	for _, key := range []string{"", unpackPrefix + "x", strings.Repeat("k", 600)} {
		if _, err := s.Mounts(t.Context(), key, first); err == nil {
			t.Errorf("key %.20q was accepted", key)
		}
	}
	tree, err := s.loadTree(t.Context(), first)
	must(t, err)
	if err := s.Release(t.Context(), tree.config.diffs[0].String()); err == nil {
		t.Error("Release() accepted the key of an unpacked layer")
	}
	if err := s.Release(t.Context(), "unknown key"); err != nil {
		t.Errorf("Release() of an unknown key = %v", err)
	}
}

func TestLastReleaseFreesImage(t *testing.T) {
	t.Parallel()
	s := open(t, t.TempDir())
	archive, d := simple(t, "web:1", hello(t), layer(t, file("v", "1")))
	load(t, s, archive)
	_, err := s.Mounts(t.Context(), "k", d)
	must(t, err)

	must(t, s.Remove(t.Context(), "web:1"))
	must(t, s.Collect(t.Context()))
	if _, err := s.Resolve(t.Context(), "web:1"); !errors.Is(err, ErrNotFound) {
		t.Errorf("Resolve() after Remove = %v, want ErrNotFound", err)
	}
	if !s.Has(t.Context(), d) {
		t.Error("an image in use was deleted with its tag")
	}
	if _, err := s.Mounts(t.Context(), "k2", d); err != nil {
		t.Errorf("Mounts() for a container restart = %v", err)
	}
	must(t, s.Release(t.Context(), "k"))
	must(t, s.Release(t.Context(), "k2"))
	if left := append(blobFiles(t, s), snapshotDirs(t, s)...); len(left) > 0 {
		t.Errorf("files left on disk after the last Release: %v", left)
	}
	if err := s.Remove(t.Context(), "web:1"); !errors.Is(err, ErrNotFound) {
		t.Errorf("removing twice: error %v, want %v", err, ErrNotFound)
	}
	load(t, s, archive)
	if _, err := s.Mounts(t.Context(), "k", d); err != nil {
		t.Errorf("Mounts() after importing again = %v", err)
	}
}

func TestConcurrentReleases(t *testing.T) {
	t.Parallel()
	s := open(t, t.TempDir())
	archive, d := simple(t, "web:1", hello(t))
	load(t, s, archive)
	for i := range 30 {
		_, err := s.Mounts(t.Context(), fmt.Sprint("k", i), d)
		must(t, err)
	}
	var wg sync.WaitGroup
	for i := range 30 {
		wg.Go(func() {
			if err := s.Release(t.Context(), fmt.Sprint("k", i)); err != nil {
				t.Errorf("release: %v", err)
			}
		})
	}
	wg.Wait()
	if left := snapshotDirs(t, s); len(left) != 1 {
		t.Errorf("snapshots on disk = %v, want only the image's layer", left)
	}
}

func TestUnusedImageStaysUnpacked(t *testing.T) {
	t.Parallel()
	s := open(t, t.TempDir())
	archive, d := simple(t, "web:1", hello(t), layer(t, file("v", "1")))
	load(t, s, archive)
	_, err := s.Mounts(t.Context(), "k", d)
	must(t, err)
	must(t, s.Release(t.Context(), "k"))
	must(t, s.Collect(t.Context()))
	n := 0
	must(t, s.snapshots.Walk(s.context(t.Context()), func(context.Context, snapshots.Info) error { n++; return nil }))
	if n != 2 {
		t.Errorf("%d snapshots are left, want the image's 2", n)
	}
	s.opt.UnpackCommand = []string{"/bin/false"}
	if _, err := s.Mounts(t.Context(), "k2", d); err != nil {
		t.Errorf("mounts of an unpacked image: %v", err)
	}
}

func TestConcurrentCollect(t *testing.T) {
	t.Parallel()
	s := open(t, t.TempDir())
	var archives [][]byte
	var digests []string
	base := random(t, "base", 50_000)
	for i := range 6 {
		a, d := simple(t, fmt.Sprintf("web:%d", i), base, layer(t, file("v", fmt.Sprint(i))))
		archives = append(archives, a)
		digests = append(digests, d)
	}
	stop := make(chan struct{})
	var collector sync.WaitGroup
	collector.Go(func() {
		for {
			select {
			case <-stop:
				return
			default:
				if err := s.Collect(t.Context()); err != nil {
					t.Errorf("collect: %v", err)
				}
			}
		}
	})
	var wg sync.WaitGroup
	for i := range archives {
		wg.Go(func() {
			load(t, s, archives[i])
			if _, err := s.Mounts(t.Context(), fmt.Sprint("k", i), digests[i]); err != nil {
				t.Errorf("mounts of image %d: %v", i, err)
			}
		})
	}
	wg.Wait()
	close(stop)
	collector.Wait()
	for i, d := range digests {
		if got := readDirTree(t, mounted(t, s, fmt.Sprint("k", i), d))["v"]; got != fmt.Sprint(i) {
			t.Errorf("image %d: file v contains %q, want the image's number", i, got)
		}
	}
}

func TestUnpackInAdvance(t *testing.T) {
	t.Parallel()
	s := open(t, t.TempDir())
	archive, _ := simple(t, "a:1", layer(t, file("f", "text")))
	digest := load(t, s, archive)[0].Digest
	for range 2 { // the second call is a no-op
		must(t, s.Unpack(t.Context(), digest))
	}
	before := snapshotDirs(t, s)
	if len(before) != 1 {
		t.Errorf("got layers %v, want one", before)
	}
	must(t, s.Collect(t.Context()))
	if after := snapshotDirs(t, s); !slices.Equal(before, after) {
		t.Errorf("layers after Collect = %v, want %v", after, before)
	}
}

func TestResolveByDigest(t *testing.T) {
	t.Parallel()
	s := open(t, t.TempDir())
	archive, d := simple(t, "web:1", hello(t))
	load(t, s, archive)
	if got, err := s.Resolve(t.Context(), "web@"+d); err != nil || got.Digest != d {
		t.Errorf("Resolve(web@%s) = %+v, %v, want that digest", d, got, err)
	}
	if _, err := s.Resolve(t.Context(), "web@sha256:"+strings.Repeat("0", 64)); !errors.Is(err, ErrNotFound) {
		t.Errorf("unknown digest: got %v, want %v", err, ErrNotFound)
	}
}

func TestConfig(t *testing.T) {
	t.Parallel()
	s := open(t, t.TempDir())
	b := newBuilder(t)
	d := b.image(runtime.GOARCH, gz, func(img *ocispec.Image) {
		img.Config = ocispec.ImageConfig{
			Entrypoint: []string{"/bin/demo"}, Cmd: []string{"serve"}, Env: []string{"A=1", "B="}, WorkingDir: "srv/../data/",
			User: "demo:1000", ExposedPorts: map[string]struct{}{"8080/tcp": {}, "53/udp": {}}, StopSignal: "SIGINT",
			Volumes: map[string]struct{}{"/../../etc": {}, "data/": {}, "/data": {}}, Labels: map[string]string{"containerd.io/gc.root": "x", "skein.dev/size": "9"},
		}
	}, hello(t))
	load(t, s, b.layout(map[string]ocispec.Descriptor{"web:1": d}))
	got, err := s.Config(t.Context(), d.Digest.String())
	must(t, err)
	want := Config{
		Entrypoint: []string{"/bin/demo"}, Cmd: []string{"serve"}, Env: []string{"A=1", "B="}, WorkingDir: "/data",
		User: "demo:1000", ExposedPorts: []string{"53/udp", "8080/tcp"}, StopSignal: "SIGINT",
		Volumes: []string{"/data", "/etc"},
	}
	if diff := cmp.Diff(want, got); diff != "" {
		t.Errorf("config (-want +got):\n%s", diff)
	}
	info, err := s.content.Info(s.context(t.Context()), d.Digest)
	must(t, err)
	for k := range info.Labels {
		if !strings.HasPrefix(k, labelRefContent) {
			t.Errorf("unexpected label %q on the blob", k)
		}
	}
}
