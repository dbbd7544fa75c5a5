package verdict

import (
	"cmp"
	"slices"
	"time"
)

// A Budget limits how many Pods the leader moves. A move is the replacement of a Pod whose node was
// declared lost. The Budget is a token bucket whose capacity is the allowance (see Allowance), and
// which refills in a minute. The zero Budget is full.
type Budget struct {
	allowance int       // capacity, as of when the bucket was last full
	spent     float64   // tokens used; never negative
	at        time.Time // when spent was last updated
}

// minMoves is the minimum allowance per minute.
const minMoves = 64

// Allowance returns how many Pods may be moved per minute, given the Pod count of each node,
// including lost nodes. The allowance covers the two fullest nodes, so that the loss of any two
// nodes is never throttled.
func Allowance(perNode []int) int {
	sorted := slices.Clone(perNode)
	slices.SortFunc(sorted, func(a, b int) int { return cmp.Compare(b, a) })
	sum := 0
	for _, n := range sorted[:min(2, len(sorted))] {
		sum += n
	}
	return max(sum, minMoves)
}

// Left returns how many Pods may be moved now, given the current allowance per minute. A new
// allowance takes effect only when the bucket is full. Otherwise moved Pods would raise the limit
// by filling up other nodes.
func (b *Budget) Left(now time.Time, allowance int) int {
	if elapsed := now.Sub(b.at); elapsed > 0 {
		b.spent = max(b.spent-elapsed.Minutes()*float64(b.allowance), 0)
		b.at = now
	}
	if b.spent == 0 {
		b.allowance = allowance
	}
	return max(int(float64(b.allowance)-b.spent+1e-6), 0)
}

// Allowance returns the allowance per minute in effect at the last call to Left.
func (b *Budget) Allowance() int { return b.allowance }

// Spend records the given number of moves. The number must not exceed the result of Left.
func (b *Budget) Spend(moves int) { b.spent += float64(moves) }
