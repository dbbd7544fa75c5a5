package replication

import (
	"errors"
	"fmt"
	"sync"
	"time"

	"golang.org/x/sys/unix"

	"github.com/skein-dev/skein/runtime/volume/xattr"
)

// file reads a regular file and passes the blocks that the receiver lacks to the sink.
func (s *scan) file(fd int, name string, e *entry) error {
	fileFD, err := unix.Openat(fd, name, unix.O_RDONLY|unix.O_NOFOLLOW|unix.O_NONBLOCK|unix.O_NOATIME|unix.O_CLOEXEC, 0)
	if err != nil {
		return err
	}
	defer unix.Close(fileFD)
	if !s.frozen {
		// A write through a memory mapping does not update ctime if the page is already dirty.
		// Write the dirty pages back, so that the next such write updates ctime.
		start := time.Now()
		if err := unix.SyncFileRange(fileFD, 0, 0, unix.SYNC_FILE_RANGE_WAIT_BEFORE|unix.SYNC_FILE_RANGE_WRITE|unix.SYNC_FILE_RANGE_WAIT_AFTER); err != nil {
			return fmt.Errorf("write back dirty pages: %w", err)
		}
		s.waited += time.Since(start)
	}
	st, err := statAt(fileFD, "", unix.AT_EMPTY_PATH)
	if err != nil {
		return err
	}
	if st.mode&unix.S_IFMT != unix.S_IFREG {
		return unix.ELOOP // replaced by another type of file
	}
	e.mode = st.mode
	e.uid = st.uid
	e.gid = st.gid
	e.mtime = st.mtime
	e.seen = st.stamp
	e.size = st.size
	if err := CheckSize(e.size); err != nil {
		return err
	}
	attrs, err := xattr.ListOpen(fileFD)
	if err != nil {
		return err
	}
	e.xattrs = encodeAttributes(attrs)
	e.blocks = make([]sum, numBlocks(e.size))
	s.reading = e
	r := &fileReader{scan: s, fd: fileFD, entry: e}
	if s.dst != nil {
		r.remote = s.remote.get(e.path)
		if !r.remote.regular() || blockSize(r.remote.size) != blockSize(e.size) {
			r.remote = nil
		}
		if r.remote == nil || r.remote.size != e.size {
			start := time.Now()
			if err := s.dst.file(e.path, e.size, r.remote == nil); err != nil {
				return err
			}
			s.waited += time.Since(start)
			r.started = true
		}
	}
	return r.readAll(st.sparse)
}

// CheckSize returns an error if a file has too many blocks. The size includes holes, so any container
// can create such a file.
func CheckSize(size int64) error {
	if size > maxFileSize {
		return fmt.Errorf("the file is %d GiB, but only files up to %d GiB can be replicated: shrink or remove it", size>>30, int64(maxFileSize)>>30)
	}
	return nil
}

// fileReader reads one file during a scan.
type fileReader struct {
	*scan
	fd     int
	entry  *entry
	remote *entry // the receiver's version; nil if it has none

	mu      sync.Mutex // guards the sink
	started bool
	err     error
}

const (
	chunkSize        = 1 << 20 // read size; a multiple of every block size
	minParallelBytes = 16 << 20
	parallelReaders  = 2
)

// readAll reads the data regions of the file. Everything else is zeros.
func (r *fileReader) readAll(sparse bool) error {
	size := r.entry.size
	for offset := int64(0); offset < size; {
		from := offset
		to := size
		if sparse {
			var err error
			from, err = unix.Seek(r.fd, offset, unix.SEEK_DATA)
			if errors.Is(err, unix.ENXIO) {
				from = size
				err = nil
			}
			if err == nil && from < size {
				to, err = unix.Seek(r.fd, from, unix.SEEK_HOLE)
			}
			if err != nil {
				return err
			}
			block := blockSize(size)
			from = from / block * block
			to = min((to+block-1)/block*block, size)
			from = max(from, offset)
		}
		if err := r.hole(offset, min(from, size)); err != nil {
			return err
		}
		if from >= size {
			break
		}
		if err := r.readRange(from, to); err != nil {
			return err
		}
		offset = to
	}
	return nil
}

// hole sends zeros for the blocks in a range where the receiver has data.
func (r *fileReader) hole(from, to int64) error {
	if r.dst == nil || r.remote == nil || from >= to {
		return nil // a new file is all zeros
	}
	block := blockSize(r.entry.size)
	for i := from / block; i*block < to; i++ {
		if i < int64(len(r.remote.blocks)) && r.remote.blocks[i] != (sum{}) {
			if err := r.emit(i*block, nil, min(block, to-i*block)); err != nil {
				return err
			}
		}
	}
	return nil
}

// readRange reads a range of the file, in parallel if it is large.
func (r *fileReader) readRange(from, to int64) error {
	if to-from < minParallelBytes || r.ordered && r.remote == nil {
		if r.buf == nil {
			r.buf = make([]byte, chunkSize)
		}
		for offset := from; offset < to; offset += chunkSize {
			if err := r.readChunk(r.buf, offset, min(offset+chunkSize, to)); err != nil {
				return err
			}
		}
		return nil
	}
	var wg sync.WaitGroup
	share := ((to-from)/parallelReaders + chunkSize - 1) / chunkSize * chunkSize
	for begin := from; begin < to; begin += share {
		wg.Go(func() {
			buf := make([]byte, chunkSize)
			for offset := begin; offset < min(begin+share, to); offset += chunkSize {
				r.mu.Lock()
				failed := r.err != nil
				r.mu.Unlock()
				if failed {
					return
				}
				if err := r.readChunk(buf, offset, min(offset+chunkSize, to)); err != nil {
					r.mu.Lock()
					r.err = errors.Join(r.err, err)
					r.mu.Unlock()
					return
				}
			}
		})
	}
	wg.Wait()
	return r.err
}

// readChunk reads a run of blocks and passes those that the receiver lacks to the sink.
func (r *fileReader) readChunk(buf []byte, from, to int64) error {
	if err := checkpoint(r.ctx); err != nil {
		return err
	}
	buf = buf[:to-from]
	for done := 0; done < len(buf); {
		n, err := unix.Pread(r.fd, buf[done:], from+int64(done))
		if errors.Is(err, unix.EINTR) {
			continue
		}
		if err != nil {
			return err
		}
		if n == 0 { // the file has shrunk; the next pass detects that
			clear(buf[done:])
			break
		}
		done += n
	}
	block := blockSize(r.entry.size)
	runStart := -1 // start of the current run of blocks that the receiver lacks
	for offset := 0; offset < len(buf); offset += int(block) {
		b := buf[offset:min(offset+int(block), len(buf))]
		i := (from + int64(offset)) / block
		s := blockSum(b)
		r.entry.blocks[i] = s
		upToDate := r.dst == nil || r.remoteSum(i) == s
		if upToDate || s == (sum{}) {
			if err := r.emitRun(buf, from, runStart, offset); err != nil {
				return err
			}
			runStart = -1
		}
		if !upToDate && s == (sum{}) {
			if err := r.emit(from+int64(offset), nil, int64(len(b))); err != nil {
				return err
			}
		}
		if !upToDate && s != (sum{}) && runStart < 0 {
			runStart = offset
		}
	}
	r.read.Add(to - from)
	return r.emitRun(buf, from, runStart, len(buf))
}

// remoteSum returns the sum of block i on the receiver, after the file has been resized there.
func (r *fileReader) remoteSum(i int64) sum {
	if r.remote == nil || i >= int64(len(r.remote.blocks)) {
		return sum{}
	}
	return r.remote.blocks[i]
}

func (r *fileReader) emitRun(buf []byte, from int64, begin, end int) error {
	if begin < 0 {
		return nil
	}
	return r.emit(from+int64(begin), buf[begin:end], 0)
}

// emit passes b to the sink, or n zeros if b is nil.
func (r *fileReader) emit(offset int64, b []byte, n int64) error {
	r.mu.Lock()
	defer r.mu.Unlock()
	start := time.Now()
	defer func() { r.waited += time.Since(start) }()
	if !r.started {
		if err := r.dst.file(r.entry.path, r.entry.size, false); err != nil {
			return err
		}
		r.started = true
	}
	if b == nil {
		return r.dst.zero(offset, n)
	}
	return r.dst.data(offset, b)
}
