//go:build kernel

package image

import (
	"context"
	"errors"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/containerd/containerd/v2/core/mount"
	"github.com/containerd/containerd/v2/core/snapshots"
	"github.com/google/go-cmp/cmp"
	"golang.org/x/sys/unix"
)

// crashFixture is a store directory for simulating a host crash. It holds an unpacked image with
// two layers, and a root filesystem on top of them.
type crashFixture struct {
	t    *testing.T
	dir  string
	from *peer
	desc Descriptor
	want map[string]string // the image's files
}

func newCrashFixture(t *testing.T) *crashFixture {
	t.Helper()
	lower := layer(t, dir("bin/"), file("bin/demo", "a program"), symlink("bin/link", "demo"), file("gone", "not for long"), file("twice", "one"), hardlink("again", "twice"))
	upper := layer(t, dir("etc/"), file("etc/conf", "a setting"), file(".wh.gone", ""))
	from, desc := source(t, lower, upper)
	w := &crashFixture{t: t, dir: t.TempDir(), from: from, desc: desc}
	s := open(t, w.dir)
	must(t, s.Fetch(t.Context(), "web:1", desc, from, nil))
	w.want = readDirTree(t, mounted(t, s, "first", desc.Digest))
	if w.want["etc/conf"] != "a setting" || w.want["gone"] != "" {
		t.Fatalf("unexpected image contents: %v", w.want)
	}
	must(t, s.Release(t.Context(), "first"))
	_, err := s.Mounts(t.Context(), "kept", desc.Digest)
	must(t, err)
	must(t, s.Close())
	return w
}

// crash opens the store as if the host had crashed while it was open.
func (w *crashFixture) crash() *Store {
	w.t.Helper()
	must(w.t, os.WriteFile(filepath.Join(w.dir, bootIDFile), []byte("an earlier run"), 0o600))
	return open(w.t, w.dir)
}

// find returns the path of the only unpacked file with the given relative path.
func (w *crashFixture) find(relPath string) string {
	w.t.Helper()
	found, err := filepath.Glob(filepath.Join(w.dir, "snapshots/snapshots/*/fs", relPath))
	must(w.t, err)
	if len(found) != 1 {
		w.t.Fatalf("unpacked files named %s: %v, want exactly one", relPath, found)
	}
	return found[0]
}

// blob returns the path of the image's blob with the given index; 0 is the configuration.
func (w *crashFixture) blob(s *Store, part int) string {
	w.t.Helper()
	parts, err := s.Parts(w.t.Context(), w.desc.Digest)
	must(w.t, err)
	return w.blobFile(parts[part].Digest)
}

func (w *crashFixture) blobFile(digest string) string {
	return filepath.Join(w.dir, "content/blobs/sha256", strings.TrimPrefix(digest, "sha256:"))
}

func (w *crashFixture) check(s *Store, key string) {
	w.t.Helper()
	if diff := cmp.Diff(w.want, readDirTree(w.t, mounted(w.t, s, key, w.desc.Digest))); diff != "" {
		w.t.Errorf("%s (-image +root):\n%s", key, diff)
	}
}

// damage overwrites a file with zeros, keeping its size.
func damage(t *testing.T, path string) {
	t.Helper()
	info, err := os.Stat(path)
	must(t, err)
	must(t, os.Chmod(path, 0o600))
	must(t, os.WriteFile(path, make([]byte, info.Size()), 0o600))
	must(t, os.Chmod(path, info.Mode()))
}

// Verify repairs a layer before the image is requested.
func TestVerifyRepairsLayer(t *testing.T) {
	t.Parallel()
	w := newCrashFixture(t)
	must(t, os.Truncate(w.find("bin/demo"), 0))
	s := w.crash()
	must(t, s.Verify(t.Context()))
	if text, err := os.ReadFile(w.find("bin/demo")); err != nil || string(text) != "a program" {
		t.Errorf("bin/demo after Verify = %q, %v, want the original contents", text, err)
	}
	w.check(s, "new")
}

// collectAfterView collects garbage as soon as a view exists.
type collectAfterView struct {
	snapshots.Snapshotter
	store *Store
}

func (c collectAfterView) View(ctx context.Context, key, parent string, opts ...snapshots.Opt) ([]mount.Mount, error) {
	mounts, err := c.Snapshotter.View(ctx, key, parent, opts...)
	return mounts, errors.Join(err, c.store.Collect(ctx))
}

func TestVerificationSurvivesGarbageCollection(t *testing.T) {
	t.Parallel()
	w := newCrashFixture(t)
	s := w.crash()
	s.snapshots = collectAfterView{s.snapshots, s}
	w.check(s, "kept")
}

func TestCorruptBlobIsRefetched(t *testing.T) {
	t.Parallel()
	for name, path := range map[string]func(w *crashFixture, s *Store) string{
		"layer":    func(w *crashFixture, s *Store) string { return w.blob(s, 2) },
		"config":   func(w *crashFixture, s *Store) string { return w.blob(s, 0) },
		"manifest": func(w *crashFixture, _ *Store) string { return w.blobFile(w.desc.Digest) },
	} {
		t.Run(name, func(t *testing.T) {
			w := newCrashFixture(t)
			s := open(t, w.dir)
			target := path(w, s)
			must(t, s.Close())
			damage(t, target)
			s = w.crash()
			must(t, s.Verify(t.Context()))
			if s.Has(t.Context(), w.desc.Digest) {
				t.Error("Has() = true for a damaged image")
			}
			must(t, s.Fetch(t.Context(), "web:1", w.desc, w.from, nil))
			w.check(s, "new")
			w.check(s, "kept")
		})
	}
}

// Both the unpacked layer and its blob are corrupt.
func TestCorruptLayerAndBlob(t *testing.T) {
	t.Parallel()
	w := newCrashFixture(t)
	s := open(t, w.dir)
	blob := w.blob(s, 1)
	must(t, s.Close())
	damage(t, blob)
	damage(t, w.find("bin/demo"))
	s = w.crash()
	if _, err := s.Mounts(t.Context(), "new", w.desc.Digest); err == nil || !strings.Contains(err.Error(), "corrupt") {
		t.Fatalf("Mounts() = %v, want an error about the corrupt blob", err)
	}
	if s.Has(t.Context(), w.desc.Digest) {
		t.Error("Has() = true for a damaged image")
	}
	must(t, s.Fetch(t.Context(), "web:1", w.desc, w.from, nil))
	w.check(s, "new")
	w.check(s, "kept")
}

// No verification is needed after a clean close. Nor is it needed if only the process died, because
// the kernel still flushes the process's writes.
func TestVerificationOnlyAfterHostCrash(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	s := open(t, dir)
	must(t, errors.Join(s.backend.Close(), s.bolt.Close())) // simulates a kill
	s = open(t, dir)
	if s.verification != nil {
		t.Error("verification pending after a process kill")
	}
	must(t, s.Close())
	s = open(t, dir, func(o *Options) { o.BootID = "another" })
	if s.verification != nil {
		t.Error("verification pending after a clean close and a reboot")
	}
	must(t, errors.Join(s.backend.Close(), s.bolt.Close()))
	s = open(t, dir, func(o *Options) { o.BootID = "a third" })
	if s.verification == nil {
		t.Fatal("no verification pending after a host crash")
	}
	must(t, s.Close()) // before verification completes
	s = open(t, dir, func(o *Options) { o.BootID = "a third" })
	if s.verification == nil {
		t.Error("verification no longer pending, although Verify has not run")
	}
	must(t, s.Verify(t.Context()))
	must(t, s.Close())
	s = open(t, dir, func(o *Options) { o.BootID = "a fourth" })
	if s.verification != nil {
		t.Error("verification pending again after it completed")
	}
}

// The checksum depends on relative names and contents, not on the directory's location.
func TestChecksumIgnoresLocation(t *testing.T) {
	t.Parallel()
	a, b := t.TempDir(), t.TempDir()
	for _, target := range []string{a, b} {
		must(t, os.Mkdir(filepath.Join(target, "d"), 0o755))
		must(t, os.WriteFile(filepath.Join(target, "d/f"), []byte("text"), 0o600))
		must(t, unix.Setxattr(filepath.Join(target, "d/f"), "trusted.one", []byte("1"), 0))
		must(t, unix.Setxattr(filepath.Join(target, "d/f"), "trusted.two", []byte("2"), 0))
	}
	sum1, err1 := checksumDir(a)
	sum2, err2 := checksumDir(b)
	must(t, errors.Join(err1, err2))
	if sum1 != sum2 || !strings.HasPrefix(sum1, checksumVersion) {
		t.Errorf("checksums %s and %s, want equal ones with the version prefix", sum1, sum2)
	}
}
