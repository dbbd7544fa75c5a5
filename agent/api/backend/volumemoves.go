package backend

import (
	"context"

	"github.com/skein-dev/skein/consensus/state"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

// VolumeMoves take data to other nodes, where this agent leads.
type VolumeMoves interface {
	// MoveVolume has the data of a claim go to a node; empty: where it fits best. It answers with
	// the node.
	MoveVolume(ctx context.Context, claim state.Key, to string) (string, error)
	// FailoverVolume fails a claim over to its replica, or to the data of an earlier owner. It
	// returns a description of what is lost.
	FailoverVolume(ctx context.Context, claim state.Key, req *skeinv1.FailoverVolumeRequest) (string, error)
	// PlaceVolumes hears what a node has on its disk, and returns the generations of those volumes
	// that others own.
	PlaceVolumes(ctx context.Context, node string, has *skeinv1.PlaceVolumesRequest) (others map[string]int64, err error)
}
