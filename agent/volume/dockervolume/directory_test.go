package dockervolume

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"testing"

	"github.com/google/go-cmp/cmp"
)

func check(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// A site has one volume, whose data is the file "orders".
type site struct {
	*directory
	t      *testing.T
	root   string
	orders string // all that either side has accepted
}

func newSite(t *testing.T, copied bool) *site {
	root := t.TempDir()
	s := &site{t: t, root: root, directory: &directory{
		own: root + "/skein/pvc-1/data", incoming: root + "/skein/.filling", docker: root + "/volumes/db/_data", aside: root + "/volumes/db/_data.kept",
	}}
	if copied {
		s.copier = func(ctx context.Context, from, to string) error {
			quiet := Progress{Copied: func(int64) {}, Notice: func(text string) { t.Error(text) }}
			return (&transfer{Service: &Service{copies: copies{}}, progress: quiet}).finishCopy(ctx, from, to)
		}
	}

	check(t, errors.Join(os.MkdirAll(filepath.Dir(s.own), 0o700), os.MkdirAll(s.docker, 0o755)))
	s.accept(s.docker, "first")
	return s
}

// accept adds an order in a directory, which must have all earlier ones.
func (s *site) accept(dir, order string) {
	s.t.Helper()
	if got := read(dir); got != s.orders {
		s.t.Fatalf("%s has %q, want %q", dir, got, s.orders)
	}
	s.orders += order + "\n"
	check(s.t, os.WriteFile(dir+"/orders", []byte(s.orders), 0o600))
}

func read(dir string) string {
	text, _ := os.ReadFile(dir + "/orders") // the caller compares it
	return string(text)
}

type powerCut struct{}

// cut runs a step, and ends it after a number of renames. It reports whether the step got that far.
func (s *site) cut(renames int, step func(context.Context) error) (wasCut bool) {
	s.t.Helper()
	s.renamed = func() {
		renames--
		if renames == 0 {
			panic(powerCut{})
		}
	}
	defer func() {
		s.renamed = nil
		if cause := recover(); cause != nil {
			wasCut = cause == powerCut{}
			if !wasCut {
				panic(cause)
			}
		}
	}()

	check(s.t, step(s.t.Context()))
	return false
}

// boot removes the scratch directory, as the agent does, and checks the place that "status" would name.
func (s *site) boot() {
	s.t.Helper()
	check(s.t, os.RemoveAll(s.incoming))
	if got := read(s.place()); got != s.orders {
		s.t.Fatalf("after a power cut, %q has %q, want %q", s.place(), got, s.orders)
	}
}

// files returns the directories that have a file.
func (s *site) files() (dirs []string) {
	check(s.t, filepath.WalkDir(s.root, func(path string, entry os.DirEntry, err error) error {
		if err == nil && !entry.IsDir() {
			dirs = append(dirs, filepath.Dir(path))
		}
		return err
	}))
	slices.Sort(dirs)
	return dirs
}

// Each step is cut off after each of its renames, and is then either repeated or reversed.
func TestPowerCutBetweenAnyTwoRenames(t *testing.T) {
	t.Parallel()
	const maxRenames = 4
	for _, copied := range []bool{false, true} {
		for renames := 1; renames <= maxRenames; renames++ {
			for _, reversed := range []bool{false, true} {
				t.Run(fmt.Sprintf("copied=%v/renames=%d/reversed=%v", copied, renames, reversed), func(t *testing.T) {
					t.Parallel()
					s := newSite(t, copied)
					run := func(step, opposite func(context.Context) error) {
						t.Helper()
						if s.cut(renames, step) {
							s.boot()
						}
						if reversed {
							check(t, opposite(t.Context()))
							s.boot()
							check(t, os.RemoveAll(s.aside)) // the next attempt has another name
						}
						check(t, step(t.Context()))
						check(t, step(t.Context()))
					}

					run(s.take, s.give)
					s.accept(s.own, "skein")
					run(s.give, s.take)
					s.accept(s.docker, "Docker")
					run(s.take, s.give)
					s.accept(s.own, "skein again")
				})
			}
		}
	}
}

func TestRenameKeepsTheDirectoryAndLeavesNothing(t *testing.T) {
	t.Parallel()
	s := newSite(t, false)
	before, err := os.Stat(s.docker)
	check(t, err)

	check(t, s.take(t.Context()))
	if diff := cmp.Diff([]string{s.own}, s.files()); diff != "" {
		t.Errorf("in skein: %s", diff)
	}

	check(t, s.give(t.Context()))
	check(t, s.clean())
	after, err := os.Stat(s.docker)
	check(t, err)
	if diff := cmp.Diff([]string{s.docker}, s.files()); diff != "" || !os.SameFile(before, after) {
		t.Errorf("in Docker, the same directory: %v; %s", os.SameFile(before, after), diff)
	}
}

func TestDockersOwnDataIsKeptAndReturns(t *testing.T) {
	t.Parallel()
	for _, copied := range []bool{false, true} {
		s := newSite(t, copied)
		check(t, s.take(t.Context()))
		check(t, os.WriteFile(s.docker+"/orders", []byte("other"), 0o600))

		check(t, s.give(t.Context()))
		if got := read(s.aside); got != "other" {
			t.Errorf("copied=%v: the kept data is %q", copied, got)
		}

		check(t, s.take(t.Context()))
		if got := read(s.docker); got != "other" || read(s.own) != s.orders {
			t.Errorf("copied=%v: after a resume, Docker has %q and skein %q", copied, got, read(s.own))
		}
	}
}

func TestVolumeThatDockerHasDeletedIsNotTakenEmpty(t *testing.T) {
	t.Parallel()
	for _, copied := range []bool{false, true} {
		s := newSite(t, copied)
		check(t, errors.Join(s.take(t.Context()), s.give(t.Context())))
		check(t, errors.Join(os.RemoveAll(filepath.Dir(s.docker)), os.MkdirAll(s.docker, 0o755)))

		if err := s.give(t.Context()); !errors.Is(err, errDeleted) || s.place() != "" {
			t.Errorf("copied=%v: give returns %v, and the place is %q", copied, err, s.place())
		}

		err := s.take(t.Context())
		switch {
		case copied && (err != nil || read(s.own) != s.orders):
			t.Errorf("take returns %v and %q, want the original of the copy", err, read(s.own))
		case !copied && (!errors.Is(err, errDeleted) || exists(s.own)):
			t.Errorf("take returns %v, want no directory that a Pod could mount", err)
		}
	}
}

func TestGiveRecreatesAVolumeThatDockerHasRemoved(t *testing.T) {
	t.Parallel()
	s := newSite(t, false)
	check(t, s.take(t.Context()))
	check(t, os.RemoveAll(filepath.Dir(s.docker)))

	check(t, s.give(t.Context()))
	s.accept(s.docker, "Docker")
}
