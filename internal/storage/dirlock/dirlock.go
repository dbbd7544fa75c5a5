// Package dirlock lets the agent and a command on its host take turns in a directory. The kernel
// releases a lock when its process exits.
package dirlock

import (
	"context"
	"errors"
	"time"
)

// ErrHeld means that the directory is locked already.
var ErrHeld = errors.New("the directory is locked")

const pollInterval = 5 * time.Millisecond

// Lock is like TryLock, but waits for the lock.
func Lock(ctx context.Context, dir string) (unlock func(), _ error) {
	for {
		unlock, err := TryLock(dir)
		if !errors.Is(err, ErrHeld) {
			return unlock, err
		}

		select {
		case <-ctx.Done():
			return nil, ctx.Err()
		case <-time.After(pollInterval):
		}
	}
}
