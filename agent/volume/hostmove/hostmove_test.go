package hostmove

import (
	"bytes"
	"errors"
	"os"
	"path/filepath"
	"slices"
	"testing"
	"time"

	"github.com/moby/sys/mountinfo"

	"github.com/skein-dev/skein/internal/project/inplace"
	"github.com/skein-dev/skein/runtime/volume/archive"
)

func check(t *testing.T, errs ...error) {
	t.Helper()
	if err := errors.Join(errs...); err != nil {
		t.Fatal(err)
	}
}

// newMove returns the move of a directory whose file "order" has the given text.
func newMove(t *testing.T, text string) Move {
	t.Helper()
	dir, err := filepath.EvalSymlinks(t.TempDir())
	m := Move{Path: dir + "/data", Aside: inplace.AsideName(dir+"/data", false, time.Now())}
	check(t, err, os.Mkdir(m.Path, 0o755), os.WriteFile(m.Path+"/order", []byte(text), 0o644))
	return m
}

func wantOrder(t *testing.T, dir, want string) {
	t.Helper()
	if got, err := os.ReadFile(dir + "/order"); string(got) != want {
		t.Errorf("%s has the order %q (%v), want %q", dir, got, err, want)
	}
}

func TestCancelWaitsForTheDisk(t *testing.T) {
	m := newMove(t, "first")
	check(t, m.setAside())
	disk := filepath.Dir(m.Path)
	unmounted := t.TempDir() + "/disk"
	check(t, os.Rename(disk, unmounted))

	if _, err := m.CancelExport(); err == nil {
		t.Error("the move was canceled, although the directory still has another name")
	}

	check(t, os.Rename(unmounted, disk))
	for range 2 {
		_, err := m.CancelExport()
		check(t, err)
		wantOrder(t, m.Path, "first")
	}
}

func TestPlaceContinuesAfterAPowerCut(t *testing.T) {
	var packed bytes.Buffer
	_, err := archive.Pack(t.Context(), &packed, newMove(t, "new").Path, archive.About{})
	check(t, err)

	for done := range 4 {
		m := newMove(t, "old")
		check(t, m.Stage(t.Context(), bytes.NewReader(packed.Bytes())))
		steps := []func() error{
			func() error { return os.Rename(m.Path, m.Aside) },
			func() error { return os.Rename(m.staged(), m.Path) },
			m.CancelStage,
		}
		for _, step := range steps[:done] {
			check(t, step())
		}

		displaced, err := m.Place()
		check(t, err)
		wantOrder(t, m.Path, "new")
		wantOrder(t, displaced, "old")
	}
}

func TestAliasesAreInTheMountsOfParents(t *testing.T) {
	mounts := []*mountinfo.Info{
		{Root: "/", Mountpoint: "/host"},
		{Root: "/srv/stacks", Mountpoint: "/stacks"},
		{Root: "/srv/stacks/shop/pg", Mountpoint: "/other"},
	}

	got := location{path: "/srv/stacks/shop/pgdata"}.aliases(mounts)
	if want := []string{"/host/srv/stacks/shop/pgdata", "/stacks/shop/pgdata"}; !slices.Equal(got, want) {
		t.Errorf("got %q, want %q", got, want)
	}
}
