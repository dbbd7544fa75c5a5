// Package sparsetar writes the sparse files of a volume archive, without reading or hashing their holes. The
// nodes and the CLI share it. docs/reference/backups.md describes the format.
package sparsetar

import (
	"cmp"
	"slices"
)

// A Part is a region of a file that contains data.
type Part struct{ Offset, Length int64 }

// DataBytes returns the length of all parts.
func DataBytes(parts []Part) (n int64) {
	for _, p := range parts {
		n += p.Length
	}
	return n
}

// Join merges parts across the smallest holes until at most limit remain.
func Join(parts []Part, limit int) []Part {
	if len(parts) <= limit {
		return parts
	}
	gap := func(i int) int64 { return parts[i].Offset - parts[i-1].Offset - parts[i-1].Length }
	starts := make([]int, 0, len(parts)) // the parts that follow a hole
	for i := 1; i < len(parts); i++ {
		starts = append(starts, i)
	}
	slices.SortStableFunc(starts, func(a, b int) int { return cmp.Compare(gap(b), gap(a)) })
	starts = starts[:limit-1]
	slices.Sort(starts)
	joined := make([]Part, 0, limit)
	first := 0
	for _, next := range append(starts, len(parts)) {
		last := parts[next-1]
		joined = append(joined, Part{parts[first].Offset, last.Offset + last.Length - parts[first].Offset})
		first = next
	}
	return joined
}

// BlockParts returns at most MaxParts regions that cover a file's blocks with data.
func BlockParts(size, blockSize int64, hasData func(block int) bool) []Part {
	var parts []Part
	for offset := int64(0); offset < size; offset += blockSize {
		if !hasData(int(offset / blockSize)) {
			continue
		}

		if n := len(parts); n == 0 || parts[n-1].Offset+parts[n-1].Length != offset {
			parts = append(parts, Part{Offset: offset})
		}
		parts[len(parts)-1].Length += min(blockSize, size-offset)
	}
	return Join(parts, MaxParts)
}
