//go:build kernel

package volume

import (
	"context"
	"errors"
	"os"
	"path/filepath"
	"testing"
	"time"
)

func TestUnmountedDiskIsDetected(t *testing.T) {
	s, dir := open(t)
	if _, err := s.Owned(); err != nil { // an empty directory may later be replaced by a disk
		t.Fatal(err)
	}
	keep, away := filepath.Join(dir, "keep"), filepath.Join(dir, "away")
	swap := func(from, to string) {
		t.Helper()
		if err := os.Rename(from, to); err != nil {
			t.Fatal(err)
		}
	}
	swap(keep, away)
	if err := os.Mkdir(keep, 0o700); err != nil {
		t.Fatal(err)
	}
	must(s.Persistent(t.Context(), "p1", "c.0", 0, Persistent{ID: "v1", New: true}, ""))(t)
	if owned := must(s.Owned())(t); owned["v1"] != 1 {
		t.Fatalf("Owned = %v, want v1", owned)
	}
	if err := s.Remove("p1"); err != nil {
		t.Fatal(err)
	}
	swap(keep, filepath.Join(dir, "unmounted"))
	s = must(Open(s.cfg))(t) // an agent that starts before the disk is mounted
	for name, try := range map[string]func() error{
		"Owned":   func() error { _, err := s.Owned(); return err },
		"Volumes": func() error { _, err := s.Volumes(); return err },
		"Disk":    func() error { _, _, err := s.Disk(); return err },
		"Persistent": func() error {
			_, err := s.Persistent(t.Context(), "p2", "c.0", 0, Persistent{ID: "v2", New: true}, "")
			return err
		},
		"Deleted": func() error { return s.Deleted(map[string]time.Time{"v1": {}}, time.Now()) },
		"Fill":    func() error { return s.Fill("v3", func(string, int64) error { return nil }) },
		"Kept":    func() error { _, err := Kept(keep); return err },
		"Copies":  func() error { _, err := s.ReplicaStore.Replicas(); return err },
		"Asides":  func() error { _, err := s.ReplicaStore.ListQuarantined(); return err },
		"Demote":  func() error { return s.ReplicaStore.Demote(context.Background(), "v1", time.Now()) },
	} {
		if err := try(); !errors.Is(err, ErrNoDisk) {
			t.Errorf("%s without the disk = %v, want ErrNoDisk", name, err)
		}
	}
	if list := must(os.ReadDir(keep))(t); len(list) != 0 {
		t.Errorf("wrote %v to the empty mount point", list)
	}
	if err := os.Remove(keep); err != nil {
		t.Fatal(err)
	}
	swap(filepath.Join(dir, "unmounted"), keep)
	if owned := must(s.Owned())(t); owned["v1"] != 1 {
		t.Errorf("Owned with the disk mounted = %v, want v1", owned)
	}
	// The user abandons the disk's data.
	if err := errors.Join(os.RemoveAll(keep), os.Mkdir(keep, 0o700), os.Remove(keep+markFile)); err != nil {
		t.Fatal(err)
	}
	if owned := must(s.Owned())(t); len(owned) != 0 {
		t.Errorf("Owned on a new disk = %v, want none", owned)
	}
}

func TestDamagedMarkerIsRepaired(t *testing.T) {
	s, _ := open(t)
	must(s.Persistent(t.Context(), "p1", "c.0", 0, Persistent{ID: "v1", New: true}, ""))(t)
	must(s.Owned())(t)
	inner, outer := markerPaths(s.cfg.KeepDir)
	want := string(must(os.ReadFile(inner[0]))(t))

	for _, path := range append(inner, outer...) {
		for how, damage := range map[string]func() error{
			"changed": func() error { return os.WriteFile(path, []byte("-"+want[1:]), 0o600) },
			"deleted": func() error { return os.Remove(path) },
		} {
			if err := damage(); err != nil {
				t.Fatal(err)
			}
			if owned, err := s.Owned(); err != nil || owned["v1"] != 1 {
				t.Errorf("with %s %s, Owned = %v, %v; want v1", path, how, owned, err)
			}
			if got := string(must(os.ReadFile(path))(t)); got != want {
				t.Errorf("%s was %s, and now holds %q, want %q", path, how, got, want)
			}
		}
	}
}
