package consensus

import (
	"context"
	"time"

	"github.com/skein-dev/skein/consensus/state"
)

// historyMinutes is how long the store keeps a change for readers that resume.
const historyMinutes = 5

// expireHistory discards old changes until ctx is done. Without it, a slow but steady writer would
// fill the store's ring and keep it full.
func expireHistory(ctx context.Context, store *state.Store) {
	ticker := time.NewTicker(time.Minute)
	defer ticker.Stop()
	var indexes [historyMinutes]uint64 // the store's index at each of the last ticks
	for i := 0; ; i = (i + 1) % len(indexes) {
		select {
		case <-ctx.Done():
			return
		case <-ticker.C:
			store.Forget(indexes[i])
			indexes[i] = store.Index()
		}
	}
}
