package process

import (
	"errors"
	"testing"
)

func TestOperationRunsOnceInEachEpoch(t *testing.T) {
	t.Parallel()
	errFull := errors.New("no room")
	runs := 0
	do := func() error {
		runs++
		return errFull
	}

	var ops operations
	for _, step := range []struct {
		epoch    uint64
		id       string
		wantRuns int
	}{
		{1, "a", 1},
		{1, "a", 1},
		{1, "b", 2},
		{1, "a", 2}, // from an assignment that is out of date
		{2, "a", 3},
	} {
		err := ops.once(step.epoch, step.id, do)()
		if runs != step.wantRuns || !errors.Is(err, errFull) {
			t.Errorf("%s in epoch %d: %d runs and %v, want %d and %v", step.id, step.epoch, runs, err, step.wantRuns, errFull)
		}
	}
}
