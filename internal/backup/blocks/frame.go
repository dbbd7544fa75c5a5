package blocks

import (
	"encoding/binary"
	"errors"
	"hash/crc32"
	"io"

	"github.com/klauspost/compress/zstd"
)

const (
	// FrameData is the amount of data at which a frame is closed. Reading a block costs one frame.
	FrameData = 128 << 10
	// MaxFrameData limits the data of a frame.
	MaxFrameData = FrameData + MaxSize

	maxFrameRefs  = 1024 * RefSize
	maxCompressed = MaxFrameData + 1024 // zstd adds headers to incompressible data

	// An encoded Frame has the lengths of Refs and Compressed, those two fields, and the CRC-32C of all
	// that. Numbers are big-endian and have four bytes.
	frameHeader  = 8
	frameTrailer = crc32.Size
)

var errFrame = errors.New("a frame of blocks was damaged in transit")

// A Frame holds blocks in the form in which a backup stores them, so that only the node that reads
// them has to hash and compress them.
type Frame struct {
	Refs       []byte // concatenated
	Compressed []byte // a zstd frame with the contents of those blocks

	encoded []byte // with the checksum of its origin
}

// A FrameSink is a Sink that also accepts compressed blocks.
type FrameSink interface {
	Sink
	// PutFrame is like Put for each block of the frame. It may trust their IDs.
	PutFrame(f Frame) error
}

// NewEncoder returns the encoder for frames. w may be nil.
func NewEncoder(w io.Writer) (*zstd.Encoder, error) {
	return zstd.NewWriter(w, zstd.WithEncoderLevel(zstd.SpeedFastest), zstd.WithEncoderConcurrency(1), zstd.WithWindowSize(1<<20))
}

func frameSum(b []byte) uint32 { return crc32.Checksum(b, crc32.MakeTable(crc32.Castagnoli)) }

// appendFrame compresses blocks, and appends the encoded Frame to b.
func appendFrame(b []byte, encoder *zstd.Encoder, refs, data []byte) []byte {
	start := len(b)
	b = binary.BigEndian.AppendUint32(b, uint32(len(refs)))
	b = binary.BigEndian.AppendUint32(b, 0)
	b = append(b, refs...)

	before := len(b)
	b = encoder.EncodeAll(data, b)
	binary.BigEndian.PutUint32(b[start+4:], uint32(len(b)-before))
	return binary.BigEndian.AppendUint32(b, frameSum(b[start:]))
}

// parseFrame parses the first Frame in b.
func parseFrame(b []byte) (Frame, error) {
	if len(b) < frameHeader {
		return Frame{}, errFrame
	}
	refs := binary.BigEndian.Uint32(b)
	compressed := binary.BigEndian.Uint32(b[4:])
	if refs == 0 || refs > uint32(maxFrameRefs) || compressed == 0 || compressed > maxCompressed {
		return Frame{}, errFrame
	}

	middle := frameHeader + int(refs)
	end := middle + int(compressed)
	if len(b) < end+frameTrailer || frameSum(b[:end]) != binary.BigEndian.Uint32(b[end:]) {
		return Frame{}, errFrame
	}

	f := Frame{Refs: b[frameHeader:middle], Compressed: b[middle:end], encoded: b[:end+frameTrailer]}
	if CheckRefs(f.Refs) != nil || f.Size() > MaxFrameData {
		return Frame{}, errFrame
	}
	return f, nil
}

// Size returns the size of the frame's blocks.
func (f Frame) Size() (size int) {
	for ref := range Refs(f.Refs) {
		size += ref.Size
	}
	return size
}

// Verify decompresses the frame, and checks the IDs of its blocks.
func (f Frame) Verify(hasher *Hasher) error {
	decoder, err := zstd.NewReader(nil, zstd.WithDecoderConcurrency(1), zstd.WithDecoderMaxMemory(4*MaxFrameData))
	if err != nil {
		return err
	}
	defer decoder.Close()

	data, err := decoder.DecodeAll(f.Compressed, nil)
	if err != nil || len(data) != f.Size() {
		return errFrame
	}
	for ref := range Refs(f.Refs) {
		if hasher.Sum(data[:ref.Size]) != ref.ID {
			return errFrame
		}
		data = data[ref.Size:]
	}
	return nil
}

// deliverFrames passes encoded Frames to sink.
func deliverFrames(b []byte, sink Sink) error {
	for len(b) > 0 {
		frames, ok := sink.(FrameSink)
		if !ok {
			return errors.New("received compressed blocks that were not requested")
		}

		f, err := parseFrame(b)
		if err != nil {
			return err
		}
		if err := frames.PutFrame(f); err != nil {
			return err
		}
		b = b[len(f.encoded):]
	}
	return nil
}
