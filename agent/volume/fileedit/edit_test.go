package fileedit

import (
	"context"
	"errors"
	"io/fs"
	"maps"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
	"golang.org/x/sys/unix"

	"github.com/skein-dev/skein/agent/volume/fileversions"
	"github.com/skein-dev/skein/internal/project/fileindex"
)

// files maps paths to contents.
type files map[string]string

var (
	oldFiles = files{"a": "old a", "lib/b": "old b", "same": "same"}
	newFiles = files{"a": "new a", "lib/b": "new b", "same": "same", "sql/2/up": "added"}
)

func check(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func (f files) index() map[string]string {
	index := map[string]string{}
	for name, content := range f {
		index[name], _ = fileindex.Sum(strings.NewReader(content))
	}
	return index
}

func (f files) writeTo(t *testing.T, dir string) {
	t.Helper()
	for name, content := range f {
		check(t, os.MkdirAll(filepath.Join(dir, filepath.Dir(name)), 0o755))
		check(t, os.WriteFile(filepath.Join(dir, name), []byte(content), 0o600))
	}
}

func readFiles(t *testing.T, dir string) files {
	t.Helper()
	found := files{}
	check(t, fs.WalkDir(os.DirFS(dir), ".", func(name string, entry fs.DirEntry, err error) error {
		if err != nil || !entry.Type().IsRegular() {
			return err
		}
		content, err := os.ReadFile(filepath.Join(dir, name))
		found[name] = string(content)
		return err
	}))
	return found
}

func wantFiles(t *testing.T, dir string, want files) {
	t.Helper()
	if diff := cmp.Diff(want, readFiles(t, dir)); diff != "" {
		t.Fatalf("files (-want +got):\n%s", diff)
	}
}

// newEdit returns the edit of a volume that has from, with mode 0600. to is uploaded with mode 0755.
func newEdit(t *testing.T, from, to files) *Edit {
	t.Helper()
	e := &Edit{Dir: t.TempDir(), Versions: fileversions.New(t.TempDir()), Namespace: "uid", Claim: "app", From: from.index(), To: to.index()}
	from.writeTo(t, e.Dir)
	for name, content := range to {
		v := fileversions.Version{ID: fileversions.ID(e.Claim, name, e.To[name]), Size: int64(len(content))}
		v.Mode = 0o755
		check(t, e.Versions.Put(e.Namespace, v, strings.NewReader(content)))
	}
	return e
}

func reverse(e *Edit) *Edit {
	back := *e
	back.From = e.To
	back.To = e.From
	back.Delete = true
	return &back
}

func saveAndWrite(ctx context.Context, e *Edit) error {
	if _, err := e.Save(ctx, time.Now()); err != nil {
		return err
	}
	_, err := e.Write(ctx)
	return err
}

func TestReverseEditRestoresContentsAndModes(t *testing.T) {
	e := newEdit(t, oldFiles, newFiles)
	wantMode := func(want fs.FileMode) {
		t.Helper()
		info, err := os.Stat(filepath.Join(e.Dir, "a"))
		check(t, err)
		if info.Mode() != want {
			t.Errorf("got mode %v, want %v", info.Mode(), want)
		}
	}

	check(t, saveAndWrite(t.Context(), e))
	wantFiles(t, e.Dir, newFiles)
	wantMode(0o755)

	check(t, saveAndWrite(t.Context(), reverse(e)))
	wantFiles(t, e.Dir, oldFiles)
	wantMode(0o600)
}

func TestReverseEditRemovesOnlyCreatedDirectories(t *testing.T) {
	e := newEdit(t, nil, files{"sql/2/up": "added"})
	if err := unix.Setxattr(e.Dir, "user.test", nil, 0); err != nil {
		t.Skipf("the file system has no extended attributes: %v", err)
	}
	check(t, os.Mkdir(filepath.Join(e.Dir, "sql"), 0o755))

	check(t, saveAndWrite(t.Context(), e))
	check(t, saveAndWrite(t.Context(), reverse(e)))
	if entries, err := os.ReadDir(filepath.Join(e.Dir, "sql")); err != nil || len(entries) > 0 {
		t.Errorf("got entries %v and error %v, want an empty directory", entries, err)
	}
}

func TestUnaffectedFilesAreKept(t *testing.T) {
	e := newEdit(t, files{"a": "1", "copied": "1", "deleted": "1", "log": "1"}, files{"a": "2", "copied": "2", "log": "1"})
	files{"copied": "2", "log": "from the service"}.writeTo(t, e.Dir)

	check(t, saveAndWrite(t.Context(), e))
	wantFiles(t, e.Dir, files{"a": "2", "copied": "2", "deleted": "1", "log": "from the service"})
}

func TestConflictWritesNothing(t *testing.T) {
	outside := t.TempDir()
	oldFiles.writeTo(t, outside)
	write := func(path string) error { return os.WriteFile(path, []byte("from the service"), 0o600) }
	linkTo := func(target string) func(string) error {
		return func(path string) error { return os.Symlink(target, path) }
	}

	tests := []struct {
		name, path string
		replace    func(path string) error
		conflict   string
	}{
		{"modified", "lib/b", write, "lib/b"},
		{"deleted", "lib/b", func(string) error { return nil }, "lib/b"},
		{"pipe", "lib/b", func(path string) error { return unix.Mkfifo(path, 0o600) }, "lib/b"},
		{"link to the same content", "lib/b", linkTo(outside + "/lib/b"), "lib/b"},
		{"parent is a link", "lib", linkTo(outside + "/lib"), "lib/b"},
		{"new parent is a link within the volume", "sql", linkTo("lib"), "sql/2/up"},
		{"new parent is a dangling link", "sql", linkTo(outside + "/none"), "sql/2/up"},
		{"new parent is a file", "sql", write, "sql/2/up"},
	}
	for _, test := range tests {
		t.Run(test.name, func(t *testing.T) {
			e := newEdit(t, oldFiles, newFiles)
			check(t, os.RemoveAll(filepath.Join(e.Dir, test.path)))
			check(t, test.replace(filepath.Join(e.Dir, test.path)))
			before := readFiles(t, e.Dir)

			_, err := e.Write(t.Context())
			if conflict, ok := errors.AsType[*ConflictError](err); !ok || conflict.Path != test.conflict {
				t.Errorf("got %v, want a conflict at %s", err, test.conflict)
			}
			wantFiles(t, e.Dir, before)
			wantFiles(t, outside, oldFiles)
		})
	}
}

func TestMissingVersionWritesNothing(t *testing.T) {
	e := newEdit(t, oldFiles, newFiles)
	e.To["z"] = "00000000"

	if err := saveAndWrite(t.Context(), e); !errors.Is(err, fs.ErrNotExist) {
		t.Errorf("got %v, want a missing version", err)
	}
	wantFiles(t, e.Dir, oldFiles)
}

func TestPathOutsideVolumeIsRejected(t *testing.T) {
	e := newEdit(t, nil, files{"../escaped": "x"})
	if _, err := e.Write(t.Context()); err == nil {
		t.Error("the write succeeded")
	}
}

// observedContext calls observe between the steps of an edit.
type observedContext struct {
	context.Context
	observe func()
}

func (c observedContext) Err() error {
	c.observe()
	return nil
}

func TestInterruptedWriteIsCompletedOrReversed(t *testing.T) {
	e := newEdit(t, oldFiles, newFiles)

	// These are the states in which a killed agent could leave the volume.
	states := []files{oldFiles}
	check(t, saveAndWrite(observedContext{t.Context(), func() {
		if now := readFiles(t, e.Dir); !maps.Equal(now, states[len(states)-1]) {
			states = append(states, now)
		}
	}}, e))
	if len(states) < 6 {
		t.Fatalf("got the states %v, want one before each file is staged and replaced", states)
	}

	for _, state := range states {
		e.Dir = t.TempDir()
		state.writeTo(t, e.Dir)
		check(t, saveAndWrite(t.Context(), e))
		wantFiles(t, e.Dir, newFiles)

		e.Dir = t.TempDir()
		state.writeTo(t, e.Dir)
		check(t, saveAndWrite(t.Context(), reverse(e)))
		wantFiles(t, e.Dir, oldFiles)
	}
}
