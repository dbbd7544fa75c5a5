package archive

import (
	"encoding/binary"
	"errors"
	"hash/crc32"
	"math"
)

// A Line is one line of output without its newline, or a fragment of a long line.
type Line struct {
	Time    int64 // Unix nanoseconds; strictly increasing within a stream
	Stderr  bool
	Partial bool // continued in the next Line with the same value of Stderr
	Text    []byte
}

// A Block holds consecutive lines of one stream. It starts with two 8-byte times: that of the line
// before the block, or 0, and that of its last line. Each line follows as a varint of the time
// since the preceding line, a varint of length<<2 | stderr<<1 | partial, and the text.
type Block []byte

const (
	blockHeader = 16
	// BlockSize is the size at which writers should start a new block.
	BlockSize = 32 << 10
	// maxFrame limits a stored block or source.
	maxFrame = 512 << 10
)

// ErrInvalid is returned for a malformed block or source.
var ErrInvalid = errors.New("invalid history block")

// NewBlock returns an empty block that follows the line with the given time.
func NewBlock(previous int64) Block {
	b := binary.BigEndian.AppendUint64(make(Block, 0, 256), uint64(previous))
	return append(b, b...)
}

func (b Block) previous() int64 { return int64(binary.BigEndian.Uint64(b)) }

func (b Block) last() int64 { return int64(binary.BigEndian.Uint64(b[8:])) }

// Append adds a line, which must be newer than the block's last line.
func (b Block) Append(l Line) Block {
	head := uint64(len(l.Text)) << 2
	if l.Stderr {
		head |= 2
	}
	if l.Partial {
		head |= 1
	}
	b = binary.AppendUvarint(b, uint64(l.Time-b.last()))
	binary.BigEndian.PutUint64(b[8:], uint64(l.Time))
	return append(binary.AppendUvarint(b, head), l.Text...)
}

// nextLine decodes the line at the start of data. ok is false if there is no valid line.
func nextLine(data []byte, previous int64) (l Line, rest []byte, ok bool) {
	delta, n := binary.Uvarint(data)
	if n <= 0 || delta == 0 || previous < 0 || delta > uint64(math.MaxInt64-previous) {
		return l, nil, false
	}
	head, m := binary.Uvarint(data[n:])
	if m <= 0 || head>>2 > uint64(len(data)-n-m) {
		return l, nil, false
	}
	data = data[n+m:]
	size := head >> 2
	return Line{Time: previous + int64(delta), Stderr: head&2 != 0, Partial: head&1 != 0, Text: data[:size:size]}, data[size:], true
}

// first validates the block and returns the time of its first line.
func (b Block) first() (int64, error) {
	if len(b) <= blockHeader || len(b) > maxFrame {
		return 0, ErrInvalid
	}
	var first int64
	at := b.previous()
	for data := []byte(b[blockHeader:]); len(data) > 0; {
		l, rest, ok := nextLine(data, at)
		if !ok {
			return 0, ErrInvalid
		}

		data = rest
		at = l.Time
		if first == 0 {
			first = at
		}
	}
	if at != b.last() {
		return 0, ErrInvalid
	}
	return first, nil
}

// A segment file is a sequence of frames: a 4-byte length, a 4-byte CRC-32 and the data. The first
// frame holds the stream's source, and each further frame holds a Block.
const frameHeader = 8

func appendFrame(out, data []byte) []byte {
	out = binary.BigEndian.AppendUint32(out, uint32(len(data)))
	return append(binary.BigEndian.AppendUint32(out, crc32.ChecksumIEEE(data)), data...)
}
