package backend

import (
	"context"
	"errors"
	"time"
)

// restAtMost bounds for how long a call that looks at every change is behind.
const restAtMost = 200 * time.Millisecond

// Rest waits before the next look of a call that looks at every change, the longer the more the
// last one took: each looks at all Pods, so that many Pods which start together would cost the
// square of their number.
func Rest(ctx context.Context, took time.Duration) {
	select {
	case <-ctx.Done():
	case <-time.After(min(30*took, restAtMost)):
	}
}

var ErrTimedOut = errors.New("it is too late")
