package replication

import (
	"bytes"
	"io"
	"os"
)

// spool buffers data read during a freeze until it is sent. It keeps up to limit bytes in memory
// and the rest in an unlinked file.
type spool struct {
	dir    string
	limit  int
	memory [][]byte
	size   int
	file   *os.File
	sizes  []int
}

const spoolInMemory = 64 << 20

// put does not retain b.
func (h *spool) put(b []byte) error {
	h.size += len(b)
	if h.size <= h.limit {
		h.memory = append(h.memory, bytes.Clone(b))
		return nil
	}
	if h.file == nil {
		f, err := os.CreateTemp(h.dir, ".held-")
		if err != nil {
			return err
		}
		h.file = f
		if err := os.Remove(f.Name()); err != nil {
			return err
		}
	}
	h.sizes = append(h.sizes, len(b))
	_, err := h.file.Write(b)
	return err
}

// each calls do with the buffered data in order, releasing memory as it goes.
func (h *spool) each(do func([]byte) error) error {
	for i, b := range h.memory {
		h.memory[i] = nil
		if err := do(b); err != nil {
			return err
		}
	}
	at := int64(0)
	for _, n := range h.sizes {
		b := make([]byte, n)
		if _, err := io.ReadFull(io.NewSectionReader(h.file, at, int64(n)), b); err != nil {
			return err
		}
		at += int64(n)
		if err := do(b); err != nil {
			return err
		}
	}
	return nil
}

func (h *spool) close() {
	if h.file != nil {
		_ = h.file.Close()
	}
}
