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

func TestADiskThatIsNotMountedIsNoEmptyOne(t *testing.T) {
	s, dir := open(t)
	if _, err := s.Owned(); err != nil { // an empty folder may become a disk of its own later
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
	if own := must(s.Owned())(t); own["v1"] != 1 {
		t.Fatalf("own volumes are %v", own)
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
		"Copies":  func() error { _, err := s.Copies.Copies(); return err },
		"Asides":  func() error { _, err := s.Copies.Asides(); return err },
		"Demote":  func() error { return s.Copies.Demote(context.Background(), "v1", time.Now()) },
	} {
		if err := try(); !errors.Is(err, ErrNoDisk) {
			t.Errorf("%s without the disk: %v", name, err)
		}
	}
	if list := must(os.ReadDir(keep))(t); len(list) != 0 {
		t.Errorf("the folder below the disk has got %v", list)
	}
	if err := os.Remove(keep); err != nil {
		t.Fatal(err)
	}
	swap(filepath.Join(dir, "unmounted"), keep)
	if own := must(s.Owned())(t); own["v1"] != 1 {
		t.Errorf("with the disk own volumes are %v", own)
	}
	// Its data is given up.
	if err := errors.Join(os.RemoveAll(keep), os.Mkdir(keep, 0o700), os.Remove(keep+markFile)); err != nil {
		t.Fatal(err)
	}
	if own := must(s.Owned())(t); len(own) != 0 {
		t.Errorf("another disk has %v", own)
	}
}
