//go:build kernel

package mirror_test

import (
	"errors"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/skein-dev/skein/internal/storage/headroom"
	"github.com/skein-dev/skein/runtime/volume/mirror"
	"github.com/skein-dev/skein/runtime/volume/mirror/undo"
)

func TestUndoFileStopsAtEndOfMargin(t *testing.T) {
	t.Parallel()
	const size = 20 * mib
	dir := t.TempDir()
	must(t, unix.Mount("tmpfs", dir, "tmpfs", 0, "size=20m"))
	defer unix.Unmount(dir, unix.MNT_DETACH)

	d := mirror.Dir(dir)
	f, err := d.Open(undo.FilePrefix + "1")
	must(t, err)
	defer f.Close()

	block := fill(1, undo.BlockSize)
	var written int64
	for {
		if _, err = f.WriteAt(block, written); err != nil {
			break
		}
		written += undo.BlockSize
	}
	limit := size - headroom.ForWrites(size) + headroom.Margin(size)
	if !errors.Is(err, unix.ENOSPC) || written > limit || written < limit-2*undo.BlockSize {
		t.Errorf("the file grew to %d bytes and then returned %v, want %d and ENOSPC", written, err, limit)
	}
	if free, err := d.Free(); err != nil || free >= undo.BlockSize {
		t.Errorf("Free = %d, %v; want less than a block", free, err)
	}

	small, err := d.Open(undo.FilePrefix + "2")
	must(t, err)
	defer small.Close()
	_, firstErr := small.WriteAt(block, 0)
	_, secondErr := small.WriteAt(block, undo.BlockSize)
	if firstErr != nil || !errors.Is(secondErr, unix.ENOSPC) {
		t.Errorf("two blocks in a new file returned %v and %v, want only the first to fit", firstErr, secondErr)
	}

	// The file's header and other files can still be written.
	_, err = f.WriteAt(block, 0)
	must(t, err, d.WriteFile("small", fill(2, mib)))
}
