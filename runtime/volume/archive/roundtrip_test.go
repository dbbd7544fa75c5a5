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
)

// volume makes a folder with all kinds of files.
func volume(t *testing.T) string {
	t.Helper()
	dir := t.TempDir()
	at := func(name string) string { return filepath.Join(dir, name) }
	long := strings.Repeat("long/", 60)
	do(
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
	for name, data := range map[string][]part{"holes": {{1 << 20, 10}, {9 << 20, 5000}}, "all-hole": {}, "data-at-end": {{8 << 20, 4096}}} {
		f, err := os.Create(at(name))
		do(t, err, f.Truncate(12<<20))
		if name == "data-at-end" {
			do(t, f.Truncate(8<<20))
		}
		for _, p := range data {
			_, err := f.WriteAt(bytes.Repeat([]byte{7}, int(p.length)), p.offset)
			do(t, err)
		}
		do(t, f.Close())
	}
	return dir
}

// look tells all of a tree that a backup has to keep.
func look(t *testing.T, dir string) map[string]string {
	t.Helper()
	out, names := map[string]string{}, map[uint64]string{}
	do(t, filepath.WalkDir(dir, func(p string, _ fs.DirEntry, err error) error {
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
			text += fmt.Sprintf(" %d %d %x", st.Nlink, st.Size, sumOf(body))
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
			has, err := attributes(p)
			if err != nil {
				return err
			}
			text += fmt.Sprintf(" %q", has)
		}
		out[name] = text
		return nil
	}))
	return out
}

func blocks(t *testing.T, path string) int64 {
	t.Helper()
	var st unix.Stat_t
	do(t, unix.Stat(path, &st))
	return st.Blocks * 512
}

func TestAllKindsOfFilesComeBack(t *testing.T) {
	dir, back := volume(t), t.TempDir()
	body, _, res := save(t, dir, "one", nil)
	if len(body) > 64<<10 {
		t.Errorf("holes of 44 MB made a file of %d bytes", len(body))
	}
	got, err := Unpack(t.Context(), back, plenty, bytes.NewReader(body))
	do(t, err)
	if diff := cmp.Diff(look(t, dir), look(t, back)); diff != "" {
		t.Errorf("what came back (-was +is):\n%s", diff)
	}
	if got.Files != res.Files || got.Claim != "default/data" || len(got.Notices) > 0 {
		t.Errorf("read %+v, written %+v", got, res)
	}
	for _, name := range []string{"holes", "all-hole", "data-at-end"} {
		if n := blocks(t, filepath.Join(back, name)); n > 64<<10 {
			t.Errorf("%s takes %d bytes of the disk", name, n)
		}
	}
}

// TestTarReadsItBack unpacks archives as the package comment says.
func TestTarReadsItBack(t *testing.T) {
	dir, by := volume(t), t.TempDir()
	full, index, _ := save(t, dir, "one", nil)
	unpackByHand(t, by, full)
	if diff := cmp.Diff(look(t, dir), look(t, filepath.Join(by, "data"))); diff != "" {
		t.Errorf("what tar unpacks (-was +is):\n%s", diff)
	}
	if n := blocks(t, filepath.Join(by, "data/holes")); n > 64<<10 {
		t.Errorf("tar fills holes: %d bytes", n)
	}
	change(t, dir)
	changes, _, _ := save(t, dir, "two", index)
	unpackByHand(t, by, changes, "deleted")
	run(t, by, "sh", "-c", `xargs -rd '\n' rm -rf -- <deleted`)
	unpackByHand(t, by, changes)
	if diff := cmp.Diff(look(t, dir), look(t, filepath.Join(by, "data"))); diff != "" {
		t.Errorf("with the changes (-was +is):\n%s", diff)
	}
	run(t, by, "sha256sum", "--quiet", "-c", "SHA256SUMS")
}

func unpackByHand(t *testing.T, dir string, archive []byte, names ...string) {
	t.Helper()
	packed, err := decompress(bytes.NewReader(archive))
	do(t, err)
	defer packed.Close()
	cmd := exec.Command("tar", append([]string{"--warning=no-timestamp", "--xattrs", "--xattrs-include=*", "-xpf", "-"}, names...)...)
	cmd.Dir, cmd.Stdin = dir, packed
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

// change makes changes of all kinds.
func change(t *testing.T, dir string) {
	t.Helper()
	at := func(name string) string { return filepath.Join(dir, name) }
	was, err := os.Stat(at("setuid"))
	do(t, err)
	do(
		t,
		os.RemoveAll(at("long")), os.Remove(at(`\begins`)), os.Remove(at("pipe")),
		os.WriteFile(at("pipe"), []byte("a file now"), 0o600),
		os.RemoveAll(at("a/empty")), os.Symlink("text", at("a/empty")), // a folder became a link
		os.Remove(at("broken")), os.Mkdir(at("broken"), 0o700), os.WriteFile(at("broken/in"), nil, 0o600),
		os.Chmod(at("a/nothing"), 0o444),
		os.WriteFile(at("setuid"), []byte("y"), 0o600), os.Chtimes(at("setuid"), was.ModTime(), was.ModTime()), // as its times do not tell
		os.Remove(at("a/text")), os.WriteFile(at("a/text"), []byte("no longer linked"), 0o600),
		os.WriteFile(at("new"), []byte("new"), 0o600), os.Link(at("new"), at("newer")),
	)
}

func TestChangesComeBackUponTheFullBackup(t *testing.T) {
	dir, back := volume(t), t.TempDir()
	do(t, os.WriteFile(filepath.Join(dir, "large"), bytes.Repeat([]byte("0123456789abcdef"), 1<<16), 0o600))
	full, index, _ := save(t, dir, "one", nil)
	var kept bytes.Buffer
	do(t, index.Write(&kept))
	index, err := ReadIndex(&kept)
	do(t, err)
	change(t, dir)
	changes, _, res := save(t, dir, "two", index)
	if res.Base != "one" || res.Bytes > 1000 {
		t.Errorf("the changes hold %d bytes of files, upon %q", res.Bytes, res.Base)
	}
	if _, err := Unpack(t.Context(), back, plenty, bytes.NewReader(full), bytes.NewReader(changes)); err != nil {
		t.Fatal(err)
	}
	if diff := cmp.Diff(look(t, dir), look(t, back)); diff != "" {
		t.Errorf("what came back (-was +is):\n%s", diff)
	}
	for name, list := range map[string][][]byte{"changes alone": {changes}, "both": {full, changes}} {
		var in []io.Reader
		for _, b := range list {
			in = append(in, bytes.NewReader(b))
		}
		if _, err := Check(t.Context(), in...); err != nil {
			t.Errorf("check %s: %v", name, err)
		}
	}
	if _, err := Unpack(t.Context(), t.TempDir(), plenty, bytes.NewReader(changes)); err == nil || errors.Is(err, ErrDamaged) || !strings.Contains(err.Error(), "since one") {
		t.Errorf("changes without the full backup: %v", err)
	}
	other, _, _ := save(t, dir, "three", nil)
	if _, err := Unpack(t.Context(), t.TempDir(), plenty, bytes.NewReader(other), bytes.NewReader(changes)); err == nil {
		t.Error("changes were unpacked upon another backup")
	}
}
