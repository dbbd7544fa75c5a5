//go:build kernel

package volume

import (
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"golang.org/x/sys/unix"
)

func TestPersistentVolumeOutlivesPods(t *testing.T) {
	s, dir := open(t)
	if _, err := s.Persistent(t.Context(), "p1", "c.0", 0, Persistent{ID: "v1"}, ""); !errors.Is(err, ErrNoData) {
		t.Fatalf("mount of a missing volume = %v, want ErrNoData", err)
	}
	target := must(s.Persistent(t.Context(), "p1", "c.0", 0, Persistent{ID: "v1", New: true}, ""))(t)
	if list := must(os.ReadDir(target))(t); len(list) != 0 {
		t.Errorf("new volume contains %v, want it empty", list)
	}
	if err := os.WriteFile(filepath.Join(target, "f"), []byte("kept"), 0o600); err != nil {
		t.Fatal(err)
	}
	if err := s.Remove("p1"); err != nil {
		t.Fatal(err)
	}
	s = must(Open(s.cfg))(t)
	if kept := must(Kept(filepath.Join(dir, "keep")))(t); len(kept) != 1 || kept[0] != "v1" {
		t.Errorf("Kept = %v, want v1", kept)
	}
	target = must(s.Persistent(t.Context(), "p2", "c.0", 0, Persistent{ID: "v1", New: true}, ""))(t)
	if body, err := os.ReadFile(filepath.Join(target, "f")); err != nil || string(body) != "kept" {
		t.Errorf("second Pod read %q, %v; want the data that the first Pod wrote", body, err)
	}
	target = must(s.Persistent(t.Context(), "p2", "c.0", 1, Persistent{ID: "v1"}, "sub"))(t)
	if _, err := os.Stat(filepath.Join(dir, "keep/v1/data/sub")); err != nil || !strings.Contains(target, "p2") {
		t.Errorf("subPath was mounted at %s (stat error: %v); want a mount for p2 and a new directory in the volume", target, err)
	}

	path := filepath.Join(dir, "keep/v1", identityFile)
	if err := os.Remove(path); err != nil {
		t.Fatal(err)
	}
	s = must(Open(s.cfg))(t)
	if owned := must(s.Owned())(t); owned["v1"] != 1 {
		t.Errorf("Owned after the loss of %s = %v, want v1", identityFile, owned)
	}

	if err := errors.Join(os.Remove(path), os.Remove(path+".dup")); err != nil {
		t.Fatal(err)
	}
	if _, err := s.Persistent(t.Context(), "p2", "c.0", 2, Persistent{ID: "v1", New: true}, ""); err == nil || errors.Is(err, ErrNoData) {
		t.Errorf("mount of a damaged volume = %v, want an error other than ErrNoData", err)
	}
}

func TestFSGroupIsAppliedOnce(t *testing.T) {
	s, _ := open(t)
	v := Persistent{ID: "v1", New: true, Owner: Owner{Group: 4321}}
	target := must(s.Persistent(t.Context(), "p1", "c.0", 0, v, ""))(t)
	file := filepath.Join(target, "f")
	if err := os.WriteFile(file, nil, 0o600); err != nil {
		t.Fatal(err)
	}
	if err := os.Chown(file, -1, 0); err != nil {
		t.Fatal(err)
	}
	group := func() uint32 {
		t.Helper()
		var st unix.Stat_t
		if err := unix.Stat(file, &st); err != nil {
			t.Fatal(err)
		}
		return st.Gid
	}
	must(s.Persistent(t.Context(), "p2", "c.0", 0, v, ""))(t)
	if got := group(); got != 0 {
		t.Errorf("fsGroup was applied again for the same group: gid %d", got)
	}
	v.Owner.Group = 4322
	must(s.Persistent(t.Context(), "p2", "c.0", 0, v, ""))(t)
	if got := group(); got != 4322 {
		t.Errorf("gid after changing the fsGroup = %d, want 4322", got)
	}
}

func TestDeletedVolumeIsRestoredFromTrash(t *testing.T) {
	s, dir := open(t)
	v := Persistent{ID: "v1", New: true}
	target := must(s.Persistent(t.Context(), "p1", "c.0", 0, v, ""))(t)
	if err := errors.Join(os.WriteFile(filepath.Join(target, "f"), nil, 0o600), s.Remove("p1")); err != nil {
		t.Fatal(err)
	}
	if kept := must(Kept(filepath.Join(dir, "keep")))(t); len(kept) != 1 || kept[0] != "v1" {
		t.Errorf("Kept = %v, want v1", kept)
	}
	now := time.Now()
	until := map[string]time.Time{"v1": now.Add(time.Hour), "never-made": now.Add(time.Hour)}
	for range 2 {
		if err := s.Deleted(until, now); err != nil {
			t.Fatal(err)
		}
	}
	if _, err := os.Stat(filepath.Join(dir, "keep/v1")); !errors.Is(err, fs.ErrNotExist) {
		t.Errorf("volume was not moved to the trash: %v", err)
	}
	target = must(s.Persistent(t.Context(), "p2", "c.0", 0, Persistent{ID: "v1"}, ""))(t)
	if _, err := os.Stat(filepath.Join(target, "f")); err != nil {
		t.Errorf("data was not restored: %v", err)
	}
	if err := errors.Join(s.Remove("p2"), s.Deleted(until, now.Add(2*time.Hour))); err != nil {
		t.Fatal(err)
	}
	if list := must(os.ReadDir(filepath.Join(dir, "keep")))(t); len(list) != 0 {
		t.Errorf("entries remain after the retention time: %v", list)
	}
}
