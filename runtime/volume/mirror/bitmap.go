package mirror

import (
	"bytes"
	"encoding/binary"
	"iter"
	"math/bits"

	"github.com/skein-dev/skein/runtime/volume/mirror/sums"
)

// regionSize is the number of bytes that one bit of a bitmap covers. It is part of the stored format
// and of the protocol.
const regionSize = sums.RegionSize

// regionsPerByte is the number of regions that one byte of a bitmap covers.
const regionsPerByte = 8

// A bitmap has one bit for each region of a volume, least significant bit first.
type bitmap []byte

// regions returns the number of regions in a volume of size bytes. The last may be incomplete.
func regions(size int64) int { return int((size + regionSize - 1) / regionSize) }

// regionStart returns the offset of a region's first byte.
func regionStart(region int) int64 { return int64(region) * regionSize }

// bitmapLen returns the length of the bitmap for a volume of size bytes.
func bitmapLen(size int64) int { return (regions(size) + regionsPerByte - 1) / regionsPerByte }

func newBitmap(size int64) bitmap { return make(bitmap, bitmapLen(size)) }

// fullBitmap returns a bitmap with all bits set, including any beyond the end of the volume.
func fullBitmap(size int64) bitmap { return bytes.Repeat([]byte{0xff}, bitmapLen(size)) }

// span returns the first and the last region of a range of bytes.
func span(off, n int64) (first, last int) {
	return int(off / regionSize), int((off + n - 1) / regionSize)
}

// byteOf returns the index of the byte that holds a region's bit.
func byteOf(region int) int { return region / regionsPerByte }

// maskOf returns a region's bit within its byte.
func maskOf(region int) byte { return 1 << (region % regionsPerByte) }

func (b bitmap) has(region int) bool { return b[byteOf(region)]&maskOf(region) != 0 }
func (b bitmap) set(region int)      { b[byteOf(region)] |= maskOf(region) }
func (b bitmap) unset(region int)    { b[byteOf(region)] &^= maskOf(region) }

// capacity returns the number of regions that b has bits for.
func (b bitmap) capacity() int { return len(b) * regionsPerByte }

func (b bitmap) clone() bitmap { return bytes.Clone(b) }

// grown returns b, extended with zeros to cover size bytes.
func (b bitmap) grown(size int64) bitmap {
	missing := max(0, bitmapLen(size)-len(b))
	return append(b, make(bitmap, missing)...)
}

// truncated clears the bits beyond the end of a volume of size bytes, and returns b shortened to
// that volume.
func (b bitmap) truncated(size int64) bitmap {
	for region := regions(size); region < b.capacity(); region++ {
		b.unset(region)
	}
	return b[:bitmapLen(size)]
}

// union returns a bitmap of b's length with the bits of both.
func (b bitmap) union(other bitmap) bitmap {
	out := b.clone()
	for i := range min(len(b), len(other)) {
		out[i] |= other[i]
	}
	return out
}

// intersect returns b without the bits that other lacks. Bits beyond other's length are kept.
func (b bitmap) intersect(other bitmap) bitmap {
	out := b.clone()
	for i := range min(len(b), len(other)) {
		out[i] &= other[i]
	}
	return out
}

// isSubsetOf reports whether other has all bits of b.
func (b bitmap) isSubsetOf(other bitmap) bool {
	common := min(len(b), len(other))
	for i := range common {
		if b[i]&^other[i] != 0 {
			return false
		}
	}
	return isZero(b[common:])
}

// unsetRange clears the bits from the region first up to, but excluding, the region end.
func (b bitmap) unsetRange(first, end int) {
	end = min(end, b.capacity())
	for ; first < end && first%regionsPerByte != 0; first++ {
		b.unset(first)
	}
	for ; first < end && end%regionsPerByte != 0; end-- {
		b.unset(end - 1)
	}
	if first < end {
		clear(b[byteOf(first):byteOf(end)])
	}
}

// pack returns b as runs of equal bytes. Each is a length as a uvarint, followed by the byte.
func (b bitmap) pack() []byte {
	var packed []byte
	for len(b) > 0 {
		n := 1
		for n < len(b) && b[n] == b[0] {
			n++
		}

		packed = binary.AppendUvarint(packed, uint64(n))
		packed = append(packed, b[0])
		b = b[n:]
	}
	return packed
}

// unpackBitmap undoes pack. It returns false unless packed is a bitmap for a volume of size bytes.
func unpackBitmap(packed []byte, size int64) (bitmap, bool) {
	b := newBitmap(size)
	rest := b
	for len(packed) > 0 {
		n, used := binary.Uvarint(packed)
		if used <= 0 || used == len(packed) || n > uint64(len(rest)) {
			return nil, false
		}

		if value := packed[used]; value != 0 {
			for i := range n {
				rest[i] = value
			}
		}
		rest = rest[n:]
		packed = packed[used+1:]
	}
	return b, len(rest) == 0
}

// count returns the number of bits that are set.
func (b bitmap) count() int {
	n := 0
	for _, v := range b {
		n += bits.OnesCount8(v)
	}
	return n
}

// all yields the regions whose bits are set, in order.
func (b bitmap) all() iter.Seq[int] {
	return func(yield func(int) bool) {
		for i := range b {
			for region := i * regionsPerByte; b[i] != 0 && byteOf(region) == i; region++ {
				if b.has(region) && !yield(region) {
					return
				}
			}
		}
	}
}
