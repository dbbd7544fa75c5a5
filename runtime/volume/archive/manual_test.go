//go:build kernel

package archive

import (
	"bytes"
	"io"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"
	"golang.org/x/sys/unix"

	"github.com/skein-dev/skein/runtime/disk/disktest"
)

// The commands for removing deleted files, from docs/reference/volume-backups.md.
const (
	removeDeleted = `xargs -rd '\n' rm -rf -- <deleted`
	removeEscaped = `sed -n 's/^\\//p' deleted | xargs -rd '\n' printf '%b\0' | xargs -r0 rm -rf --`
)

// wantRestored restores a chain with Unpack and with GNU tar, and compares both with dir.
func wantRestored(t *testing.T, dir string, full, changes []byte, remove string) {
	t.Helper()
	restored, byHand := t.TempDir(), t.TempDir()
	_, err := Unpack(t.Context(), restored, noLimit, bytes.NewReader(full), bytes.NewReader(changes))
	noError(t, err)
	unpackByHand(t, byHand, full)
	unpackByHand(t, byHand, changes, "deleted")
	run(t, byHand, "sh", "-c", remove)
	unpackByHand(t, byHand, changes)
	run(t, byHand, "sha256sum", "--strict", "--quiet", "-c", "SHA256SUMS")
	for how, got := range map[string]string{"Unpack": restored, "tar": filepath.Join(byHand, "data")} {
		if diff := cmp.Diff(describeTree(t, dir), describeTree(t, got)); diff != "" {
			t.Errorf("restored by %s (-want +got):\n%s", how, diff)
		}
	}
}

func TestDeletedNamesCanBeRemovedByHand(t *testing.T) {
	t.Parallel()
	for _, name := range []string{"backslash", "carriage-return", "newline", "newline-in-parent", "newline-in-root"} {
		full, changes := storedChain(t, name)
		wantRestored(t, storedResult(t, name), full, changes, removeDeleted)
	}
}

func TestTarRestoresHugeHoles(t *testing.T) {
	t.Parallel()
	dir, byHand := t.TempDir(), t.TempDir()
	writeAt(t, dir+"/disk.img", hugeSize, hugeSize/2, "data")
	full, _ := save(t, dir, "one")
	unpackByHand(t, byHand, full)
	run(t, byHand, "sha256sum", "--strict", "--quiet", "-c", "SHA256SUMS")
	wantAt(t, byHand+"/data/disk.img", hugeSize, hugeSize/2, "data")
}

func TestReleasedArchives(t *testing.T) {
	t.Parallel()
	fixtures, err := filepath.Abs("testdata/c7227f7")
	noError(t, err)
	read := func(name string) []byte {
		body, err := os.ReadFile(filepath.Join(fixtures, name))
		noError(t, err)
		return body
	}
	dir := t.TempDir()
	run(t, dir, "sh", fixtures+"/tree.sh", "full")
	run(t, dir, "sh", fixtures+"/tree.sh", "changes")
	wantRestored(t, dir, read("full.tar.zst"), read("changes.tar.zst"), removeDeleted+" && "+removeEscaped)
}

func TestMetadataAtTheLimitsOfFileSystems(t *testing.T) {
	t.Parallel()
	tmpfs := func() string {
		dir := t.TempDir()
		noError(t, unix.Mount("test", dir, "tmpfs", 0, ""))
		t.Cleanup(func() { _ = unix.Unmount(dir, unix.MNT_DETACH) })
		return dir
	}
	dir := tmpfs()
	noError(t, os.Mkdir(dir+"/caf\xe9", 0o700), unix.Setxattr(dir+"/caf\xe9", "trusted.large", make([]byte, 20_000), 0))
	for name, sec := range map[string]int64{"future": 13e9, "past": -13e9} {
		writeAt(t, dir+"/"+name+"-sparse", 1<<20, 0, "x")
		writeAt(t, dir+"/"+name, 1, 0, "x")
		times := []unix.Timespec{{}, {Sec: sec, Nsec: 25e7}}
		noError(t, unix.UtimesNano(dir+"/"+name, times), unix.UtimesNano(dir+"/"+name+"-sparse", times))
	}
	full, _ := save(t, dir, "one")
	unpack := func(to string, from io.Reader) string {
		res, err := Unpack(t.Context(), to, noLimit, from)
		noError(t, err)
		return strings.Join(res.Notices, "\n")
	}
	restored := tmpfs()
	notices := unpack(restored, bytes.NewReader(full))
	if diff := cmp.Diff(describeTree(t, dir), describeTree(t, restored)); diff != "" || notices != "" {
		t.Errorf("restored tree differs or has notices %q (-want +got):\n%s", notices, diff)
	}
	notices = unpack(disktest.Mount(t, "ext4", "-I", "128"), bytes.NewReader(full))
	for _, want := range []string{`"caf\xe9": the file system cannot store extended attribute "trusted.large"`, "future: the file system cannot store its modification time 2381"} {
		if !strings.Contains(notices, want) {
			t.Errorf("notices do not contain %q:\n%s", want, notices)
		}
	}
}
