package mirror

import (
	"io/fs"
	"sync/atomic"

	"golang.org/x/sys/unix"

	"github.com/skein-dev/skein/internal/storage/headroom"
	"github.com/skein-dev/skein/runtime/disk"
)

// errHeadroom lets callers treat the node's headroom like a disk without any free space.
const errHeadroom = unix.ENOSPC

// growthStep is how far an undo file or a thin image may grow before the free space is measured
// again. Together, the files of a node can exceed the headroom by this much for each of them.
const growthStep = 1 << 20

// smallFileShare is the part of a disk, as a divisor, that an undo file may take from the headroom
// while 1 % is free. The resync after a reboot then also succeeds on a disk that is nearly full.
const smallFileShare = 1000

// aboveHeadroom returns the free bytes of a file system, less the node's headroom. The result may
// be negative.
func aboveHeadroom(st *unix.Statfs_t) int64 {
	used, total := disk.InUse(st)
	return int64(total-used) - headroom.ForWrites(int64(total))
}

func (d Dir) Size() int64 {
	var st unix.Statfs_t
	if err := unix.Statfs(string(d), &st); err != nil {
		return 0 // Free reports the error
	}

	_, total := disk.InUse(&st)
	return int64(total)
}

// A limitedFile is an osFile that does not grow beyond the node's margin, unless it is small.
type limitedFile struct {
	*osFile
	limit atomic.Int64 // the size up to which it may grow without another measurement
	pool  *Pool        // its advance moves the margin; may be nil
}

func newLimitedFile(f *osFile) *limitedFile {
	limited := &limitedFile{osFile: f}
	limited.limit.Store(f.Size())
	return limited
}

func (f *limitedFile) WriteAt(p []byte, off int64) (int, error) {
	if end := off + int64(len(p)); end > f.limit.Load() {
		if err := f.raiseLimit(end); err != nil {
			return 0, err
		}
	}

	n, err := f.osFile.WriteAt(p, off)
	if err != nil {
		return n, err
	}

	// Blocks are appended one at a time, and the next sync should not have to write them all.
	start := off / largeWrite * largeWrite
	if off+int64(n) >= start+largeWrite {
		err = f.startWriteback(start, largeWrite)
	}
	return n, err
}

// raiseLimit lets the file grow to at least size, or returns ENOSPC.
func (f *limitedFile) raiseLimit(size int64) error {
	var st unix.Statfs_t
	if err := f.control("statfs", func(fd int) error { return unix.Fstatfs(fd, &st) }); err != nil {
		return err
	}

	used, total := disk.InUse(&st)
	room := aboveHeadroom(&st) + headroom.Margin(int64(total))
	if f.pool != nil {
		room += f.pool.advance()
	}

	highest := f.limit.Load() + max(0, room)
	if total-used > total/100 {
		highest = max(highest, int64(total/smallFileShare))
	}
	if size > highest {
		return &fs.PathError{Op: "write", Path: f.file.Name(), Err: errHeadroom}
	}

	f.limit.Store(min(size+growthStep, highest))
	return nil
}
