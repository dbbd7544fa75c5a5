package replication

import (
	"crypto/sha256"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"math/rand/v2"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"testing"

	"golang.org/x/sys/unix"
)

// treeState describes everything observable about a tree, by path.
type treeState map[string]string

func describeTree(t testing.TB, dir string) treeState {
	t.Helper()
	names := map[uint64][]string{}
	out := treeState{}
	err := filepath.WalkDir(dir, func(at string, d fs.DirEntry, err error) error {
		if err != nil {
			return err
		}
		p, _ := filepath.Rel(dir, at)
		info, err := d.Info()
		if err != nil {
			return err
		}
		st := info.Sys().(*syscall.Stat_t)
		if st.Mode&unix.S_IFMT == unix.S_IFSOCK {
			return nil
		}
		text := fmt.Sprintf("%o %d:%d %d", st.Mode, st.Uid, st.Gid, info.ModTime().UnixNano())
		switch st.Mode & unix.S_IFMT {
		case unix.S_IFREG:
			body, err := os.ReadFile(at)
			if err != nil {
				return err
			}
			text += fmt.Sprintf(" %d %x", len(body), sha256.Sum256(body))
			names[st.Ino] = append(names[st.Ino], p)
		case unix.S_IFLNK:
			target, err := os.Readlink(at)
			if err != nil {
				return err
			}
			text += " -> " + target
		case unix.S_IFCHR:
			text += fmt.Sprint(" ", st.Rdev)
		}
		attributes, err := readAttributes(at)
		if err != nil {
			return err
		}
		out[p] = text + fmt.Sprintf(" %q", attributes)
		return nil
	})
	if err != nil {
		t.Fatal(err)
	}
	for _, same := range names {
		for _, p := range same {
			out[p] += fmt.Sprint(" ", same)
		}
	}
	return out
}

func (p treeState) diff(q treeState) string {
	var out []string
	for _, at := range slices.Sorted(maps.Keys(p)) {
		if q[at] != p[at] {
			out = append(out, fmt.Sprintf("%q:\n  got  %s\n  want %s", at, q[at], p[at]))
		}
	}
	for _, at := range slices.Sorted(maps.Keys(q)) {
		if _, ok := p[at]; !ok {
			out = append(out, fmt.Sprintf("%q: got %s, want none", at, q[at]))
		}
	}
	return strings.Join(out, "\n")
}

// mutator changes a tree randomly.
type mutator struct {
	t    testing.TB
	dir  string
	rand *rand.Rand
}

func (g *mutator) bytes(n int) []byte {
	b := make([]byte, n)
	for i := 0; i < n; i += 64 {
		b[i] = byte(g.rand.Uint32())
	}
	return b
}

func (g *mutator) pick(match func(fs.FileMode) bool) string {
	var found []string
	_ = filepath.WalkDir(g.dir, func(at string, d fs.DirEntry, err error) error {
		if err == nil && match(d.Type()) {
			found = append(found, at)
		}
		return nil
	})
	if len(found) == 0 {
		return ""
	}
	return found[g.rand.IntN(len(found))]
}

func isDir(m fs.FileMode) bool     { return m.IsDir() }
func isRegular(m fs.FileMode) bool { return m.IsRegular() }
func anyType(fs.FileMode) bool     { return true }

func (g *mutator) randomPath() string {
	names := []string{"a", "b", "c-d", "c", "e\xff\n", "ü", "f.log", "g"}
	return filepath.Join(g.pick(isDir), names[g.rand.IntN(len(names))])
}

var lengths = []int{0, 1, 100, minBlock - 1, minBlock, minBlock + 1, 3 * minBlock, 5*minBlock + 7, 80 << 10}

// change makes one random change. It ignores changes that fail.
func (g *mutator) change() {
	r := g.rand
	inPlace := func(do func(f *os.File, size int64) error) error {
		at := g.pick(isRegular)
		if at == "" {
			return nil
		}
		f, err := os.OpenFile(at, os.O_RDWR, 0)
		if err != nil {
			return err
		}
		defer f.Close()
		info, err := f.Stat()
		if err != nil {
			return err
		}
		return do(f, info.Size())
	}
	var err error
	switch r.IntN(20) {
	case 0, 1, 2, 3:
		at := g.randomPath()
		if info, statErr := os.Lstat(at); statErr == nil && !info.Mode().IsRegular() {
			_ = os.RemoveAll(at) // never write to a FIFO or through a symlink
		}
		err = os.WriteFile(at, g.bytes(lengths[r.IntN(len(lengths))]), 0o640)
	case 4, 5, 6:
		err = inPlace(func(f *os.File, size int64) error {
			_, err := f.WriteAt(g.bytes(1+r.IntN(20000)), r.Int64N(size+1))
			return err
		})
	case 7:
		err = inPlace(func(f *os.File, size int64) error { return f.Truncate(r.Int64N(2*size + 2)) })
	case 8:
		err = inPlace(func(f *os.File, size int64) error {
			return unix.Fallocate(int(f.Fd()), unix.FALLOC_FL_PUNCH_HOLE|unix.FALLOC_FL_KEEP_SIZE, r.Int64N(size+1), 1+r.Int64N(40000))
		})
	case 9:
		if at := g.pick(anyType); at != g.dir {
			err = os.RemoveAll(at)
		}
	case 10, 11:
		if at, to := g.pick(anyType), g.randomPath(); at != g.dir && !strings.HasPrefix(to, at) {
			_ = os.RemoveAll(to)
			err = os.Rename(at, to)
		}
	case 12:
		if at := g.pick(isRegular); at != "" {
			err = os.Link(at, g.randomPath())
		}
	case 13:
		err = os.Symlink([]string{"/nowhere/at/all", "a", "../b", strings.Repeat("long/", 100)}[r.IntN(4)], g.randomPath())
	case 14:
		err = unix.Mkfifo(g.randomPath(), 0o600)
		if r.IntN(2) == 0 {
			err = unix.Mknod(g.randomPath(), unix.S_IFCHR|0o600, int(unix.Mkdev(1, 3)))
		}
	case 15, 16:
		err = os.Mkdir(g.randomPath(), 0o750)
	case 17:
		err = os.Chmod(g.pick(isDir), fs.FileMode(0o700+r.IntN(0o100))|fs.ModeSetgid)
	case 18:
		if at := g.pick(anyType); at != "" {
			err = os.Lchown(at, r.IntN(3)*1000, r.IntN(3)*1000)
		}
	case 19:
		if at := g.pick(isRegular); at != "" {
			capability := "\x01\x00\x00\x02\x00\x04\x00\x00\x00\x00\x00\x00\x00\x00\x00\x00\x00\x00\x00\x00"
			err = errors.Join(unix.Setxattr(at, "user.note", g.bytes(1+r.IntN(300)), 0), unix.Setxattr(at, "security.capability", []byte(capability), 0))
		}
	}
	_ = err // failed changes do not matter
}

// memoryDir returns a temporary directory on tmpfs, where syncs are cheap, if one is available.
func memoryDir(t testing.TB) string {
	t.Helper()
	dir, err := os.MkdirTemp("/dev/shm", "skein-test-")
	if err != nil {
		return t.TempDir()
	}
	t.Cleanup(func() { _ = os.RemoveAll(dir) })
	if unix.Setxattr(dir, "user.test", nil, 0) != nil { // tmpfs has no user xattrs before Linux 6.6
		return t.TempDir()
	}
	return dir
}

// TestTemporaryTypeChangeIsReplicated replaces a path with another kind of file between two passes,
// and restores it before the last one.
func TestTemporaryTypeChangeIsReplicated(t *testing.T) {
	for name, other := range map[string]func(at string) error{
		"folder": func(at string) error { return os.WriteFile(at, []byte("temporary"), 0o600) },
		"link": func(at string) error {
			return errors.Join(os.Mkdir(at, 0o700), os.WriteFile(at+"/f", []byte("x"), 0o600))
		},
		"second": func(at string) error { return os.WriteFile(at, []byte("not a hard link"), 0o600) },
	} {
		t.Run(name, func(t *testing.T) {
			a := volumeWith(t, "v1", 1, map[string]string{"first": "one", "folder/f": "two"})
			at := func(name string) string { return a.volumePath("v1", dataDir, name) }
			if err := errors.Join(
				os.Link(at("first"), at("second")), os.Symlink("first", at("link")), os.Symlink("f", at("folder/link")),
				os.Mkdir(at("folder/below"), 0o751), os.Link(at("first"), at("folder/third")),
			); err != nil {
				t.Fatal(err)
			}
			b := Open(memoryDir(t))
			copyOnce(t, b, a)

			base, err := (&scan{}).run(t.Context(), b.replicaPath("v1", dataDir))
			if err != nil {
				t.Fatal(err)
			}
			to, err := openTree(b.replicaPath("v1", dataDir), b.step)
			if err != nil {
				t.Fatal(err)
			}
			defer to.close()
			remote := base
			builder := newBuild(base, to)
			backup := a.volumePath("v1", "aside")
			for _, change := range []func() error{
				func() error { return errors.Join(os.Rename(at(name), backup), other(at(name))) },
				func() error { return errors.Join(os.RemoveAll(at(name)), os.Rename(backup, at(name))) },
			} {
				if err := change(); err != nil {
					t.Fatal(err)
				}
				out := &recordWriter{emit: func(p []byte) error { return replay(p, builder) }}
				if remote, err = (&scan{remote: remote, dst: out}).run(t.Context(), at("")); err != nil {
					t.Fatal(err)
				}
				if err := out.flush(); err != nil {
					t.Fatal(err)
				}
			}
			if err := changesTo(remote, base, builder.changes); err != nil {
				t.Fatal(err)
			}
			target := builder.index()
			if target.digest() != remote.digest() {
				t.Error("the built index does not match the volume")
			}
			if err := builder.applyIndex(target, builder.touched(target)); err != nil {
				t.Fatal(err)
			}
			if diff := describeTree(t, at("")).diff(describeTree(t, b.replicaPath("v1", dataDir))); diff != "" {
				t.Error(diff)
			}
		})
	}
}

func TestScanDetectsVanishedFile(t *testing.T) {
	a := volumeWith(t, "v1", 1, map[string]string{"a": "one", "b": "two"})
	first, err := (&scan{}).run(t.Context(), a.volumePath("v1", dataDir))
	if err != nil {
		t.Fatal(err)
	}
	for _, e := range first.entries {
		e.trusted = true
	}
	rescan := &scan{last: first}
	if x, err := rescan.run(t.Context(), a.volumePath("v1", dataDir)); err != nil || rescan.dirty || x != first {
		t.Errorf("unchanged volume: dirty = %v, %v; want false", rescan.dirty, err)
	}
	// Simulate a file that was moved after its directory was statted, with no other changes.
	rescan = &scan{last: newIndex(append(first.entries, &entry{path: "c", trusted: true}))}
	if x, err := rescan.run(t.Context(), a.volumePath("v1", dataDir)); err != nil || !rescan.dirty || x.digest() != first.digest() {
		t.Errorf("missing file: dirty = %v, %v; want true", rescan.dirty, err)
	}
}
