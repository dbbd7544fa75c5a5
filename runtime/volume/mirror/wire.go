package mirror

import (
	"encoding/binary"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net"
	"slices"
	"time"
)

// version is the version of the protocol. New fields in a Hello or a welcome need no new version.
const version = 1

// An op is the type of a frame. The comments give the meaning of its fields.
type op byte

// From the primary to a mirror.
const (
	opHello  op = iota + 1 // data: a Hello
	opWrite                // a: offset; data
	opZero                 // a: offset; b: length
	opFlush                // a: sequence number
	opSum                  // a: region
	opPing                 // on a lease connection, this requests a lease
	opSettle               // a: checkpoint; b: a stage; data: the bitmap of the regions that stay dirty
)

// From a mirror to the primary.
const (
	opWelcome  op = iota + 64 // data: a welcome
	opFlushed                 // a: sequence number
	opSums                    // data: the checksum of each block
	opPong                    // everything before the ping has been applied
	opProgress                // sent during a long run of writes
)

// The stages of opSettle.
const (
	stageResyncing = iota
	stageSynced    // the mirror has all data
	stageScrubbed  // like stageSynced, and all data has been compared
)

// A frame is one message: the op, a, b and the length of the data in big-endian order, and the data.
type frame struct {
	op   op
	a, b uint64
	data []byte
}

const (
	headerSize = 1 + 8 + 8 + 4
	maxData    = 2 << 20 // enough for the bitmaps of the largest volume
)

var errProtocol = errors.New("protocol error")

func (f frame) append(to []byte) []byte {
	to = binary.BigEndian.AppendUint64(append(to, byte(f.op)), f.a)
	to = binary.BigEndian.AppendUint32(binary.BigEndian.AppendUint64(to, f.b), uint32(len(f.data)))
	return append(to, f.data...)
}

func (c change) frame() frame {
	if c.data == nil {
		return frame{op: opZero, a: uint64(c.off), b: uint64(c.n)}
	}
	return frame{op: opWrite, a: uint64(c.off), data: c.data}
}

// change returns the change in an opWrite or opZero for a volume of the given size.
func (f frame) change(size int64) (change, error) {
	n := f.b
	var data []byte
	if f.op == opWrite {
		n = uint64(len(f.data))
		data = f.data
	}
	if n == 0 || f.a > uint64(size) || n > uint64(size)-f.a {
		return change{}, fmt.Errorf("%w: %d bytes at offset %d are outside the volume", errProtocol, n, f.a)
	}
	return change{int64(f.a), int64(n), data}, nil
}

// A frameReader reads frames. The data of a frame is valid until the next one is read.
type frameReader struct {
	io.Reader
	header [headerSize]byte
	buf    []byte
}

func (r *frameReader) next() (frame, error) {
	if _, err := io.ReadFull(r, r.header[:]); err != nil {
		return frame{}, err
	}
	f := frame{op: op(r.header[0]), a: binary.BigEndian.Uint64(r.header[1:]), b: binary.BigEndian.Uint64(r.header[9:])}
	n := binary.BigEndian.Uint32(r.header[17:])
	if n > maxData {
		return f, fmt.Errorf("%w: a frame of %d bytes", errProtocol, n)
	}
	r.buf = slices.Grow(r.buf[:0], int(n))
	f.data = r.buf[:n]
	_, err := io.ReadFull(r, f.data)
	return f, err
}

// writeFrame sends one frame.
func writeFrame(conn net.Conn, f frame) error {
	_ = conn.SetWriteDeadline(time.Now().Add(stallTimeout)) // if this fails, so does the write
	_, err := conn.Write(f.append(nil))
	return err
}

// A Hello starts a connection. It names everything that both ends must agree on, because addresses
// and node names are reused.
type Hello struct {
	Version    int    `json:"version"`
	Volume     string `json:"volume"`
	Generation uint64 `json:"generation"`
	Epoch      uint64 `json:"epoch"`
	From       string `json:"from"` // image ID
	To         string `json:"to"`   // image ID
	Size       int64  `json:"size"`
	Checkpoint uint64 `json:"checkpoint"`
	// Lease is true for the connection that renews the lease. It is separate, so that renewals
	// never wait behind data.
	Lease bool `json:"lease,omitempty"`
}

// A welcome answers a Hello.
type welcome struct {
	Refusal string `json:"refusal,omitempty"`
	// Deposed is true if the refusal is due to a later epoch.
	Deposed bool `json:"deposed,omitempty"`

	Blank      bool          `json:"blank,omitempty"`
	Checkpoint uint64        `json:"checkpoint,omitempty"`
	SinceScrub time.Duration `json:"sinceScrub,omitempty"`
	Dirty      bitmap        `json:"dirty,omitempty"`
	Allocated  bitmap        `json:"allocated,omitempty"`
}

// ReadHello reads the first message of a connection that another node has opened.
func ReadHello(conn net.Conn) (h Hello, err error) {
	err = readMessage(conn, opHello, &h)
	return h, err
}

// Refuse answers a Hello for which there is no Copy.
func Refuse(conn net.Conn, reason string) error {
	return writeMessage(conn, opWelcome, welcome{Refusal: reason})
}

func writeMessage(conn net.Conn, kind op, message any) error {
	body, err := json.Marshal(message)
	if err != nil {
		return err
	}
	return writeFrame(conn, frame{op: kind, data: body})
}

func readMessage(conn net.Conn, kind op, message any) error {
	_ = conn.SetReadDeadline(time.Now().Add(handshakeTimeout)) // if this fails, so does the read
	f, err := (&frameReader{Reader: conn}).next()
	if err != nil {
		return err
	}
	if f.op != kind {
		return fmt.Errorf("%w: the connection starts with a frame of type %d", errProtocol, f.op)
	}
	if err := json.Unmarshal(f.data, message); err != nil {
		return fmt.Errorf("%w: %w", errProtocol, err)
	}
	return conn.SetReadDeadline(time.Time{})
}
