package node

import (
	"context"
	"time"

	"github.com/skein-dev/skein/runtime/volume"
)

// deletionPoll is how often a mount in progress checks whether its Pod was deleted.
const deletionPoll = time.Second

// mountManual mounts a volume that may be on an NFS server. The worker cannot handle a Pod
// deletion while it is starting a container, so mountManual abandons a hanging mount once the Pod
// should no longer run.
func (w *podWorker) mountManual(ctx context.Context, container string, number int, v volume.Manual, sub string) (string, error) {
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	go func() {
		poll := time.NewTicker(deletionPoll)
		defer poll.Stop()
		for {
			select {
			case <-ctx.Done():
				return
			case <-poll.C:
				if w.unwanted() {
					cancel(errUnwanted)
				}
			}
		}
	}()
	return w.node.cfg.Volumes.Manual(ctx, string(w.uid), container, number, v, sub)
}
