package archive

import (
	"cmp"
	"errors"
	"io"
	"os"
	"slices"
	"unsafe"

	"golang.org/x/sync/errgroup"
	"golang.org/x/sys/unix"

	"github.com/skein-dev/skein/runtime/disk"
)

const (
	// pieceAlignment is the block size of a volume's file system. It also suits O_DIRECT.
	pieceAlignment = 4 << 10
	// batchesAhead is the number of batches that are read at once, and readsPerBatch that of the
	// concurrent reads for each.
	batchesAhead  = 4
	readsPerBatch = 4
)

// A piece is a part of a file, of at most readSize bytes.
type piece struct {
	file         *listedFile
	offset, size int64
	at           int64 // its position in the buffer of its batch
}

// space returns how much of a buffer the piece takes.
func (p *piece) space() int64 {
	return max(1, (p.size+pieceAlignment-1)/pieceAlignment) * pieceAlignment
}

// deviceOffset is meaningful only if the file has a start.
func (p *piece) deviceOffset() int64 { return p.file.start + p.offset }

// A pieceBatch has the pieces that share a buffer.
type pieceBatch struct {
	pieces []piece
	space  int64
	buf    []byte
	done   chan error
}

func newPieceBatch() *pieceBatch {
	buf := make([]byte, readSize+pieceAlignment)
	skip := -uintptr(unsafe.Pointer(&buf[0])) % pieceAlignment
	return &pieceBatch{buf: buf[skip:], done: make(chan error, 1)}
}

// A pieceReader reads pieces in the background, and passes them to use in order, on the caller's
// goroutine. It bypasses the page cache, where they would displace the data of applications.
type pieceReader struct {
	root   int
	device io.ReaderAt // may be nil
	use    func(piece, []byte) error

	filling *pieceBatch
	reading []*pieceBatch // oldest first
}

// add queues a piece.
func (r *pieceReader) add(p piece) error {
	if r.filling != nil && r.filling.space+p.space() > readSize {
		r.start()
	}
	if len(r.reading) == batchesAhead {
		if err := r.useOldest(); err != nil {
			return err
		}
	}
	if r.filling == nil {
		r.filling = newPieceBatch()
	}

	r.filling.pieces = append(r.filling.pieces, p)
	r.filling.space += p.space()
	return nil
}

func (r *pieceReader) start() {
	b := r.filling
	r.filling = nil
	r.reading = append(r.reading, b)
	go func() { b.done <- r.read(b) }()
}

// useOldest waits for a batch, uses its pieces, and makes it the one to fill.
func (r *pieceReader) useOldest() error {
	b := r.reading[0]
	r.reading = slices.Delete(r.reading, 0, 1)
	if err := <-b.done; err != nil {
		return err
	}

	for _, p := range b.pieces {
		if err := r.use(p, b.buf[p.at:p.at+p.size:p.at+p.space()]); err != nil {
			return p.file.wrap(err)
		}
	}
	b.pieces = b.pieces[:0]
	b.space = 0
	r.filling = b
	return nil
}

// flush uses the remaining pieces.
func (r *pieceReader) flush() error {
	if r.filling != nil {
		r.start()
	}
	for len(r.reading) > 0 {
		if err := r.useOldest(); err != nil {
			return err
		}
	}
	return nil
}

// stop waits until root and device are no longer in use.
func (r *pieceReader) stop() {
	for _, b := range r.reading {
		<-b.done //nolint:errcheck // the batch is discarded
	}
}

// read fills the buffer of a batch. The pieces are arranged in the order of the device, so that
// neighbours take one read.
func (r *pieceReader) read(b *pieceBatch) error {
	sorted := make([]*piece, len(b.pieces))
	for i := range b.pieces {
		sorted[i] = &b.pieces[i]
	}
	slices.SortFunc(sorted, func(a, b *piece) int { return cmp.Compare(a.deviceOffset(), b.deviceOffset()) })

	var at int64
	for _, p := range sorted {
		p.at = at
		at += p.space()
	}

	var reads errgroup.Group
	reads.SetLimit(readsPerBatch)
	for len(sorted) > 0 {
		n := 1
		for n < len(sorted) && r.areNeighbours(sorted[n-1], sorted[n]) {
			n++
		}

		first, last := sorted[0], sorted[n-1]
		sorted = sorted[n:]
		reads.Go(func() error { return first.file.wrap(r.readRun(b.buf, first, last)) })
	}
	return reads.Wait()
}

func (r *pieceReader) isOnDevice(p *piece) bool { return r.device != nil && p.file.start != 0 }

func (r *pieceReader) areNeighbours(a, b *piece) bool {
	return r.isOnDevice(a) && r.isOnDevice(b) && a.deviceOffset()+a.space() == b.deviceOffset()
}

// readRun reads one piece, or a run of neighbours.
func (r *pieceReader) readRun(buf []byte, first, last *piece) error {
	if first.size == 0 {
		return nil
	}
	if !r.isOnDevice(first) {
		return r.readFile(buf[first.at:first.at+first.space()], first)
	}

	// The device verifies whole blocks, and would have to copy a part of one.
	_, err := r.device.ReadAt(buf[first.at:last.at+last.space()], first.deviceOffset())
	if errors.Is(err, io.EOF) {
		return io.ErrUnexpectedEOF
	}
	return err
}

// readFile reads a piece through the file system.
func (r *pieceReader) readFile(buf []byte, p *piece) error {
	fd, err := disk.OpenBeneath(r.root, p.file.path, unix.O_RDONLY|unix.O_DIRECT)
	if errors.Is(err, unix.EINVAL) { // not every file system supports the flag
		fd, err = disk.OpenBeneath(r.root, p.file.path, unix.O_RDONLY)
	}
	if err != nil {
		return os.NewSyscallError("open", err)
	}
	defer unix.Close(fd)

	for done := int64(0); done < p.size; {
		n, err := unix.Pread(fd, buf[done:], p.offset+done)
		switch {
		case errors.Is(err, unix.EINTR):
		case err != nil:
			return os.NewSyscallError("read", err)
		case n == 0:
			return io.ErrUnexpectedEOF
		default:
			done += int64(n)
		}
	}
	return nil
}
