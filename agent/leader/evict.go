package leader

import (
	"context"

	"github.com/skein-dev/skein/consensus"
	"github.com/skein-dev/skein/consensus/state"
)

// Evict evicts a Pod on behalf of a client. See [disruption.Controller.Evict].
func (l *Leader) Evict(ctx context.Context, pod state.Key, remove func() (uint64, error)) (blocked []string, err error) {
	r := l.active()
	if r == nil {
		return nil, consensus.ErrNotLeader
	}
	return r.disruptions.Evict(ctx, pod, remove)
}
