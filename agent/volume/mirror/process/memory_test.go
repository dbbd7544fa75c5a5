package process

import "testing"

func TestMemoryIsReleasedOnceAfterWork(t *testing.T) {
	t.Parallel()
	var history allocationHistory
	var total uint64
	for i, step := range []struct {
		mebibytes uint64
		want      bool
	}{
		{100, false},
		{0, false},
		{50, false}, // the pause was too short
		{1, false},
		{1, true},
		{0, false}, // there is nothing to release
		{3, false},
		{0, false},
		{0, false},
		{1, true}, // the garbage of small tasks adds up
	} {
		total += step.mebibytes << 20
		if got := history.add(total); got != step.want {
			t.Errorf("at sample %d, the release is due: got %t, want %t", i, got, step.want)
		}
	}
}
