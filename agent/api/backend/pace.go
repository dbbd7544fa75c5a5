package backend

import (
	"context"
	"errors"
	"time"
)

// maxPaceDelay is the longest delay that Pace imposes.
const maxPaceDelay = 200 * time.Millisecond

// Pace delays a call that reevaluates the cluster's state on every change. The delay is
// proportional to took, the duration of the last evaluation. Each evaluation reads all Pods, so
// without a delay the cost of starting many Pods at once would be quadratic.
func Pace(ctx context.Context, took time.Duration) {
	select {
	case <-ctx.Done():
	case <-time.After(min(30*took, maxPaceDelay)):
	}
}

var ErrTimedOut = errors.New("timed out")
