//go:build unix

package tarcopy

import (
	"errors"
	"os"
	"testing"
	"time"
)

func TestSetModTimeBeyond2262(t *testing.T) {
	t.Parallel()
	root, err := os.OpenRoot(t.TempDir())
	if err != nil {
		t.Fatal(err)
	}
	defer root.Close()
	want := time.Date(2381, 1, 1, 0, 0, 0, 0, time.UTC)
	if err := errors.Join(root.WriteFile("f", nil, 0o600), SetModTime(root, "f", want)); err != nil {
		t.Fatal(err)
	}
	info, err := root.Stat("f")
	if err != nil {
		t.Fatal(err)
	}
	// Some file systems clamp to 2038. An overflow gives a time before 1970.
	if got := info.ModTime(); !got.Equal(want) && got.UTC().Year() != 2038 {
		t.Errorf("mtime = %v, want %v", got, want)
	}
}
