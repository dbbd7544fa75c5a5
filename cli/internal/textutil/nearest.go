package textutil

// Nearest returns the word closest to a mistyped one, or "" if none is close. The edit distance may
// be at most a third of the length of the mistyped word, or one if that word is short.
func Nearest(typed string, words []string) string {
	best := ""
	limit := max(1, len(typed)/3)
	for _, word := range words {
		if d := distance(typed, word); d <= limit && d < len(word) && (best == "" || d < limit) {
			best = word
			limit = d
		}
	}
	return best
}

// distance returns the number of insertions, deletions, substitutions and adjacent swaps that turn
// a into b (optimal string alignment).
func distance(a, b string) int {
	rows := [3][]int{make([]int, len(b)+1), make([]int, len(b)+1), make([]int, len(b)+1)}
	for j := range rows[0] {
		rows[0][j] = j
	}
	for i := 1; i <= len(a); i++ {
		row, above, twoAbove := rows[i%3], rows[(i+2)%3], rows[(i+1)%3]
		row[0] = i
		for j := 1; j <= len(b); j++ {
			cost := 1
			if a[i-1] == b[j-1] {
				cost = 0
			}
			row[j] = min(above[j]+1, row[j-1]+1, above[j-1]+cost)
			if i > 1 && j > 1 && a[i-1] == b[j-2] && a[i-2] == b[j-1] {
				row[j] = min(row[j], twoAbove[j-2]+1)
			}
		}
	}
	return rows[len(a)%3][len(b)]
}
