package volumetest

import (
	"fmt"
	"slices"
	"strings"
)

// Data is the content of a simulated volume: the increasing sequence numbers of all acknowledged
// writes, stored as ranges.
type Data []Range

// Range is the numbers from From to To, inclusive.
type Range struct{ From, To int64 }

// With returns the data after one more write.
func (d Data) With(n int64) Data {
	if last := len(d) - 1; last >= 0 && d[last].To == n-1 {
		d = slices.Clone(d) // replicas share the old slice
		d[last].To = n
		return d
	}
	return append(slices.Clone(d), Range{n, n})
}

// Len returns the number of writes.
func (d Data) Len() (n int64) {
	for _, r := range d {
		n += r.To - r.From + 1
	}
	return n
}

// Last returns the last write, or 0 if there is none.
func (d Data) Last() int64 {
	if len(d) == 0 {
		return 0
	}
	return d[len(d)-1].To
}

// Until returns the writes up to and including n.
func (d Data) Until(n int64) Data {
	var out Data
	for _, r := range d {
		if r.From <= n {
			out = append(out, Range{r.From, min(r.To, n)})
		}
	}
	return out
}

// IsPrefixOf reports whether other starts with exactly the writes in d.
func (d Data) IsPrefixOf(other Data) bool { return slices.Equal(d, other.Until(d.Last())) }

func (d Data) String() string {
	var out []string
	for _, r := range d {
		out = append(out, fmt.Sprintf("%d-%d", r.From, r.To))
	}
	return "[" + strings.Join(out, " ") + "]"
}
