//go:build kernel

package volume

import (
	"bytes"
	"errors"
	"os"
	"os/exec"
	"path/filepath"
	"testing"

	"golang.org/x/sys/unix"
)

// storeOnSmallDisk returns a Store whose disk has 64 MiB.
func storeOnSmallDisk(t *testing.T) *Store {
	t.Helper()
	dir := t.TempDir()
	if err := unix.Mount("tmpfs", dir, "tmpfs", 0, "size=64m"); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = unix.Unmount(dir, unix.MNT_DETACH) })

	s := &Store{}
	s.cfg.KeepDir = dir
	return s
}

func TestFillImage(t *testing.T) {
	errDamaged := errors.New("damaged")
	for name, tt := range map[string]struct {
		ballast, written int // MiB
		fillErr, want    error
	}{
		"success":                 {written: 1},
		"damaged backup":          {written: 1, fillErr: errDamaged, want: errDamaged},
		"the disk fills up":       {written: 80, want: ErrNoSpace},
		"the disk is nearly full": {ballast: 59, want: ErrNoImage},
	} {
		t.Run(name, func(t *testing.T) {
			s := storeOnSmallDisk(t)
			if err := os.WriteFile(filepath.Join(s.cfg.KeepDir, "ballast"), make([]byte, tt.ballast<<20), 0o600); err != nil {
				t.Fatal(err)
			}

			content := bytes.Repeat([]byte{'x'}, tt.written<<20)
			called := false
			_, err := s.FillImage(t.Context(), "pvc-1", 256<<20, func(dir string, _ int64, _ func() error) error {
				called = true
				return errors.Join(os.WriteFile(filepath.Join(dir, "file"), content, 0o600), tt.fillErr)
			})
			if !errors.Is(err, tt.want) || called == errors.Is(err, ErrNoImage) {
				t.Fatalf("got %v, and called is %t; want %v", err, called, tt.want)
			}
			if err != nil {
				if left, _ := filepath.Glob(filepath.Join(s.cfg.KeepDir, "*pvc-1")); len(left) > 0 {
					t.Errorf("left behind: %v", left)
				}
				return
			}

			image := filepath.Join(StagedDir(s.cfg.KeepDir, "pvc-1"), stagedImage)
			if out, err := exec.CommandContext(t.Context(), "e2fsck", "-fn", image).CombinedOutput(); err != nil {
				t.Errorf("e2fsck: %v\n%s", err, out)
			}
			got, err := exec.CommandContext(t.Context(), "debugfs", "-R", "cat data/file", image).Output()
			if err != nil || !bytes.Equal(got, content) {
				t.Errorf("the image lacks the file's content: %d bytes, %v", len(got), err)
			}
		})
	}
}

func TestEmptyImageHasSparseJournal(t *testing.T) {
	const journalSize = 32 << 20
	allocated, err := storeOnSmallDisk(t).FillImage(t.Context(), "pvc-1", 10<<30, func(string, int64, func() error) error { return nil })
	if err != nil || allocated >= journalSize/2 {
		t.Errorf("the image occupies %d bytes, %v; want far less than its journal", allocated, err)
	}
}
