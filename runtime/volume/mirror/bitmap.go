package mirror

import (
	"bytes"
	"iter"
	"math/bits"
)

// regionSize is the number of bytes that one bit of a bitmap covers. It is part of the stored format
// and of the protocol.
const regionSize = 4 << 20

// A bitmap has one bit for each region of a volume.
type bitmap []byte

func regions(size int64) int { return int((size + regionSize - 1) / regionSize) }

func newBitmap(size int64) bitmap { return make(bitmap, (regions(size)+7)/8) }

func fullBitmap(size int64) bitmap { return bytes.Repeat([]byte{0xff}, (regions(size)+7)/8) }

// span returns the first and the last region of a range of bytes.
func span(off, n int64) (first, last int) {
	return int(off / regionSize), int((off + n - 1) / regionSize)
}

func (b bitmap) has(region int) bool { return b[region/8]&(1<<(region%8)) != 0 }
func (b bitmap) set(region int)      { b[region/8] |= 1 << (region % 8) }
func (b bitmap) unset(region int)    { b[region/8] &^= 1 << (region % 8) }

// grown returns b, extended with zeros to cover size bytes.
func (b bitmap) grown(size int64) bitmap {
	return append(b, make(bitmap, max(0, (regions(size)+7)/8-len(b)))...)
}

// union returns a bitmap of b's length with the bits of both.
func (b bitmap) union(other bitmap) bitmap {
	out := bytes.Clone(b)
	for i := range min(len(b), len(other)) {
		out[i] |= other[i]
	}
	return out
}

// intersect returns b without the bits that other lacks. Bits beyond other's length are kept.
func (b bitmap) intersect(other bitmap) bitmap {
	out := bytes.Clone(b)
	for i := range min(len(b), len(other)) {
		out[i] &= other[i]
	}
	return out
}

func (b bitmap) count() (n int) {
	for _, v := range b {
		n += bits.OnesCount8(v)
	}
	return n
}

// all yields the regions whose bits are set, in order.
func (b bitmap) all() iter.Seq[int] {
	return func(yield func(int) bool) {
		for region := range 8 * len(b) {
			if b.has(region) && !yield(region) {
				return
			}
		}
	}
}
