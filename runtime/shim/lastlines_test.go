package shim

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"
)

// addNumberedLines writes at least size bytes of lines, in frames that end in the middle of a line.
func (p fakeLog) addNumberedLines(lines []string, size int) []string {
	var text strings.Builder
	for text.Len() < size {
		line := fmt.Sprintf("%09d %s", len(lines), strings.Repeat("x", 990))
		lines = append(lines, line)
		text.WriteString(line + "\n")
	}

	var frames [][]byte
	for data := range slices.Chunk([]byte(text.String()), 50_003) {
		frames = append(frames, frame(Stdout, 1, string(data)))
	}
	p.add(frames...)
	return lines
}

func TestTailOfLargeLog(t *testing.T) {
	t.Parallel()
	d := newDir(t)
	log := newFakeLog(t, d, "c")
	log.add(Position{File: 7, Lines: 100}.Frame())
	lines := log.addNumberedLines(nil, minSearched)
	log.rotate()
	log.add(Position{File: 8, Lines: 100 + int64(len(lines))}.Frame())
	lines = log.addNumberedLines(lines, 10_000)

	// These are in the newer file, in both files, beyond the first window, and beyond all windows.
	for _, tail := range []int{0, 3, 100, 2000, len(lines) - 1, len(lines) + 1} {
		got := []string{}
		err := d.ReadLog(t.Context(), "c", ReadOptions{Tail: int64(tail)}, func(l Line) error {
			got = append(got, string(l.Text))
			return nil
		})
		if err != nil {
			t.Fatal(err)
		}

		if want := lines[max(0, len(lines)-tail):]; !cmp.Equal(got, want) {
			t.Errorf("tail %d: got %d lines, want the last %d", tail, len(got), len(want))
		}
	}
}
