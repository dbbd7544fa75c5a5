package consensus

import (
	"bufio"
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"hash/crc32"
	"io"
	"os"
	"time"

	"github.com/skein-dev/skein/consensus/state"
	"github.com/skein-dev/skein/internal/storage/atomicfile"
)

// A state copy is a voter's committed state in one file outside its Raft stores. Its first line has
// copyMagic, a checksum and a CopyHeader. A compressed snapshot follows, which has its own checksum.

const (
	copyMagic     = "skein state 1 "
	maxCopyHeader = 16 << 10
)

// A CopyHeader describes a state copy.
type CopyHeader struct {
	StoreID    string    `json:"storeID"`
	Generation uint64    `json:"generation"` // number of recoveries
	Index      uint64    `json:"index"`      // of the last entry, which is committed
	Term       uint64    `json:"term"`       // of the node; that of the entry may be lower
	Written    time.Time `json:"written"`
	Members    []Member  `json:"members"`
}

// ReadStateCopyHeader returns the header of a state copy, without verifying the rest.
func ReadStateCopyHeader(path string) (CopyHeader, error) { return readStateCopy(path, nil) }

// readStateCopy restores store from a state copy, unless store is nil.
func readStateCopy(path string, store *state.Store) (CopyHeader, error) {
	file, err := os.Open(path)
	if err != nil {
		return CopyHeader{}, err
	}
	defer file.Close()

	header, err := decodeStateCopy(file, store)
	if err != nil {
		return CopyHeader{}, fmt.Errorf("%s: %w", path, err)
	}
	return header, nil
}

func decodeStateCopy(r io.Reader, store *state.Store) (header CopyHeader, _ error) {
	in := bufio.NewReaderSize(r, maxCopyHeader)
	line, err := in.ReadSlice('\n')
	if err != nil {
		return header, fmt.Errorf("read header: %w", err)
	}

	text := line[min(len(line)-1, len(headerLine(nil))-1) : len(line)-1]
	if !bytes.Equal(line, headerLine(text)) {
		return header, errors.New("the header does not match its checksum")
	}
	if err := json.Unmarshal(text, &header); err != nil {
		return header, fmt.Errorf("decode header: %w", err)
	}

	if store == nil {
		return header, nil
	}
	return header, decompressFrom(in, store.Restore)
}

func headerLine(text []byte) []byte {
	return fmt.Appendf(nil, "%s%08x %s\n", copyMagic, crc32.ChecksumIEEE(text), text)
}

// writeStateCopy replaces a state copy atomically.
func writeStateCopy(path string, header CopyHeader, rows *state.Snapshot) error {
	text, err := json.Marshal(header)
	if err != nil {
		return fmt.Errorf("encode header: %w", err)
	}

	return atomicfile.Replace(path, atomicfile.Synced, func(w io.Writer) error {
		if _, err := w.Write(headerLine(text)); err != nil {
			return err
		}
		return compressTo(w, rows.Write)
	})
}
