package clusterbackup

import (
	"bytes"
	"encoding/binary"
	"encoding/hex"
	"errors"
	"regexp"

	"filippo.io/age"
	"github.com/klauspost/compress/zstd"

	"github.com/skein-dev/skein/internal/backup/blocks"
)

// The files of a set are in packs/SET:
//
//	set           the backup key, sealed for the writer
//	NAME.age      a pack; NAME is the first half of the file's SHA-256
//	NAME.index    the pack's size and table, sealed for the writer; written after the pack
//	NAME.damaged  an empty file that marks a pack whose checksum did not match
//
// Only the writer needs the set file and the indexes. A decrypted pack is a zstd file: frames of
// whole blocks, and then a skippable frame with the table and the table's length.
const (
	packsDir      = "packs"
	setFile       = "set"
	packSuffix    = ".age"
	indexSuffix   = ".index"
	damagedSuffix = ".damaged"
)

const (
	// defaultPackSize is the stored size at which a pack is closed. A pack fits in one S3 request.
	defaultPackSize = 8 << 20
	maxPackSize     = 16 << 20
	// A pack is also closed after this much data or this many blocks.
	fullPackData   = 1 << 30
	fullPackBlocks = 1 << 16

	frameData    = blocks.FrameData
	maxFrameData = blocks.MaxFrameData

	skippableMagic = 0x184d2a50 // RFC 8878, section 3.1.2
)

var (
	setPattern  = regexp.MustCompile(`^[0-9a-f]{16}$`)
	packPattern = regexp.MustCompile(`^[0-9a-f]{32}$`)

	errTable = errors.New("invalid table of blocks")
)

func packPath(set, file string) string { return packsDir + "/" + set + "/" + file }

func packName(sha256 []byte) string { return hex.EncodeToString(sha256[:16]) }

// A frame is a zstd frame of a pack.
type frame struct {
	stored, storedEnd int64 // its position in the decrypted pack
	data, dataEnd     int64 // the position of its blocks in the decompressed pack
	blocks            []blocks.Ref
}

// parseTable parses the table of a pack. For each frame, the table has the frame's size, the number
// of its blocks, and their Refs.
func parseTable(b []byte) (frames []frame, err error) {
	var f frame
	for len(b) > 0 {
		if len(b) < 8 {
			return nil, errTable
		}
		size := int64(binary.BigEndian.Uint32(b))
		length := int64(binary.BigEndian.Uint32(b[4:])) * int64(blocks.RefSize)
		b = b[8:]
		if size == 0 || length == 0 || length > int64(len(b)) {
			return nil, errTable
		}
		f = frame{stored: f.storedEnd, storedEnd: f.storedEnd + size, data: f.dataEnd, dataEnd: f.dataEnd}
		if f.blocks, err = blocks.ParseRefs(b[:length]); err != nil {
			return nil, errTable
		}
		for _, ref := range f.blocks {
			f.dataEnd += int64(ref.Size)
		}
		if f.dataEnd-f.data > maxFrameData || f.dataEnd > fullPackData+maxFrameData || f.storedEnd > maxPackSize {
			return nil, errTable
		}
		frames = append(frames, f)
		b = b[length:]
	}
	if len(frames) == 0 {
		return nil, errTable
	}
	return frames, nil
}

// A packBuilder collects the blocks of one pack.
type packBuilder struct {
	encoder *zstd.Encoder
	frames  []byte // the closed frames
	table   []byte // their table
	data    []byte // the blocks of the open frame
	refs    []byte // their Refs
	size    int64  // of all blocks
	count   int
}

func (b *packBuilder) add(id blocks.ID, data []byte) {
	b.data = append(b.data, data...)
	b.refs = blocks.Ref{ID: id, Size: len(data)}.AppendTo(b.refs)
	b.size += int64(len(data))
	b.count++
	if len(b.data) >= frameData {
		b.closeFrame()
	}
}

func (b *packBuilder) closeFrame() {
	if len(b.data) == 0 {
		return
	}
	start := len(b.frames)
	b.frames = b.encoder.EncodeAll(b.data, b.frames)
	b.listFrame(len(b.frames)-start, b.refs)
	b.data = b.data[:0]
	b.refs = b.refs[:0]
}

// addFrame adds blocks that are already compressed.
func (b *packBuilder) addFrame(f blocks.Frame) {
	b.closeFrame()
	b.frames = append(b.frames, f.Compressed...)
	b.listFrame(len(f.Compressed), f.Refs)
	b.size += int64(f.Size())
	b.count += len(f.Refs) / blocks.RefSize
}

func (b *packBuilder) listFrame(size int, refs []byte) {
	b.table = binary.BigEndian.AppendUint32(b.table, uint32(size))
	b.table = binary.BigEndian.AppendUint32(b.table, uint32(len(refs)/blocks.RefSize))
	b.table = append(b.table, refs...)
}

// storedSize estimates the size of the pack without its open frame.
func (b *packBuilder) storedSize() int64 { return int64(len(b.frames) + len(b.table)) }

// finish writes the encrypted pack to out, returns its index, and empties the builder.
func (b *packBuilder) finish(out *bytes.Buffer, recipient age.Recipient) (index []byte, err error) {
	b.closeFrame()
	b.frames = binary.LittleEndian.AppendUint32(b.frames, skippableMagic)
	b.frames = binary.LittleEndian.AppendUint32(b.frames, uint32(len(b.table)+4))
	b.frames = binary.BigEndian.AppendUint32(append(b.frames, b.table...), uint32(len(b.table)))
	out.Reset()
	out.Grow(len(b.frames) + len(b.frames)/1024 + 1024)
	w, err := age.Encrypt(out, recipient)
	if err != nil {
		return nil, err
	}
	_, err = w.Write(b.frames)
	err = errors.Join(err, w.Close())
	index = append(binary.BigEndian.AppendUint32(nil, uint32(out.Len())), b.table...)
	b.frames = b.frames[:0]
	b.table = b.table[:0]
	b.size = 0
	b.count = 0
	return index, err
}

// parseIndex returns the size of a pack's file, and its frames.
func parseIndex(b []byte) (size int64, frames []frame, err error) {
	if len(b) < 4 {
		return 0, nil, errTable
	}
	frames, err = parseTable(b[4:])
	return int64(binary.BigEndian.Uint32(b)), frames, err
}
