package logscan

import (
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"slices"
	"syscall"
)

const blockSize = 4096

// IsMediumError reports whether err means that the disk or the file system has lost the data. File
// systems report a failed checksum as EBADMSG, and damaged metadata as EUCLEAN.
func IsMediumError(err error) bool {
	return errors.Is(err, syscall.EIO) || errors.Is(err, syscall.EBADMSG) || errors.Is(err, syscall.EUCLEAN)
}

// reader reads one file at a time into a shared buffer.
type reader struct{ buf []byte }

// read returns the content of a segment's file. It is valid until the next call.
func (r *reader) read(dir string, s *Segment) ([]byte, error) {
	data, err := r.readFile(filepath.Join(dir, s.Name), s)
	if IsMediumError(err) {
		s.addBadBlock(0, err)
		return nil, nil
	}
	if err != nil {
		return nil, fmt.Errorf("read log segment: %w", err)
	}
	return data, nil
}

func (r *reader) readFile(path string, s *Segment) ([]byte, error) {
	file, err := os.Open(path)
	if err != nil {
		return nil, err
	}
	defer file.Close()

	info, err := file.Stat()
	if err != nil {
		return nil, err
	}
	size := int(info.Size())
	r.buf = slices.Grow(r.buf[:0], size)[:size]
	return r.buf, s.readBlocks(file, r.buf)
}

// readBlocks fills data from file, with zeros in place of the blocks that the disk cannot read.
func (s *Segment) readBlocks(file io.ReaderAt, data []byte) error {
	for offset := 0; offset < len(data); {
		n, err := file.ReadAt(data[offset:], int64(offset))
		offset += n
		switch {
		case err == nil || errors.Is(err, io.EOF):
			clear(data[offset:])
			return nil
		case !IsMediumError(err):
			return err
		}

		s.addBadBlock(int64(offset), err)
		end := min(len(data), (offset/blockSize+1)*blockSize)
		clear(data[offset:end])
		offset = end
	}
	return nil
}

// addBadBlock records a failed read. Adjacent blocks count as one damage.
func (s *Segment) addBadBlock(offset int64, err error) {
	if s.lastBadBlock == 0 || offset > s.lastBadBlock {
		errno, _ := errors.AsType[syscall.Errno](err)
		s.Damage = append(s.Damage, Damage{File: s.Name, Offset: offset, Reason: errno.Error()})
	}
	s.lastBadBlock = (offset/blockSize + 1) * blockSize
}
