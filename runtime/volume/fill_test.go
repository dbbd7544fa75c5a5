//go:build kernel

package volume

import (
	"errors"
	"os"
	"path/filepath"
	"testing"
)

func TestAVolumeIsFilledWholeOrNotAtAll(t *testing.T) {
	s, dir := open(t)
	broken := errors.New("it broke off")
	err := s.Fill("v1", func(dir string, room int64) error {
		if room <= 0 {
			t.Errorf("the disk has room for %d bytes", room)
		}
		return errors.Join(os.WriteFile(filepath.Join(dir, "f"), nil, 0o600), broken)
	})
	if !errors.Is(err, broken) {
		t.Errorf("what was filled half: %v", err)
	}
	if err := os.MkdirAll(filepath.Join(dir, "keep", filling+"killed", dataDir), 0o700); err != nil {
		t.Fatal(err)
	}
	if err := s.DropUnfilled(); err != nil {
		t.Fatal(err)
	}
	if list := must(os.ReadDir(filepath.Join(dir, "keep")))(t); len(list) != 0 {
		t.Errorf("there is %v left", list)
	}
	if err := s.Fill("v1", func(dir string, _ int64) error { return os.WriteFile(filepath.Join(dir, "f"), []byte("x"), 0o600) }); err != nil {
		t.Fatal(err)
	}
	at := must(s.Persistent(t.Context(), "p1", "c.0", 0, Persistent{ID: "v1", Generation: 1}, ""))(t)
	if body, err := os.ReadFile(filepath.Join(at, "f")); err != nil || string(body) != "x" {
		t.Errorf("a Pod reads %q, %v", body, err)
	}
	if s.Fill("v1", func(string, int64) error { return nil }) == nil {
		t.Error("a volume that is there was filled again")
	}
}
