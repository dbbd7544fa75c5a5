//go:build kernel

package archive

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
	"golang.org/x/sys/unix"

	"github.com/skein-dev/skein/internal/backup/sparsetar"
)

// newTestVolume creates a directory with every type of file.
func newTestVolume(t *testing.T) string {
	t.Helper()
	dir := t.TempDir()
	at := func(name string) string { return filepath.Join(dir, name) }
	long := strings.Repeat("long/", 60)
	noError(
		t,
		os.Mkdir(at("a"), 0o750), os.Mkdir(at("a/empty"), 0o2777), os.MkdirAll(at(long), 0o700),
		os.WriteFile(at("a/text"), []byte("text\n"), 0o640),
		os.WriteFile(at("a/nothing"), nil, 0o400),
		os.WriteFile(at(long+"deep"), []byte("deep"), 0o600),
		os.WriteFile(at("new\nline \\ \xff é"), []byte("odd"), 0o600),
		os.WriteFile(at(`\begins`), []byte("odd"), 0o600),
		os.WriteFile(at("setuid"), []byte("x"), 0o755),
		os.Chown(at("a/text"), 999, 3_000_000), os.Chown(at("setuid"), 70, 70),
		unix.Chmod(at("setuid"), 0o4755),
		os.Symlink("../../etc/passwd", at("a/link")), os.Symlink("nowhere", at("broken")), os.Lchown(at("broken"), 5, 6),
		os.Link(at("a/text"), at("z-other-name")),
		unix.Mkfifo(at("pipe"), 0o620), unix.Mknod(at("null"), unix.S_IFCHR|0o666, int(unix.Mkdev(1, 3))),
		unix.Setxattr(at("setuid"), "security.capability", []byte("\x01\x00\x00\x02\x00\x04\x00\x00\x00\x00\x00\x00\x00\x00\x00\x00\x00\x00\x00\x00"), 0),
		unix.Setxattr(at("a"), "trusted.skein=%x", []byte("a\x00b\n"), 0),
		os.Chtimes(at("a/empty"), time.Unix(1, 5), time.Unix(1, 5)),
	)
	for name, data := range map[string][]sparsetar.Part{
		"holes":       {{Offset: 1 << 20, Length: 10}, {Offset: 9 << 20, Length: 5000}},
		"all-hole":    {},
		"data-at-end": {{Offset: 8 << 20, Length: 4096}},
	} {
		f, err := os.Create(at(name))
		noError(t, err, f.Truncate(12<<20))
		if name == "data-at-end" {
			noError(t, f.Truncate(8<<20))
		}
		for _, p := range data {
			_, err := f.WriteAt(bytes.Repeat([]byte{7}, int(p.Length)), p.Offset)
			noError(t, err)
		}
		noError(t, f.Close())
	}
	return dir
}

// describeTree returns everything about a tree that a backup must preserve.
func describeTree(t *testing.T, dir string) map[string]string {
	t.Helper()
	out := map[string]string{}
	names := map[uint64]string{}
	noError(t, filepath.WalkDir(dir, func(p string, _ fs.DirEntry, err error) error {
		if err != nil {
			return err
		}
		name := strings.TrimPrefix(strings.TrimPrefix(p, dir), "/")
		var st unix.Stat_t
		if err := unix.Lstat(p, &st); err != nil {
			return err
		}
		text := fmt.Sprintf("%o %d:%d %d.%09d", st.Mode, st.Uid, st.Gid, st.Mtim.Sec, st.Mtim.Nsec)
		switch st.Mode & unix.S_IFMT {
		case unix.S_IFREG:
			body, err := os.ReadFile(p)
			if err != nil {
				return err
			}
			text += fmt.Sprintf(" %d %d %x", st.Nlink, st.Size, hexSum(body))
			if st.Nlink > 1 && names[st.Ino] != "" {
				text += " is " + names[st.Ino]
			}
			names[st.Ino] = name
		case unix.S_IFLNK:
			target, err := os.Readlink(p)
			if err != nil {
				return err
			}
			text += " -> " + target
		case unix.S_IFCHR:
			text += fmt.Sprint(" ", st.Rdev)
		}
		if st.Mode&unix.S_IFMT != unix.S_IFLNK {
			attrs, err := attributes(p)
			if err != nil {
				return err
			}
			text += fmt.Sprintf(" %q", attrs)
		}
		out[name] = text
		return nil
	}))
	return out
}

func diskBlocks(t *testing.T, path string) int64 {
	t.Helper()
	var st unix.Stat_t
	noError(t, unix.Stat(path, &st))
	return st.Blocks * 512
}

func TestRoundTripAllFileTypes(t *testing.T) {
	dir := newTestVolume(t)
	restored := t.TempDir()
	body, res := save(t, dir, "one")
	if len(body) > 64<<10 {
		t.Errorf("archive has %d bytes, want 44 MB of holes to be omitted", len(body))
	}
	got, err := Unpack(t.Context(), restored, noLimit, bytes.NewReader(body))
	noError(t, err)
	if diff := cmp.Diff(describeTree(t, dir), describeTree(t, restored)); diff != "" {
		t.Errorf("restored tree (-want +got):\n%s", diff)
	}
	if got.Files != res.Files || got.Claim != "default/data" || len(got.Notices) > 0 {
		t.Errorf("Unpack = %+v, want the result of Write (%+v) and no notices", got, res)
	}
	for _, name := range []string{"holes", "all-hole", "data-at-end"} {
		if n := diskBlocks(t, filepath.Join(restored, name)); n > 64<<10 {
			t.Errorf("%s uses %d bytes on disk, want its holes preserved", name, n)
		}
	}
}

// TestRestoreWithTar unpacks archives as described in the package comment.
func TestRestoreWithTar(t *testing.T) {
	dir := newTestVolume(t)
	byHand := t.TempDir()
	full, _ := save(t, dir, "one")
	unpackByHand(t, byHand, full)
	if diff := cmp.Diff(describeTree(t, dir), describeTree(t, filepath.Join(byHand, "data"))); diff != "" {
		t.Errorf("tree unpacked by tar (-want +got):\n%s", diff)
	}
	if n := diskBlocks(t, filepath.Join(byHand, "data/holes")); n > 64<<10 {
		t.Errorf("tar filled the holes: %d bytes", n)
	}
	run(t, byHand, "sha256sum", "--quiet", "-c", "SHA256SUMS")
}

func unpackByHand(t *testing.T, dir string, archive []byte, names ...string) {
	t.Helper()
	zr, err := decompress(bytes.NewReader(archive))
	noError(t, err)
	defer zr.Close()
	cmd := exec.Command("tar", append([]string{"--warning=no-timestamp", "--xattrs", "--xattrs-include=*", "-xpf", "-"}, names...)...)
	cmd.Dir = dir
	cmd.Stdin = zr
	if out, err := cmd.CombinedOutput(); err != nil || len(out) > 0 {
		t.Fatalf("tar: %v\n%s", err, out)
	}
}

func run(t *testing.T, dir string, args ...string) {
	t.Helper()
	cmd := exec.Command(args[0], args[1:]...)
	cmd.Dir = dir
	if out, err := cmd.CombinedOutput(); err != nil {
		t.Errorf("%s: %v\n%s", args, err, out)
	}
}

// storedResult returns a directory with the files that a stored chain was created from.
func storedResult(t *testing.T, name string) string {
	t.Helper()
	body, err := os.ReadFile(filepath.Join("testdata/chains", name, "result.tar.zst"))
	noError(t, err)

	dir := t.TempDir()
	unpackByHand(t, dir, body)
	return filepath.Join(dir, "data")
}

// The chain has every kind of change to the files of newTestVolume.
func TestStoredChainWithAllFileTypes(t *testing.T) {
	dir := storedResult(t, "all-types")
	full, changes := storedChain(t, "all-types")
	wantRestored(t, dir, full, changes, removeDeleted)

	for name, list := range map[string][][]byte{"incremental only": {changes}, "both": {full, changes}} {
		var in []io.Reader
		for _, b := range list {
			in = append(in, bytes.NewReader(b))
		}
		if _, err := Check(t.Context(), in...); err != nil {
			t.Errorf("check %s: %v", name, err)
		}
	}
	if _, err := Unpack(t.Context(), t.TempDir(), noLimit, bytes.NewReader(changes)); err == nil || errors.Is(err, ErrDamaged) || !strings.Contains(err.Error(), "full backup one") {
		t.Errorf("Unpack of an incremental archive without its base = %v, want an error that names the full backup", err)
	}
	other, _ := save(t, dir, "three")
	if _, err := Unpack(t.Context(), t.TempDir(), noLimit, bytes.NewReader(other), bytes.NewReader(changes)); err == nil {
		t.Error("Unpack accepted an incremental archive on the wrong base")
	}
}

func TestSocketIsOmittedWithoutNotice(t *testing.T) {
	dir, restored := t.TempDir(), t.TempDir()
	noError(t, unix.Mknod(filepath.Join(dir, "db.sock"), unix.S_IFSOCK|0o777, 0))
	body, res := save(t, dir, "one")
	if len(res.Notices) > 0 {
		t.Errorf("got the notices %q, want none", res.Notices)
	}
	_, err := Unpack(t.Context(), restored, noLimit, bytes.NewReader(body))
	noError(t, err)
	if entries, err := os.ReadDir(restored); err != nil || len(entries) > 0 {
		t.Errorf("restored %v (%v), want an empty directory", entries, err)
	}
}

func TestRootIsNotCountedAsFile(t *testing.T) {
	body, written := save(t, t.TempDir(), "one")
	restored, err := Unpack(t.Context(), t.TempDir(), noLimit, bytes.NewReader(body))
	noError(t, err)

	if written.Files != 0 || restored.Files != 0 {
		t.Errorf("an empty volume has %d files in its backup and %d after the restore, want none", written.Files, restored.Files)
	}
}
