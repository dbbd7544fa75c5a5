// Package streamconn adapts a bidirectional streaming call to a byte stream.
package streamconn

import (
	"errors"
	"io"
	"sync"
)

// MaxMessage is the maximum payload of one message, in bytes.
const MaxMessage = 128 << 10

// A Conn reads and writes the payloads of a call's messages. Read and Write may be called
// concurrently.
type Conn struct {
	receive func() ([]byte, error)
	send    func([]byte) error
	close   func() error

	readMu  sync.Mutex
	buf     []byte
	readErr error // sticky receive error

	writeMu sync.Mutex
	once    sync.Once
}

// New returns a Conn for a call. send may retain its argument. receive returns io.EOF when the peer
// ends the call, and another error if the call fails. closeCall ends the call and may be nil.
func New(receive func() ([]byte, error), send func([]byte) error, closeCall func() error) *Conn {
	return &Conn{receive: receive, send: send, close: closeCall}
}

// Read reads data sent by the peer.
func (c *Conn) Read(p []byte) (int, error) {
	c.readMu.Lock()
	defer c.readMu.Unlock()
	if len(p) == 0 {
		return 0, nil
	}
	for len(c.buf) == 0 {
		if err := c.fill(); err != nil {
			return 0, err
		}
	}
	n := copy(p, c.buf)
	c.buf = c.buf[n:]
	return n, nil
}

// fill receives the next message. The caller must hold readMu.
func (c *Conn) fill() error {
	if c.readErr != nil {
		return c.readErr
	}
	data, err := c.receive()
	if errors.Is(err, io.EOF) {
		err = io.EOF // io.Reader requires an unwrapped EOF
	}
	c.buf = data
	c.readErr = err
	return err
}

// Write sends data to the peer. If the peer has ended the call, it returns the reason.
func (c *Conn) Write(p []byte) (int, error) {
	c.writeMu.Lock()
	defer c.writeMu.Unlock()
	sent := 0
	for len(p) > 0 {
		n := min(len(p), MaxMessage)
		err := c.send(append([]byte(nil), p[:n]...))
		if errors.Is(err, io.EOF) {
			return sent, c.closeReason()
		}
		if err != nil {
			return sent, err
		}
		sent += n
		p = p[n:]
	}
	return sent, nil
}

// closeReason drains the stream, buffering its data, and returns the reason the peer ended the
// call.
func (c *Conn) closeReason() error {
	c.readMu.Lock()
	defer c.readMu.Unlock()
	for c.readErr == nil {
		buf := c.buf
		_ = c.fill() // recorded in c.readErr
		c.buf = append(buf, c.buf...)
	}
	if errors.Is(c.readErr, io.EOF) {
		return io.ErrClosedPipe
	}
	return c.readErr
}

// Close ends the call.
func (c *Conn) Close() (err error) {
	c.once.Do(func() {
		if c.close != nil {
			err = c.close()
		}
	})
	return err
}
