package replication

import (
	"bytes"
	"context"
	"fmt"
	"io/fs"
	"math/rand/v2"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
	"golang.org/x/sys/unix"
)

// A memoryCopy is a Destination that keeps the files' contents.
type memoryCopy struct {
	files   map[string][]byte
	current string
}

func (m *memoryCopy) Begin(f File, fresh bool) error {
	data := make([]byte, f.Size)
	if !fresh {
		copy(data, m.files[f.Path])
	}
	m.current = f.Path
	m.files[f.Path] = data
	return nil
}

func (m *memoryCopy) Block(index int, data []byte) error {
	copy(m.files[m.current][index*minBlock:], data)
	return nil
}

// A trackedTree is a directory with enough files for a Capture to track its changes.
type trackedTree struct {
	*testing.T
	dir      string
	examined []string // the paths that the last scan has visited
}

func newTrackedTree(t *testing.T) *trackedTree {
	probe := newTracker()
	if probe == nil {
		t.Skip("needs fanotify")
	}
	probe.Close()

	tree := &trackedTree{T: t, dir: t.TempDir()}
	for i := range minTracked {
		tree.write(fmt.Sprintf("still/%d/%d", i%20, i), "")
	}
	for i := range 12 {
		tree.write(fmt.Sprintf("d%d/d%d/f%d", i%2, i%3, i%4), "original")
	}
	return tree
}

func (tree *trackedTree) check(err error) {
	tree.Helper()
	if err != nil {
		tree.Fatal(err)
	}
}

func (tree *trackedTree) path(name string) string { return filepath.Join(tree.dir, name) }

func (tree *trackedTree) write(name, text string) {
	tree.Helper()
	tree.check(os.MkdirAll(filepath.Dir(tree.path(name)), 0o755))
	tree.check(os.WriteFile(tree.path(name), []byte(text), 0o644))
}

// capture calls change just before the freeze, and compares the result with the tree.
func (tree *trackedTree) capture(change func()) {
	tree.Helper()
	dir, err := os.Open(tree.dir)
	tree.check(err)
	defer dir.Close()
	time.Sleep(2 * clockTick) // otherwise no stamp is trusted, and every file is read

	got := &memoryCopy{files: map[string][]byte{}}
	source := &Tree{Dir: dir, Omit: func(path string) bool {
		tree.examined = append(tree.examined, path)
		return false
	}}
	c := (&Store{dir: tree.TempDir()}).NewCapture()
	defer c.Close()
	tree.check(c.Add(tree.Context(), Source{Tree: source, To: got}))

	freeze := func(ctx context.Context, work func(context.Context) error) error {
		change()
		tree.examined = nil
		return work(ctx)
	}
	_, err = c.FinishAt(tree.Context(), Instant{Freeze: freeze, MaxFreeze: time.Minute, Always: true})
	tree.check(err)

	var captured []string
	for f := range c.Files(0) {
		var content []byte
		if f.Mode&unix.S_IFMT == unix.S_IFREG {
			content = got.files[f.Path]
		}
		if f.Link != "" {
			content = got.files[f.Link]
		}
		captured = append(captured, fmt.Sprintf("%s %o %d %q %t", f.Path, f.Mode, f.ModTime.UnixNano(), content, f.Link != ""))
	}
	if diff := cmp.Diff(tree.describe(), captured); diff != "" {
		tree.Errorf("captured files (-tree +capture):\n%s", diff)
	}
}

func (tree *trackedTree) describe() (lines []string) {
	seen := map[uint64]bool{}
	tree.check(filepath.WalkDir(tree.dir, func(name string, entry fs.DirEntry, err error) error {
		tree.check(err)
		var st unix.Stat_t
		tree.check(unix.Lstat(name, &st))
		var content []byte
		if entry.Type().IsRegular() {
			content, err = os.ReadFile(name)
		}

		path := strings.TrimPrefix(strings.TrimPrefix(name, tree.dir), "/")
		lines = append(lines, fmt.Sprintf("%s %o %d %q %t", path, st.Mode, st.Mtim.Nano(), content, seen[st.Ino]))
		seen[st.Ino] = true
		return err
	}))
	return lines
}

func TestFrozenPassFindsAllChanges(t *testing.T) {
	tree := newTrackedTree(t)
	random := rand.New(rand.NewPCG(1, 2))
	dir := func() string {
		name := fmt.Sprintf("d%d", random.IntN(3))
		if random.IntN(3) > 0 {
			name += fmt.Sprintf("/d%d", random.IntN(3))
		}
		return tree.path(name)
	}
	file := func() string { return fmt.Sprintf("%s/f%d", dir(), random.IntN(4)) }
	write := func(name string) error { return os.WriteFile(name, fmt.Appendf(nil, "%08d", random.IntN(1e8)), 0o644) }

	operations := []func() error{
		func() error { return write(file()) },
		func() error { return write(file()) },
		func() error { return os.MkdirAll(dir(), 0o755) },
		func() error { return os.Remove(file()) },
		func() error { return os.Rename(file(), file()) },
		func() error { return os.Link(file(), file()) },
		func() error { return os.Chmod(file(), 0o600) },
		func() error { return os.Chmod(dir(), 0o700|fs.FileMode(random.IntN(8))) },
		func() error { return unix.Rename(dir(), dir()) },
		func() error { return unix.Renameat2(unix.AT_FDCWD, dir(), unix.AT_FDCWD, dir(), unix.RENAME_EXCHANGE) },
	}
	for range 8 {
		tree.capture(func() {
			for done := 0; done < 12; {
				if operations[random.IntN(len(operations))]() == nil { // many name a file that does not exist
					done++
				}
			}
		})
	}
}

func TestFrozenPassSkipsUnchangedFiles(t *testing.T) {
	tree := newTrackedTree(t)
	tree.capture(func() { tree.write("d0/d0/f0", "changed!") })

	isStill := func(path string) bool { return strings.Count(path, "/") == 2 && strings.HasPrefix(path, "still/") }
	if !slices.Contains(tree.examined, "d0/d0/f0") || slices.ContainsFunc(tree.examined, isStill) {
		t.Errorf("the frozen pass examined %d paths, want the changed file and none of the others", len(tree.examined))
	}
}

func TestFrozenPassFindsWritesThroughAMapping(t *testing.T) {
	tree := newTrackedTree(t)
	f, err := os.OpenFile(tree.path("d0/d0/f0"), os.O_RDWR, 0)
	tree.check(err)
	mapped, err := unix.Mmap(int(f.Fd()), 0, len("original"), unix.PROT_READ|unix.PROT_WRITE, unix.MAP_SHARED)
	tree.check(err)
	defer unix.Munmap(mapped)
	tree.check(f.Close())

	var disk unix.Statfs_t
	tree.check(unix.Statfs(tree.dir, &disk))
	if disk.Type == unix.TMPFS_MAGIC {
		t.Skip("tmpfs does not update the times of a mapped file")
	}
	tree.capture(func() { copy(mapped, bytes.ToUpper(mapped)) })
}

func TestFrozenPassWalksAfterAnOverflow(t *testing.T) {
	tree := newTrackedTree(t)
	tree.capture(func() {
		for i := range 20_000 {
			tree.check(os.Symlink("target", tree.path(fmt.Sprint("d1/link", i))))
		}
		tree.write("d0/d0/f0", "changed!")
	})
}
