package sparsetar

import (
	"errors"
	"os"

	"golang.org/x/sys/unix"
)

// DataParts returns the regions of f that are not holes. A file system without hole support reports
// the whole file as data. It changes the offset of f.
func DataParts(f *os.File, size int64) ([]Part, error) {
	var out []Part
	for offset := int64(0); offset < size; {
		from, err := f.Seek(offset, unix.SEEK_DATA)
		if errors.Is(err, unix.ENXIO) {
			break // the rest is a hole
		}
		if err != nil {
			return nil, err
		}
		to, err := f.Seek(from, unix.SEEK_HOLE)
		if err != nil {
			return nil, err
		}
		if from >= size {
			break
		}
		to = min(to, size)
		out = append(out, Part{from, to - from})
		offset = to
	}
	return out, nil
}
