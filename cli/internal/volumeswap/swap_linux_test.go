package volumeswap

import (
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"testing"

	"github.com/google/go-cmp/cmp"
)

func check(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func writeTree(t *testing.T, dir string, files map[string]string) {
	t.Helper()
	for name, text := range files {
		check(t, os.MkdirAll(filepath.Dir(filepath.Join(dir, name)), 0o755))
		check(t, os.WriteFile(filepath.Join(dir, name), []byte(text), 0o644))
	}
}

func expectTree(t *testing.T, dir string, want map[string]string) {
	t.Helper()
	got := map[string]string{}
	check(t, filepath.WalkDir(dir, func(path string, entry fs.DirEntry, err error) error {
		if err == nil && entry.Type().IsRegular() {
			var text []byte
			text, err = os.ReadFile(path)
			got[strings.TrimPrefix(path, dir+"/")] = string(text)
		}
		return err
	}))
	if diff := cmp.Diff(want, got); diff != "" {
		t.Errorf("files (-want +got):\n%s", diff)
	}
}

var (
	before = map[string]string{"app/compose.yaml": "edited", "app/old": "old", "app/db/rows": "1", "key": "old key"}
	claims = map[string]map[string]string{
		"app": {"compose.yaml": "applied", "new": "new", "db/hidden": "x"}, "db": {"rows": "2"}, "key": {"key": "new key"}, "fresh": {"a": "a"},
	}
	after = map[string]string{
		"app/compose.yaml": "edited", "app/new": "new", "app/db/rows": "2", "key": "new key", "sub/fresh/a": "a",
		"app.replaced-1/app/compose.yaml": "edited", "app.replaced-1/app/old": "old", "app.replaced-1/app/db/rows": "1", "key.replaced-1/key": "old key",
		"app.replaced-1/.gitignore": "*\n", "key.replaced-1/.gitignore": "*\n",
	}
)

// newSwap replaces the project's directory, a directory in it, a file, and a path that does not exist.
func newSwap(t *testing.T) (s *Swap, dir string, fill FillFunc) {
	dir = t.TempDir()
	writeTree(t, dir, before)
	s = &Swap{ID: "1", Preserve: []string{dir + "/app/compose.yaml", dir + "/app/.env"}, Targets: []Target{
		{Claim: "db", Path: dir + "/app/db"}, {Claim: "app", Path: dir + "/app"}, {Claim: "key", Path: dir + "/key", File: true}, {Claim: "fresh", Path: dir + "/sub/fresh"},
	}}
	return s, dir, func(claim, to string) error {
		writeTree(t, to, claims[claim])
		return nil
	}
}

// cuts are the states in which a power cut can leave the first unit of a staged swap.
var cuts = map[string]func(u *unit) error{
	"staged":       func(*unit) error { return nil },
	"set aside":    func(u *unit) error { return u.setAside() },
	"swapped":      func(u *unit) error { return u.commit() },
	"half written": func(u *unit) error { return os.Remove(u.in(markerName)) },
}

func TestSwapContinuesAfterAPowerCut(t *testing.T) {
	t.Parallel()
	for name, cut := range cuts {
		t.Run(name, func(t *testing.T) {
			s, dir, fill := newSwap(t)
			check(t, s.Stage(fill))
			check(t, cut(s.units()[0]))

			for range 2 {
				check(t, s.Stage(fill))
				kept, err := s.Commit()
				check(t, err)
				if diff := cmp.Diff([]Kept{{dir + "/app", dir + "/app.replaced-1/app"}, {dir + "/key", dir + "/key.replaced-1/key"}}, kept); diff != "" {
					t.Errorf("kept (-want +got):\n%s", diff)
				}
			}
			check(t, s.Finish())
			check(t, s.Finish())
			expectTree(t, dir, after)
		})
	}
}

func TestUndoFromAnyState(t *testing.T) {
	t.Parallel()
	for name, cut := range cuts {
		t.Run(name, func(t *testing.T) {
			s, dir, fill := newSwap(t)
			check(t, s.Stage(fill))
			check(t, s.units()[2].commit())
			check(t, cut(s.units()[0]))

			check(t, s.Undo())
			check(t, s.Undo())
			expectTree(t, dir, before)
		})
	}
}

func TestUndoOfASwapWithoutAHolder(t *testing.T) {
	t.Parallel()
	s, dir, fill := newSwap(t)
	check(t, s.Stage(fill))
	check(t, os.Rename(dir+"/app", dir+"/app.before-skein-1")) // as release 0.7.0 did

	check(t, s.Undo())
	expectTree(t, dir, before)
}

func TestFullDiskChangesNoPath(t *testing.T) {
	t.Parallel()
	s, dir, fill := newSwap(t)
	err := s.Stage(func(claim, to string) error {
		err := fill(claim, to)
		if claim == "fresh" {
			return syscall.ENOSPC
		}
		return err
	})
	if !errors.Is(err, syscall.ENOSPC) {
		t.Fatalf("Stage() = %v", err)
	}
	if _, err := s.Commit(); err == nil {
		t.Error("Commit() accepts a swap that is not staged")
	}

	check(t, s.Undo())
	expectTree(t, dir, before)
}

func TestLinkInAVolumeDoesNotRedirectANestedOne(t *testing.T) {
	t.Parallel()
	dir, outside := t.TempDir(), t.TempDir()
	writeTree(t, outside, map[string]string{"db/precious": "x"})
	s := &Swap{ID: "1", Targets: []Target{{Claim: "app", Path: dir + "/app"}, {Claim: "db", Path: dir + "/app/var/db"}}}

	if err := s.Stage(func(_, to string) error { return os.Symlink(outside, to+"/var") }); err == nil {
		t.Error("Stage() follows the link")
	}
	expectTree(t, outside, map[string]string{"db/precious": "x"})
}
