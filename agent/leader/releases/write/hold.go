package write

import (
	"context"

	appsv1 "k8s.io/api/apps/v1"

	"github.com/skein-dev/skein/agent/leader/releases/history"
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/consensus/state"
)

// TakeOverData makes the present revision of a held workload the owner of its data. No earlier revision can
// start again by itself, or gets a snapshot of that data.
func (c *Client) TakeOverData(ctx context.Context, key state.Key) error {
	if err := c.ForgetFallbacks(ctx, key); err != nil {
		return err
	}

	workload, err := c.live.NewObserver(key.Namespace).Get(key)
	d, isDeployment := workload.(*appsv1.Deployment)
	if !isDeployment || len(object.MountsOf(c.term.Store, d).WritableClaims()) == 0 {
		return err
	}

	own, err := object.HistoryOf(c.term.Store, d)
	if err != nil {
		return err
	}
	own.Reverted = c.live.DesiredHash(d)
	return c.histories.Commit(ctx, &history.Copy{History: own})
}
