package mirror

import (
	"slices"
	"sync"
)

// segmentSize is the unit in which a stream's frames are queued and sent.
const segmentSize = 128 << 10

// A segment is a part of a stream. A frame can span several.
type segment struct {
	buf [segmentSize]byte
	n   int
}

// segments is shared by all streams, so that an idle stream holds no buffer, and a busy one leaves no
// garbage.
var segments = sync.Pool{New: func() any { return new(segment) }}

func (seg *segment) bytes() []byte { return seg.buf[:seg.n] }

// release returns the segment to the pool.
func (seg *segment) release() {
	seg.n = 0
	segments.Put(seg)
}

// A sendQueue holds the encoded frames that have not been sent. The zero value is empty.
type sendQueue struct {
	segments []*segment
	size     int // in bytes
}

// push adds a frame.
func (q *sendQueue) push(f frame) {
	var header [headerSize]byte
	q.write(f.appendHeader(header[:0]))
	q.write(f.data)
}

func (q *sendQueue) write(p []byte) {
	q.size += len(p)
	for len(p) > 0 {
		last := q.lastWithRoom()
		n := copy(last.buf[last.n:], p)
		last.n += n
		p = p[n:]
	}
}

// lastWithRoom returns the last segment, after adding one if that is full.
func (q *sendQueue) lastWithRoom() *segment {
	if n := len(q.segments); n > 0 && q.segments[n-1].n < segmentSize {
		return q.segments[n-1]
	}

	seg := segments.Get().(*segment)
	q.segments = append(q.segments, seg)
	return seg
}

// pop removes the first segment, which the caller must release. It returns nil if the queue is empty.
func (q *sendQueue) pop() *segment {
	if len(q.segments) == 0 {
		return nil
	}

	first := q.segments[0]
	q.segments = slices.Delete(q.segments, 0, 1)
	q.size -= first.n
	return first
}
