package packs

import (
	"encoding/binary"
	"os"

	"github.com/zeebo/xxh3"

	"github.com/skein-dev/skein/internal/backup/blocks"
)

// A pack has its blocks, a table and a trailer. The table has the ID and the storedSize of each block. The
// trailer has the size of the table and its XXH3-64. Numbers are big-endian.
const (
	packSuffix = ".pack"
	// openName is the name of the pack that is being written.
	openName = "open"

	rowSize     = len(blocks.ID{}) + 4
	trailerSize = 4 + 8

	// fullPack is the size at which a pack is closed.
	fullPack = 16 << 20
	maxPack  = fullPack + 2*blocks.MaxSize
)

// A storedSize is the size of a block in its pack. Its highest bit marks a zstd frame.
type storedSize uint32

const compressed storedSize = 1 << 31

func (s storedSize) bytes() int { return int(s &^ compressed) }

func (s storedSize) isCompressed() bool { return s&compressed != 0 }

type row struct {
	id     blocks.ID
	offset uint32
	size   storedSize
}

func appendRow(table []byte, id blocks.ID, size storedSize) []byte {
	return binary.BigEndian.AppendUint32(append(table, id[:]...), uint32(size))
}

func appendTrailer(table []byte) []byte {
	sum := xxh3.Hash(table)
	return binary.BigEndian.AppendUint64(binary.BigEndian.AppendUint32(table, uint32(len(table))), sum)
}

// readTable returns the blocks of a pack, and the size of its file.
func readTable(path string) ([]row, int64, error) {
	f, err := os.Open(path)
	if err != nil {
		return nil, 0, err
	}
	defer f.Close()

	info, err := f.Stat()
	if err != nil {
		return nil, 0, err
	}
	end := info.Size() - trailerSize
	if end < 0 || end > maxPack {
		return nil, 0, ErrDamaged
	}

	var trailer [trailerSize]byte
	if _, err := f.ReadAt(trailer[:], end); err != nil {
		return nil, 0, err
	}
	start := end - int64(binary.BigEndian.Uint32(trailer[:]))
	if start < 0 {
		return nil, 0, ErrDamaged
	}

	table := make([]byte, end-start)
	if _, err := f.ReadAt(table, start); err != nil {
		return nil, 0, err
	}
	if xxh3.Hash(table) != binary.BigEndian.Uint64(trailer[4:]) {
		return nil, 0, ErrDamaged
	}
	rows, err := parseTable(table, start)
	return rows, info.Size(), err
}

// parseTable parses the table of blocks that take dataSize bytes together.
func parseTable(table []byte, dataSize int64) ([]row, error) {
	rows := make([]row, 0, len(table)/rowSize)
	var offset int64
	for ; len(table) >= rowSize; table = table[rowSize:] {
		size := storedSize(binary.BigEndian.Uint32(table[len(blocks.ID{}):]))
		if size.bytes() == 0 || size.bytes() > blocks.MaxSize {
			return nil, ErrDamaged
		}
		rows = append(rows, row{id: blocks.ID(table), offset: uint32(offset), size: size})
		offset += int64(size.bytes())
	}

	if len(table) > 0 || offset != dataSize {
		return nil, ErrDamaged
	}
	return rows, nil
}
