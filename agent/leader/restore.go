package leader

import (
	"context"

	"github.com/skein-dev/skein/agent/leader/volume/restore"
	"github.com/skein-dev/skein/consensus"
)

// PlaceRestore chooses the node for claims that are restored together.
func (l *Leader) PlaceRestore(ctx context.Context, req restore.Request) (restore.Placement, error) {
	r := l.active()
	if r == nil {
		return restore.Placement{}, consensus.ErrNotLeader
	}
	return r.restores.Place(ctx, req)
}
