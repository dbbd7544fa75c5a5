package pathmoves

import (
	"context"
	"time"

	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/consensus/state"
	"github.com/skein-dev/skein/internal/project/inplace"
)

// leftoverInterval is how often a node checks for the copies of a canceled move back. Their disk may be
// mounted after the agent has started.
const leftoverInterval = time.Minute

// RemoveLeftovers deletes the incomplete copies of the moves back that were canceled while this node was
// down. It runs on every node until ctx is done.
func (s *Server) RemoveLeftovers(ctx context.Context) error {
	watch := s.Local().Changed(state.Selector{Kind: object.KindProjectPlacement})
	defer watch.Close()

	for {
		var again <-chan time.Time
		for _, v := range s.canceledReturns() {
			again = time.After(leftoverInterval)
			if err := moveOf(v).CancelStage(); err != nil {
				s.Log.Warn("cannot delete the incomplete copy of a host path", "path", v.Path, "err", err)
			}
		}

		select {
		case <-ctx.Done():
			return nil
		case <-watch.C():
		case <-again:
		}
	}
}

// canceledReturns lists this node's paths whose last move back was canceled. An outdated placement does no
// harm, because each move has its own copy.
func (s *Server) canceledReturns() (volumes []inplace.Volume) {
	placements, _ := object.PlacementsOn(s.Local(), s.Cfg.Name) // admission reports errors
	for _, p := range placements {
		move := p.Status.Move
		if move != nil && move.Back && move.Phase == inplace.Ended && move.Error != "" {
			volumes = append(volumes, move.Volumes...)
		}
	}
	return volumes
}
