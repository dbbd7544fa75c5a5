package backend

import (
	"context"
	"errors"
	"time"
)

// maxPaceDelay limits how far Pace lets a watching call lag behind.
const maxPaceDelay = 200 * time.Millisecond

// Pace delays the next evaluation of a call that reacts to every change, in proportion to how long
// the last one took. Each evaluation reads all Pods, so without a delay the cost of starting many
// Pods at once would be quadratic.
func Pace(ctx context.Context, took time.Duration) {
	select {
	case <-ctx.Done():
	case <-time.After(min(30*took, maxPaceDelay)):
	}
}

var ErrTimedOut = errors.New("timed out")
