package minheap

import (
	"runtime/debug"
	"testing"
)

func TestRestore(t *testing.T) {
	const usual = 100
	defer debug.SetGCPercent(debug.SetGCPercent(usual))

	for current, want := range map[int]int{firstPercent: usual, 20: 20} {
		debug.SetGCPercent(current)
		restore(usual)
		if got := debug.SetGCPercent(usual); got != want {
			t.Errorf("restore changed %d%% to %d%%, want %d%%", current, got, want)
		}
	}
}
