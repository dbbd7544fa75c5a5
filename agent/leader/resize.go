package leader

import (
	"context"
	"time"

	"github.com/skein-dev/skein/consensus"
)

// resizeTimeout limits the wait for the turn, and then the wait for the cache.
const resizeTimeout = 10 * time.Second

// Resize calls commit while no controller places Pods. commit changes the resources of a Pod, and
// returns the version of the Pod's row, or 0 if it stored nothing.
//
// A binding is therefore either planned with the new requests, or precedes them in the log. In the
// second case, the node counts the bound Pod and defers the resize if it does not fit.
func (l *Leader) Resize(ctx context.Context, commit func() (uint64, error)) error {
	r := l.active()
	if r == nil {
		return consensus.ErrNotLeader
	}
	ctx, cancel := context.WithTimeout(ctx, resizeTimeout)
	defer cancel()
	release, err := r.TakeTurn(ctx)
	if err != nil {
		return err
	}
	defer release()
	index, err := commit()
	if err != nil {
		return err
	}
	// The resize is stored, so the cache must apply it even if the client disconnects.
	ctx, cancel = context.WithTimeout(context.WithoutCancel(ctx), resizeTimeout)
	defer cancel()
	return r.Cache.Await(ctx, index)
}
