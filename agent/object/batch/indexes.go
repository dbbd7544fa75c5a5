package batch

import (
	"fmt"
	"iter"
	"slices"
	"strconv"
	"strings"
)

// Indexes is a set of completion indexes, stored as sorted ranges that are neither overlapping nor
// adjacent.
type Indexes []indexRange

type indexRange struct{ first, last int }

// ParseIndexes parses indexes in Kubernetes' format: "1,3-5,7".
func ParseIndexes(text string) (Indexes, error) {
	if text == "" {
		return nil, nil
	}
	var out Indexes
	for part := range strings.SplitSeq(text, ",") {
		from, to, isRange := strings.Cut(part, "-")
		first, err := parseIndex(from)
		last := first
		if err == nil && isRange {
			last, err = parseIndex(to)
		}
		switch {
		case err != nil:
			return nil, err
		case last < first || len(out) > 0 && first <= out[len(out)-1].last:
			return nil, fmt.Errorf("%q: indexes must be ascending and unique, such as 1,3-5,7", part)
		case len(out) > 0 && first == out[len(out)-1].last+1:
			out[len(out)-1].last = last
		default:
			out = append(out, indexRange{first, last})
		}
	}
	return out, nil
}

func parseIndex(text string) (int, error) {
	n, err := strconv.ParseUint(text, 10, 31)
	if err != nil {
		return 0, fmt.Errorf("%q: must be a list of indexes, such as 1,3-5,7", text)
	}
	return int(n), nil
}

// String formats the indexes as Kubernetes does: two consecutive indexes are "1,2", not "1-2".
func (s Indexes) String() string {
	var b strings.Builder
	for i, r := range s {
		if i > 0 {
			b.WriteByte(',')
		}
		b.WriteString(strconv.Itoa(r.first))
		switch r.last - r.first {
		case 0:
			continue
		case 1:
			b.WriteByte(',')
		default:
			b.WriteByte('-')
		}
		b.WriteString(strconv.Itoa(r.last))
	}
	return b.String()
}

// search returns the position of the first range that ends at or after n.
func (s Indexes) search(n int) int {
	i, _ := slices.BinarySearchFunc(s, n, func(r indexRange, n int) int { return r.last - n })
	return i
}

// Has reports whether n is in the set.
func (s Indexes) Has(n int) bool {
	i := s.search(n)
	return i < len(s) && s[i].first <= n
}

// With returns the set with n added. It does not modify s.
func (s Indexes) With(n int) Indexes {
	if s.Has(n) {
		return s
	}
	i := s.search(n)
	out := slices.Insert(slices.Clone(s), i, indexRange{n, n})
	if i+1 < len(out) && out[i+1].first == n+1 {
		out[i].last = out[i+1].last
		out = slices.Delete(out, i+1, i+2)
	}
	if i > 0 && out[i-1].last == n-1 {
		out[i-1].last = out[i].last
		out = slices.Delete(out, i, i+1)
	}
	return out
}

// Len returns the number of indexes.
func (s Indexes) Len() int {
	n := 0
	for _, r := range s {
		n += r.last - r.first + 1
	}
	return n
}

// Common returns the number of indexes that are in both sets.
func (s Indexes) Common(o Indexes) int {
	n := 0
	for _, a := range s {
		for _, b := range o[o.search(a.first):] {
			if b.first > a.last {
				break
			}
			n += min(a.last, b.last) - max(a.first, b.first) + 1
		}
	}
	return n
}

// Below returns the indexes that are less than n.
func (s Indexes) Below(n int) Indexes {
	out := slices.Clone(s[:s.search(n)])
	if i := s.search(n); i < len(s) && s[i].first < n {
		out = append(out, indexRange{s[i].first, n - 1})
	}
	return out
}

// Missing yields, in order, the indexes below n that are in neither set.
func Missing(a, b Indexes, n int) iter.Seq[int] {
	return func(yield func(int) bool) {
		for i := 0; i < n; i++ {
			skipped := true
			for skipped {
				skipped = false
				for _, s := range []Indexes{a, b} {
					if pos := s.search(i); pos < len(s) && s[pos].first <= i {
						i = s[pos].last + 1
						skipped = true
					}
				}
			}
			if i >= n || !yield(i) {
				return
			}
		}
	}
}
