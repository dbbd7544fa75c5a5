package mirror

import (
	"bytes"
	"errors"
	"syscall"

	"github.com/skein-dev/skein/runtime/volume/mirror/undo"
)

// A bitmapStore is the file of a bitmap. A bit that the disk clears would hide a difference between
// two copies, so the file holds the bitmap twice: as it is, and inverted from the next page on. A
// region is dirty if either part marks it.
//
// The second part can only add dirty regions. It may therefore be outdated, as after a torn write or a
// process of release 0.6.0, which writes only the first.
type bitmapStore struct {
	File

	inverseAt int64 // 0 if the file has no second part
}

// partSize returns the space of one part for a bitmap of n bytes.
func partSize(n int) int { return max(1, (n+minFileSize-1)/minFileSize) * minFileSize }

func inverted(p []byte) []byte {
	out := make([]byte, len(p))
	for i, b := range p {
		out[i] = ^b
	}
	return out
}

// load returns the bitmap of a volume of size bytes. Unless consistent is true, the caller must replace
// the file's content with it.
func (s *bitmapStore) load(size int64) (dirty bitmap, consistent bool, err error) {
	dirty = newBitmap(size)
	if len(dirty) == 0 {
		return dirty, true, nil
	}
	if s.Size() < int64(len(dirty)) {
		return fullBitmap(size), false, nil
	}

	inverseAt := int64(partSize(len(dirty)))
	hasInverse := s.Size() >= 2*inverseAt
	inverse := make([]byte, len(dirty))

	_, err = s.ReadAt(dirty, 0)
	if err == nil && hasInverse {
		_, err = s.ReadAt(inverse, inverseAt)
	}
	if errors.Is(err, syscall.EIO) {
		return fullBitmap(size), false, nil
	}
	if err != nil || !hasInverse {
		return dirty, false, err
	}

	s.inverseAt = inverseAt
	second := inverted(inverse)
	return dirty.union(second), bytes.Equal(dirty, second), nil
}

// replace writes a whole bitmap. On a full disk, it leaves out the second part.
func (s *bitmapStore) replace(dirty bitmap) error {
	part := make([]byte, partSize(len(dirty)))
	copy(part, dirty)
	if _, err := s.File.WriteAt(part, 0); err != nil {
		return err
	}

	s.inverseAt = int64(len(part))
	_, err := s.File.WriteAt(inverted(part), s.inverseAt)
	if undo.IsDiskFull(err) {
		s.inverseAt = 0
		return nil
	}
	return err
}

// WriteAt changes a range of the bitmap in both parts.
func (s *bitmapStore) WriteAt(p []byte, off int64) (int, error) {
	n, err := s.File.WriteAt(p, off)
	if err != nil || s.inverseAt == 0 {
		return n, err
	}
	return s.File.WriteAt(inverted(p), s.inverseAt+off)
}
