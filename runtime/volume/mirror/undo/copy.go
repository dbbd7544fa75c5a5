package undo

import (
	"bytes"
	"io"
	"slices"
)

// copyChunk is how much CopyTo reads at a time. It is a multiple of BlockSize.
const copyChunk = 1 << 20

// CopyTo writes the snapshot to a device that holds only zeros. It skips the snapshot's holes, so
// its time depends on the data and not on the size. It calls pace before each chunk, and stops if that
// fails. It reads through src, which is r or a wrapper of it.
func (r *Reader) CopyTo(dst io.WriterAt, src io.ReaderAt, pace func() error) error {
	offsets, err := r.chunksWithData()
	if err != nil {
		return err
	}

	buf := make([]byte, copyChunk)
	for _, off := range offsets {
		if err := pace(); err != nil {
			return err
		}

		chunk := buf[:min(copyChunk, r.info.Size-off)]
		if _, err := src.ReadAt(chunk, off); err != nil {
			return err
		}
		if err := writeData(dst, chunk, off); err != nil {
			return err
		}
	}
	return nil
}

// chunksWithData returns the offsets of the chunks in which the snapshot may have data, in order. They
// are listed before any is read, because ext4 reports reserved space as data once it was read ahead.
func (r *Reader) chunksWithData() ([]int64, error) {
	var offsets []int64
	for next := r.store.NextData(0); next < r.info.Size; {
		off := next / copyChunk * copyChunk
		offsets = append(offsets, off)
		next = r.store.NextData(off + copyChunk)
	}

	// That pass has missed the blocks that had become holes in the image.
	changed, err := r.Changed()
	if err != nil {
		return nil, err
	}
	for off := range changed {
		offsets = append(offsets, off/copyChunk*copyChunk)
	}

	slices.Sort(offsets)
	return slices.Compact(offsets), nil
}

// writeData writes the runs of blocks in p that hold anything but zeros.
func writeData(dst io.WriterAt, p []byte, off int64) error {
	hasData := func(at int) bool {
		block := p[at:min(at+BlockSize, len(p))]
		return !bytes.Equal(block, zeros[:len(block)])
	}

	for start := 0; start < len(p); {
		end := start
		for end < len(p) && hasData(end) {
			end = min(end+BlockSize, len(p))
		}

		if end > start {
			if _, err := dst.WriteAt(p[start:end], off+int64(start)); err != nil {
				return err
			}
		}
		start = end + BlockSize
	}
	return nil
}
