package leader

import (
	"context"

	"github.com/skein-dev/skein/agent/leader/releases"
	"github.com/skein-dev/skein/consensus"
)

// JudgeMove waits for the verdict on projects that have moved in from Docker.
func (l *Leader) JudgeMove(ctx context.Context, req releases.MoveRequest) (releases.MoveResult, error) {
	r := l.active()
	if r == nil {
		return releases.MoveResult{}, consensus.ErrNotLeader
	}
	return r.releases.JudgeMove(ctx, req)
}
