package process

import (
	"bytes"
	"errors"
	"fmt"
	"slices"
	"syscall"
	"testing"

	"github.com/skein-dev/skein/internal/storage/mirrorstate"
	"github.com/skein-dev/skein/runtime/volume/mirror/undo"
)

const testBlock = mirrorstate.SumSize

// A badDisk has the byte 1 everywhere, fails the reads that touch a range, and lists block 0 as damaged.
type badDisk struct {
	start, end int64
	err        error
}

func (badDisk) Size() int64      { return 1 << 30 }
func (badDisk) Damaged() []int64 { return []int64{0} }

func (d badDisk) ReadAt(p []byte, off int64) (int, error) {
	n := copy(p, bytes.Repeat([]byte{1}, len(p)))
	if off < d.end && d.start < off+int64(n) {
		return 0, d.err
	}
	return n, nil
}

func TestBadSectorIsSkippedAndListed(t *testing.T) {
	t.Parallel()
	s := skipBadSectors(badDisk{start: 2*testBlock + 512, end: 2*testBlock + 1024, err: syscall.EIO})

	const off = testBlock + 10
	got := make([]byte, 3*testBlock)
	want := bytes.Repeat([]byte{1}, len(got))
	clear(want[2*testBlock-off:][:testBlock])
	if n, err := s.ReadAt(got, off); n != len(got) || err != nil || !bytes.Equal(got, want) {
		t.Errorf("ReadAt = %d, %v; want all data, with zeros for one block", n, err)
	}
	if got, want := s.Damaged(), []int64{0, 2 * testBlock}; !slices.Equal(got, want) {
		t.Errorf("Damaged() = %v, want %v", got, want)
	}
}

func TestOtherReadErrorsAreReturned(t *testing.T) {
	t.Parallel()
	for name, disk := range map[string]badDisk{
		"dead disk":        {end: 1 << 30, err: syscall.EIO},
		"damaged snapshot": {end: 1, err: fmt.Errorf("%w: %w", undo.ErrDamaged, syscall.EIO)},
		"dropped snapshot": {end: 1, err: undo.ErrNotFound},
	} {
		_, err := skipBadSectors(disk).ReadAt(make([]byte, (maxUnreadable+1)*testBlock), 0)
		if !errors.Is(err, disk.err) {
			t.Errorf("%s: got %v, want %v", name, err, disk.err)
		}
	}
}
