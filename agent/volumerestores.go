package agent

import (
	"context"

	"github.com/skein-dev/skein/agent/api/backend"
	"github.com/skein-dev/skein/agent/leader/volume/restore"
)

// restorePlacer connects the API to the leader's placement of restores.
type restorePlacer struct{ agent *Agent }

func (r restorePlacer) PlaceRestore(ctx context.Context, req backend.RestoreRequest) (backend.RestorePlacement, error) {
	placement, err := r.agent.duties.PlaceRestore(ctx, restore.Request(req))
	return backend.RestorePlacement(placement), err
}
