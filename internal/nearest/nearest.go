// Package nearest finds the name or label that a person has probably meant by one that does not exist.
// How that is told it leaves to its callers.
package nearest

import (
	"slices"
	"strings"
)

// Name returns the candidate that fewest edits turn word into, of equals the
// one that begins most like it, or nothing if more than a third of its letters
// would have to change.
func Name(word string, candidates []string) string {
	if len(word) > 64 {
		return ""
	}
	best, distance := "", 1+max(1, len(word)/3)
	for _, c := range candidates {
		if strings.EqualFold(c, word) {
			return c
		}
		d := edits(word, c)
		if d < distance || d == distance && best != "" && common(word, c) > common(word, best) {
			best, distance = c, d
		}
	}
	return best
}

// common counts the letters with which both words begin.
func common(a, b string) int {
	n := 0
	for n < min(len(a), len(b)) && a[n] == b[n] {
		n++
	}
	return n
}

// edits counts the letters to insert, delete, replace or swap with their
// neighbour.
func edits(a, b string) int {
	var before, last []int
	row := make([]int, len(b)+1)
	for j := range row {
		row[j] = j
	}
	for i := range len(a) {
		before, last = last, slices.Clone(row)
		row[0] = i + 1
		for j := range len(b) {
			cost := 1
			if a[i] == b[j] {
				cost = 0
			}
			row[j+1] = min(last[j]+cost, last[j+1]+1, row[j]+1)
			if i > 0 && j > 0 && a[i] == b[j-1] && a[i-1] == b[j] {
				row[j+1] = min(row[j+1], before[j-1]+1)
			}
		}
	}
	return row[len(b)]
}
