package freeze

import (
	"errors"
	"testing"

	"github.com/skein-dev/skein/runtime/volume/replication"
)

var errReverted = errors.New("the data is being reverted")

type guardedApp struct {
	app
	reverted bool
}

func (a *guardedApp) WatchReverts([]string) func() error {
	return func() error {
		if a.reverted {
			return errReverted
		}
		return nil
	}
}

func TestRevertFailsARead(t *testing.T) {
	t.Parallel()
	pods := &guardedApp{}
	reads := 0
	read := func(replication.Freezer) error {
		reads++
		pods.reverted = true
		return nil
	}

	if _, err := Run(t.Context(), pods, []string{"v1"}, read); !errors.Is(err, errReverted) {
		t.Errorf("a read during which a revert began returned %v", err)
	}
	if _, err := Run(t.Context(), pods, []string{"v1"}, read); !errors.Is(err, errReverted) || reads != 1 {
		t.Errorf("got %v after %d reads, want no read during a revert", err, reads)
	}
}
