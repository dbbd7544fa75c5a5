package consensus

import (
	"fmt"
	"io"
	"sync"

	"github.com/klauspost/compress/zstd"
	"google.golang.org/protobuf/proto"

	logv1 "github.com/skein-dev/skein/proto/log/v1"
)

// The first byte of an entry or snapshot identifies the compression of the rest. These values are
// stored and must never change.
const (
	compressionNone byte = 0
	compressionZstd byte = 1
)

const (
	minCompressBytes = 256      // smaller entries are not worth compressing
	maxDecodedBytes  = 64 << 20 // limit per entry, so that a corrupt one cannot exhaust memory
	// writeWindow is the zstd window size for snapshots, in bytes. A small window is enough because
	// objects of one kind are adjacent. It also reduces garbage collection: a snapshot may be
	// written every second, and each write allocates a window.
	writeWindow   = 128 << 10
	maxReadWindow = 8 << 20 // older builds write larger windows
)

// codec compresses and decompresses entries. The encoder and decoder are created on first use
// because a follower never compresses.
type codec struct {
	encoder func() *zstd.Encoder
	decoder func() *zstd.Decoder
}

func newCodec() *codec {
	return &codec{
		encoder: sync.OnceValue(func() *zstd.Encoder {
			return must(zstd.NewWriter(nil, zstd.WithEncoderLevel(zstd.SpeedFastest), zstd.WithEncoderConcurrency(1),
				zstd.WithWindowSize(maxEntryData), zstd.WithLowerEncoderMem(true), zstd.WithEncoderCRC(false)))
		}),
		decoder: sync.OnceValue(func() *zstd.Decoder {
			return must(zstd.NewReader(nil, zstd.WithDecoderConcurrency(1), zstd.WithDecoderLowmem(true),
				zstd.WithDecoderMaxMemory(maxDecodedBytes)))
		}),
	}
}

// must panics if err is not nil. It wraps constructors that fail only on invalid options.
func must[T any](value T, err error) T {
	if err != nil {
		panic(err)
	}
	return value
}

// encode compresses a marshaled entry. It adds no checksum because the Raft log has its own.
func (c *codec) encode(entry []byte) []byte {
	if len(entry) >= minCompressBytes {
		payload := c.encoder().EncodeAll(entry, append(make([]byte, 0, len(entry)/2), compressionZstd))
		if len(payload) < len(entry) {
			return payload
		}
	}
	return append([]byte{compressionNone}, entry...)
}

// decode decompresses and unmarshals an entry.
func (c *codec) decode(data []byte) (*logv1.Entry, error) {
	if len(data) == 0 {
		return nil, fmt.Errorf("log entry is empty")
	}
	payload := data[1:]
	switch data[0] {
	case compressionNone:
	case compressionZstd:
		var err error
		if payload, err = c.decoder().DecodeAll(payload, nil); err != nil {
			return nil, fmt.Errorf("decompress log entry: %w", err)
		}
	default:
		return nil, fmt.Errorf("log entry uses unknown compression type %d: upgrade this agent", data[0])
	}
	var entry logv1.Entry
	if err := proto.Unmarshal(payload, &entry); err != nil {
		return nil, fmt.Errorf("decode log entry: %w", err)
	}
	return &entry, nil
}

// compressTo calls write with a writer that compresses into w.
func compressTo(w io.Writer, write func(io.Writer) error) error {
	if _, err := w.Write([]byte{compressionZstd}); err != nil {
		return err
	}
	encoder, err := zstd.NewWriter(w, zstd.WithEncoderLevel(zstd.SpeedFastest), zstd.WithEncoderConcurrency(1),
		zstd.WithWindowSize(writeWindow), zstd.WithLowerEncoderMem(true))
	if err != nil {
		return err
	}
	if err := write(encoder); err != nil {
		_ = encoder.Close() // report the first error
		return err
	}
	return encoder.Close()
}

// decompressFrom calls read with the decompressed content of r, which compressTo wrote.
func decompressFrom(r io.Reader, read func(io.Reader) error) error {
	var compression [1]byte
	if _, err := io.ReadFull(r, compression[:]); err != nil {
		return fmt.Errorf("read compression type: %w", err)
	}
	switch compression[0] {
	case compressionNone:
		return read(r)
	case compressionZstd:
		decoder, err := zstd.NewReader(r, zstd.WithDecoderConcurrency(1), zstd.WithDecoderLowmem(true),
			zstd.WithDecoderMaxWindow(maxReadWindow))
		if err != nil {
			return err
		}
		defer decoder.Close()
		return read(decoder)
	default:
		return fmt.Errorf("unknown compression type %d: upgrade this agent", compression[0])
	}
}
