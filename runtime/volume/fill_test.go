//go:build kernel

package volume

import (
	"errors"
	"os"
	"path/filepath"
	"testing"
)

func TestFillIsAtomic(t *testing.T) {
	s, dir := open(t)
	broken := errors.New("interrupted")
	err := s.Fill("v1", func(dir string, room int64) error {
		if room <= 0 {
			t.Errorf("room = %d, want a positive number", room)
		}
		return errors.Join(os.WriteFile(filepath.Join(dir, "f"), nil, 0o600), broken)
	})
	if !errors.Is(err, broken) {
		t.Errorf("interrupted Fill = %v, want the callback's error", err)
	}
	if err := os.MkdirAll(filepath.Join(dir, "keep", fillingPrefix+"killed", dataDir), 0o700); err != nil {
		t.Fatal(err)
	}
	if err := s.DropUnfilled(); err != nil {
		t.Fatal(err)
	}
	if list := must(os.ReadDir(filepath.Join(dir, "keep")))(t); len(list) != 0 {
		t.Errorf("leftover entries: %v", list)
	}
	if err := s.Fill("v1", func(dir string, _ int64) error { return os.WriteFile(filepath.Join(dir, "f"), []byte("x"), 0o600) }); err != nil {
		t.Fatal(err)
	}
	target := must(s.Persistent(t.Context(), "p1", "c.0", 0, Persistent{ID: "v1", Generation: 1}, ""))(t)
	if body, err := os.ReadFile(filepath.Join(target, "f")); err != nil || string(body) != "x" {
		t.Errorf("Pod read %q, %v; want x", body, err)
	}
	if s.Fill("v1", func(string, int64) error { return nil }) == nil {
		t.Error("Fill succeeded on an existing volume")
	}
}
