// Package rpczstd compresses Connect messages with Zstandard. In a stream of volume data, gzip costs
// more CPU time than all the hashing and encryption of a backup.
package rpczstd

import (
	"io"
	"sync"

	"github.com/klauspost/compress/zstd"
)

const (
	// window is small, because a server has an encoder for each message that it is compressing.
	window = 256 << 10
	// maxWindow is the largest window that RFC 9659 allows in HTTP.
	maxWindow = 8 << 20
)

// A Compressor is a connect.Compressor. The zero value is ready to use.
type Compressor struct{ encoders, decoders sync.Pool }

// Name returns the name of the content encoding.
func (*Compressor) Name() string { return "zstd" }

// Compress returns a writer that compresses to dst. It must be closed exactly once.
func (c *Compressor) Compress(dst io.Writer) (io.WriteCloser, error) {
	if encoder, ok := c.encoders.Get().(*zstd.Encoder); ok {
		encoder.Reset(dst)
		return &writer{encoder: encoder, pool: &c.encoders, dst: dst}, nil
	}

	encoder, err := zstd.NewWriter(dst, zstd.WithEncoderLevel(zstd.SpeedFastest), zstd.WithEncoderConcurrency(1),
		zstd.WithWindowSize(window), zstd.WithZeroFrames(true))
	if err != nil {
		return nil, err
	}
	return &writer{encoder: encoder, pool: &c.encoders, dst: dst}, nil
}

// Decompress returns a reader that decompresses src. It must be closed exactly once.
func (c *Compressor) Decompress(src io.Reader) (io.ReadCloser, error) {
	decoder, ok := c.decoders.Get().(*zstd.Decoder)
	if !ok {
		// Without concurrency, a decoder has no goroutines, so the pool may drop it.
		var err error
		decoder, err = zstd.NewReader(nil, zstd.WithDecoderConcurrency(1), zstd.WithDecoderMaxWindow(maxWindow), zstd.WithDecodeBuffersBelow(0))
		if err != nil {
			return nil, err
		}
	}

	if err := decoder.Reset(src); err != nil {
		return nil, err
	}
	return reader{decoder, &c.decoders}, nil
}

type writer struct {
	encoder *zstd.Encoder
	pool    *sync.Pool
	dst     io.Writer
	started bool // encoder has data
}

func (w *writer) Write(p []byte) (int, error) {
	if w.started || !looksCompressed(p) {
		w.started = true
		return w.encoder.Write(p)
	}

	if err := writeRawFrame(w.dst, p); err != nil {
		return 0, err
	}
	return len(p), nil
}

func (w *writer) Close() error {
	err := w.encoder.Close()
	w.encoder.Reset(nil)
	w.pool.Put(w.encoder)
	return err
}

type reader struct {
	decoder *zstd.Decoder
	pool    *sync.Pool
}

func (r reader) Read(p []byte) (int, error) { return r.decoder.Read(p) }

func (r reader) Close() error {
	err := r.decoder.Reset(nil)
	r.pool.Put(r.decoder)
	return err
}
