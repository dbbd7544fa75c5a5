package undo

import (
	"errors"
	"fmt"
	"io"
	"iter"
	"slices"
)

// A Reader reads one snapshot. Its methods fail once the snapshot has been deleted or dropped, and
// may be called concurrently.
type Reader struct {
	store *Store
	info  Info
}

// Reader returns a Reader for a snapshot.
func (s *Store) Reader(id string) (*Reader, error) {
	info, ok := s.Lookup(id)
	if !ok {
		return nil, ErrNotFound
	}
	return &Reader{store: s, info: info}, nil
}

// Size returns the size that the device had when the snapshot was taken.
func (r *Reader) Size() int64 { return r.info.Size }

// position returns the snapshot's index. The caller holds busy.
func (r *Reader) position() (int, error) {
	i, err := r.store.position(r.info.ID)
	if err != nil {
		return 0, err
	}

	if idReused := !r.store.snapshots[i].info.Time.Equal(r.info.Time); idReused {
		return 0, ErrNotFound
	}
	return i, nil
}

// ReadAt implements io.ReaderAt.
func (r *Reader) ReadAt(p []byte, off int64) (int, error) {
	if off < 0 {
		return 0, fmt.Errorf("offset %d is negative", off)
	}
	available := max(0, r.info.Size-off)
	desired := int(min(int64(len(p)), available))

	// As in readBlock, the image comes first. It is read in one piece, because few blocks are saved.
	_, imageErr := r.store.cfg.Image.ReadAt(p[:desired], off)
	saved, err := r.Saved(off, int64(desired))
	if err != nil {
		return 0, err
	}

	var content *[BlockSize]byte
	n := 0
	for n < desired {
		next := off + int64(n)
		part := p[n:min(desired, n+int(BlockSize-next%BlockSize))]

		if imageErr != nil || saved[next/BlockSize] {
			if content == nil {
				content = new([BlockSize]byte)
			}
			if err := r.readBlock(next/BlockSize, content); err != nil {
				return n, err
			}
			copy(part, content[next%BlockSize:])
		}
		n += len(part)
	}

	if n < len(p) {
		return n, io.EOF
	}
	return n, nil
}

// Saved returns the numbers of the blocks of a range that the snapshot does not read from the image.
func (r *Reader) Saved(off, n int64) (map[int64]bool, error) {
	s := r.store
	s.lock()
	defer s.unlock()

	start, err := r.position()
	if err != nil {
		return nil, err
	}

	saved := map[int64]bool{}
	first, last := blocksOf(off, n)
	for _, snap := range s.snapshots[start:] {
		for _, f := range snap.files {
			for block := first; block <= last; block++ {
				if f.index.has(block) {
					saved[block] = true
				}
			}
		}
	}
	return saved, nil
}

// readBlock reads a block from the oldest file that has it, or else from the image.
func (r *Reader) readBlock(block int64, content *[BlockSize]byte) error {
	found, err := r.readSaved(block, content)
	if found || err != nil {
		return err
	}

	// Writers do not wait for this read. If one changes the block meanwhile, it saves it first.
	imageErr := r.store.readImageBlock(block, content)

	found, err = r.readSaved(block, content)
	if found || err != nil {
		return err
	}
	return imageErr
}

// readSaved reads a block from the undo files. It leaves content unchanged if none has the block.
func (r *Reader) readSaved(block int64, content *[BlockSize]byte) (found bool, err error) {
	s := r.store
	s.lock()
	defer s.unlock()

	start, err := r.position()
	if err != nil {
		return false, err
	}

	for i := start; i < len(s.snapshots); i++ {
		for _, f := range s.snapshots[i].files {
			number, ok := f.index.find(block)
			if !ok {
				continue
			}

			err := f.read(number, content)
			return true, s.dropIfDamaged(i, err)
		}
	}
	return false, nil
}

// dropIfDamaged returns err, which comes from a file of the snapshot at position i. If it reports
// damage, that snapshot and the older ones are dropped first. The caller holds busy.
func (s *Store) dropIfDamaged(i int, err error) error {
	if !errors.Is(err, ErrDamaged) {
		return err
	}

	dropErr := s.lose(i+1, err)
	return errors.Join(err, dropErr)
}

// Changed returns the offsets of the snapshot's blocks that may differ from the image, in order.
// Later changes are not included.
func (r *Reader) Changed() (iter.Seq[int64], error) {
	changed, _, err := r.savedBlocks()
	return changed.offsets(r.info.Size), err
}

// savedBlocks returns the blocks that the snapshot reads from undo files, and those of them that hold
// only zeros.
func (r *Reader) savedBlocks() (changed, empty blockSet, err error) {
	s := r.store
	s.lock()
	defer s.unlock()

	start, err := r.position()
	if err != nil {
		return nil, nil, err
	}

	changed = blockSet{}
	empty = blockSet{}
	for _, snap := range slices.Backward(s.snapshots[start:]) {
		snap.overlay(changed, empty)
	}
	return changed, empty, nil
}
