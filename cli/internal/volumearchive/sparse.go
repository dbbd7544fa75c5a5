package volumearchive

import (
	"archive/tar"
	"io"

	"github.com/skein-dev/skein/internal/backup/sparsetar"
)

// minHoles is the length of holes from which a file is written without them.
const minHoles = 1 << 20

// A SparseFile is the content of an entry whose holes need not be read.
type SparseFile interface {
	io.ReadSeeker
	// DataParts returns the regions that are not holes. It keeps the offset.
	DataParts(size int64) ([]sparsetar.Part, error)
}

// addSparse writes the parts of a file. Package tar cannot write sparse files, so it is bypassed.
func (w *Writer) addSparse(e *entry, h *tar.Header, file SparseFile, parts []sparsetar.Part) error {
	if err := w.out.Flush(); err != nil {
		return err
	}
	parts = sparsetar.Join(parts, sparsetar.MaxParts)
	stored, err := sparsetar.WriteHeader(w.packed, h, parts, true)
	if err != nil {
		return err
	}

	checksum := sparsetar.NewChecksum()
	for _, part := range parts {
		offset, err := file.Seek(part.Offset, io.SeekStart)
		if err != nil {
			return err
		}
		err = w.copy(w.packed, file, part.Length, func(chunk []byte) {
			checksum.Add(offset, chunk)
			offset += int64(len(chunk))
		})
		if err != nil {
			return err
		}
	}
	if _, err := file.Seek(h.Size, io.SeekStart); err != nil {
		return err
	}

	e.sparse = true
	e.sum = checksum.Finish(h.Size)
	_, err = w.packed.Write(zeros[:sparsetar.Padding(stored)])
	return err
}
