package shim

// Output is stored in frames. Each holds the result of one read from a FIFO, with its stream and
// time:
//
//	0  magic      F5 's' 'k'
//	3  stream     1 stdout, 2 stderr, 3 lost, 4 rotated
//	4  length     of the data, little-endian
//	8  time       nanoseconds since 1970, little-endian
//	16 data
//
// A lost frame contains the decimal number of preceding bytes that were dropped because they
// could not be written. A rotated frame starts each file after a rotation. Its data is a [Position]
// that describes the output before it.

// Frame streams.
const (
	Stdout  byte = 1
	Stderr  byte = 2
	Lost    byte = 3
	Rotated byte = 4
)

const (
	// HeaderLen is the size of a frame header in bytes.
	HeaderLen = 16
	// MaxFrame is the maximum size of a frame's data in bytes.
	MaxFrame = 64 << 10
	// DefaultLogLimit is the default number of bytes of output kept for a container.
	DefaultLogLimit = 10 << 20
)

const magic0, magic1, magic2 = 0xf5, 's', 'k'

// A Header describes a frame.
type Header struct {
	Stream byte
	Len    int   // data length in bytes
	Time   int64 // nanoseconds since 1970
}

// Put writes the header into the first HeaderLen bytes of b.
func (h Header) Put(b []byte) {
	_ = b[HeaderLen-1]
	b[0] = magic0
	b[1] = magic1
	b[2] = magic2
	b[3] = h.Stream
	for i := range 4 {
		b[4+i] = byte(h.Len >> (8 * i))
	}
	for i := range 8 {
		b[8+i] = byte(h.Time >> (8 * i))
	}
}

// parseHeader parses a header and reports whether b starts with a valid one.
func parseHeader(b []byte) (Header, bool) {
	if len(b) < HeaderLen || b[0] != magic0 || b[1] != magic1 || b[2] != magic2 || b[3] < Stdout || b[3] > Rotated {
		return Header{}, false
	}
	h := Header{Stream: b[3]}
	for i := range 4 {
		h.Len |= int(b[4+i]) << (8 * i)
	}
	for i := range 8 {
		h.Time |= int64(b[8+i]) << (8 * i)
	}
	return h, h.Len <= MaxFrame && h.Time >= 0
}
