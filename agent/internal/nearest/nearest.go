// Package nearest finds the existing name or label that a mistyped one most likely refers to.
// Callers use the result to build a suggestion.
package nearest

import (
	"slices"
	"strings"
)

// Name returns the candidate with the smallest edit distance from word. Ties go to the longest
// common prefix. It returns "" if more than a third of the letters in word would have to change.
func Name(word string, candidates []string) string {
	if len(word) > 64 {
		return ""
	}
	best := ""
	distance := 1 + max(1, len(word)/3)
	for _, c := range candidates {
		if strings.EqualFold(c, word) {
			return c
		}
		d := editDistance(word, c)
		if d < distance || d == distance && best != "" && commonPrefixLen(word, c) > commonPrefixLen(word, best) {
			best = c
			distance = d
		}
	}
	return best
}

// commonPrefixLen returns the length of the common prefix of a and b.
func commonPrefixLen(a, b string) int {
	n := 0
	for n < min(len(a), len(b)) && a[n] == b[n] {
		n++
	}
	return n
}

// editDistance returns the number of insertions, deletions, substitutions and adjacent
// transpositions that turn a into b.
func editDistance(a, b string) int {
	var prev2, prev []int
	row := make([]int, len(b)+1)
	for j := range row {
		row[j] = j
	}
	for i := range len(a) {
		prev2 = prev
		prev = slices.Clone(row)
		row[0] = i + 1
		for j := range len(b) {
			cost := 1
			if a[i] == b[j] {
				cost = 0
			}
			row[j+1] = min(prev[j]+cost, prev[j+1]+1, row[j]+1)
			if i > 0 && j > 0 && a[i] == b[j-1] && a[i-1] == b[j] {
				row[j+1] = min(row[j+1], prev2[j-1]+1)
			}
		}
	}
	return row[len(b)]
}
