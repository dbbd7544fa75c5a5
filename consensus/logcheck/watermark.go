package logcheck

import (
	"bytes"
	"encoding/binary"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"sync"

	"github.com/skein-dev/skein/consensus/logscan"
)

// A Watermark records how far the stores had got. It is written only after the writes that it
// describes are durable, so any version of it that reaches the disk is a lower bound. It needs no
// sync of its own, except before the end of the log is deleted.
//
// The fields are stored in this order and must not change.
type Watermark struct {
	Log       logscan.Position // last entry
	Snapshot  Snapshot         // newest snapshot
	Term      uint64
	VoteTerm  uint64
	VotesFrom uint64
	VoteSum   uint32 // checksum of the candidate of VoteTerm; 0 if there is none
}

// encode returns w and its checksum. They fit in a sector, so they are written atomically.
func (w *Watermark) encode() []byte {
	data, _ := binary.Append(nil, binary.LittleEndian, w) // all fields have a fixed size
	return binary.LittleEndian.AppendUint32(data, logscan.Checksum(data))
}

var errBadWatermark = errors.New("invalid checksum")

func decodeWatermark(data []byte) (w Watermark, _ error) {
	n, err := binary.Decode(data, binary.LittleEndian, &w)
	if err != nil || len(data) < n+4 || binary.LittleEndian.Uint32(data[n:]) != logscan.Checksum(data[:n]) {
		return Watermark{}, errBadWatermark
	}
	return w, nil
}

// readWatermark sets the watermark, if there is a valid one. Releases up to 0.6.0 wrote none.
func (c *checker) readWatermark() error {
	data, err := os.ReadFile(filepath.Join(c.dir, WatermarkName))
	isBlank := len(bytes.TrimRight(data, "\x00")) == 0 // its first write was lost
	if err == nil && !isBlank {
		c.mark, err = decodeWatermark(data)
		c.hasMark = err == nil
	}

	switch {
	case errors.Is(err, fs.ErrNotExist):
		return nil
	case errors.Is(err, errBadWatermark), logscan.IsMediumError(err):
		c.Warnings = append(c.Warnings, fmt.Sprintf("%s: %v", WatermarkName, err))
		return nil
	}
	return err
}

// A WatermarkFile maintains the watermark of open stores. It is safe for concurrent use.
type WatermarkFile struct {
	mu    sync.Mutex
	file  *os.File
	value Watermark
}

// OpenWatermark opens the watermark of the stores in dir, without reading or changing its content.
func OpenWatermark(dir string) (*WatermarkFile, error) {
	file, err := os.OpenFile(filepath.Join(dir, WatermarkName), os.O_WRONLY|os.O_CREATE, 0o600)
	if err != nil {
		return nil, fmt.Errorf("open watermark: %w", err)
	}
	return &WatermarkFile{file: file}, nil
}

// Raise records progress. A failed write leaves an older watermark, which is still correct.
func (f *WatermarkFile) Raise(change func(*Watermark)) { _ = f.write(change) }

// Commit changes the watermark durably.
func (f *WatermarkFile) Commit(change func(*Watermark)) error {
	err := f.write(change)
	if err == nil {
		err = f.file.Sync()
	}
	if err != nil {
		return fmt.Errorf("write watermark: %w", err)
	}
	return nil
}

func (f *WatermarkFile) write(change func(*Watermark)) error {
	f.mu.Lock()
	defer f.mu.Unlock()
	change(&f.value)

	// A write of a whole block does not read the old one, which the disk may have lost.
	var block [4096]byte
	copy(block[:], f.value.encode())
	_, err := f.file.WriteAt(block[:], 0)
	return err
}

// Close closes the file.
func (f *WatermarkFile) Close() error { return f.file.Close() }
