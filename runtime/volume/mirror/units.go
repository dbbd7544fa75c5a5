package mirror

import (
	"iter"
	"math/bits"
)

// unitSize is the unit in which a thin image allocates space. It is small because ext4 scatters its
// metadata. A region has 64 units.
const unitSize = regionSize / 64

func unitStart(off int64) int64 { return off / unitSize * unitSize }

func unitEnd(off int64) int64 { return unitStart(off + unitSize - 1) }

// A unitSet has a bit for each unit of a region, by the region's number. It takes about 10 MB for
// a TiB of data. Its methods take the range of bytes from start to end.
type unitSet map[int]uint64

// unitMasks yields each region of a range, with the bits of the units that the range touches.
func unitMasks(start, end int64) iter.Seq2[int, uint64] {
	return func(yield func(int, uint64) bool) {
		for off := start; off < end; {
			region := int(off / regionSize)
			if !yield(region, unitMask(region, start, end)) {
				return
			}
			off = regionStart(region + 1)
		}
	}
}

// unitMask returns the bits of the units of a region that a range touches.
func unitMask(region int, start, end int64) uint64 {
	base := regionStart(region)
	from := min(max(start-base, 0), regionSize)
	to := min(max(end-base, 0), regionSize)
	if from >= to {
		return 0
	}

	count := (unitEnd(to) - unitStart(from)) / unitSize
	return (1<<count - 1) << (from / unitSize)
}

// firstMissing returns the start of the first unit that a range touches and the set lacks.
func (s unitSet) firstMissing(start, end int64) (off int64, found bool) {
	for region, mask := range unitMasks(start, end) {
		if missing := mask &^ s[region]; missing != 0 {
			return regionStart(region) + int64(bits.TrailingZeros64(missing))*unitSize, true
		}
	}
	return 0, false
}

// add adds the units that a range touches.
func (s unitSet) add(start, end int64) {
	for region, mask := range unitMasks(start, end) {
		s[region] |= mask
	}
}

// remove removes the units that a range touches. Its time is limited by the size of the set.
func (s unitSet) remove(start, end int64) {
	if (end-start)/regionSize > int64(len(s)) {
		for region := range s {
			s.unset(region, unitMask(region, start, end))
		}
		return
	}

	for region, mask := range unitMasks(start, end) {
		s.unset(region, mask)
	}
}

func (s unitSet) unset(region int, mask uint64) {
	if rest := s[region] &^ mask; rest != 0 {
		s[region] = rest
	} else {
		delete(s, region)
	}
}

// runBefore returns the length of the run of units that ends at the start of a unit, up to limit.
func (s unitSet) runBefore(off, limit int64) int64 {
	var run int64
	for run < min(limit, off) {
		if _, missing := s.firstMissing(off-run-unitSize, off-run); missing {
			break
		}
		run += unitSize
	}
	return run
}
