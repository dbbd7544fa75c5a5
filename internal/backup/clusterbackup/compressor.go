package clusterbackup

import (
	"cmp"
	"io"

	"github.com/skein-dev/skein/internal/backup/grouparchive"
)

const (
	// compressedChunk is how much a compressor returns at once. A restore sends each read as a message.
	compressedChunk = 256 << 10
	// chunksAhead lets a tarReader fill its next window while the previous one is being sent.
	chunksAhead = defaultWindow / compressedChunk
)

// A compressor turns a tar file into a volume archive. It works ahead of its reader.
type compressor struct {
	ready chan []byte   // closed when the goroutine has exited
	idle  chan []byte   // chunks that have been read
	stop  chan struct{} // closed by Close

	err, closeErr error // valid once ready is closed

	writing []byte // only the goroutine uses it
	reading []byte
	offset  int // in reading
}

func newCompressor(tar io.ReadCloser) io.ReadCloser {
	c := &compressor{ready: make(chan []byte, chunksAhead), idle: make(chan []byte, chunksAhead+2), stop: make(chan struct{})}
	go func() {
		defer close(c.ready)

		err := grouparchive.Compress(writerFunc(c.write), tar)
		flushErr := c.flush()
		c.err = cmp.Or(err, flushErr, io.EOF)
		c.closeErr = tar.Close()
	}()
	return c
}

type writerFunc func([]byte) (int, error)

func (f writerFunc) Write(b []byte) (int, error) { return f(b) }

func (c *compressor) write(b []byte) (written int, _ error) {
	for written < len(b) {
		if c.writing == nil {
			c.writing = c.emptyChunk()
		}
		n := min(len(b)-written, compressedChunk-len(c.writing))
		c.writing = append(c.writing, b[written:written+n]...)
		written += n

		if len(c.writing) < compressedChunk {
			break
		}
		if err := c.flush(); err != nil {
			return written, err
		}
	}
	return written, nil
}

func (c *compressor) emptyChunk() []byte {
	select {
	case chunk := <-c.idle:
		return chunk[:0]
	default:
		return make([]byte, 0, compressedChunk)
	}
}

// flush passes the current chunk to the reader.
func (c *compressor) flush() error {
	select {
	case <-c.stop:
		return io.ErrClosedPipe
	default:
	}

	if len(c.writing) > 0 {
		c.ready <- c.writing // Close drains the channel
		c.writing = nil
	}
	return nil
}

func (c *compressor) Read(b []byte) (int, error) {
	if c.reading == nil {
		chunk, ok := <-c.ready
		if !ok {
			return 0, c.err
		}
		c.reading = chunk
		c.offset = 0
	}

	n := copy(b, c.reading[c.offset:])
	c.offset += n
	if c.offset == len(c.reading) {
		c.idle <- c.reading // has room for all chunks
		c.reading = nil
	}
	return n, nil
}

func (c *compressor) Close() error {
	select {
	case <-c.stop:
	default:
		close(c.stop)
	}

	for range c.ready {
	}
	return c.closeErr
}
