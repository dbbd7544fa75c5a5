package releases

import (
	"cmp"
	"context"

	appsv1 "k8s.io/api/apps/v1"

	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/consensus/state"
	logv1 "github.com/skein-dev/skein/proto/log/v1"
)

// forgetFallbacks makes the revision that a workload is about to run its only healthy one. The others
// were healthy on other data, so neither a rollback nor a rolling update may start them. The workload
// must be held.
func (c *Controller) forgetFallbacks(ctx context.Context, key state.Key) error {
	endTurn, err := c.term.TakeTurn(ctx)
	if err != nil {
		return err
	}
	defer endTurn()

	workload, err := c.newObserver(key.Namespace).get(key)
	if workload == nil {
		return err
	}

	hash := "" // a DaemonSet's revision becomes healthy again when its Pods are ready
	if d, ok := workload.(*appsv1.Deployment); ok {
		hash = cmp.Or(c.rollbackHash(d), c.desiredHash(d))
	}
	for _, row := range c.term.Store.List(object.KindRevision, key.Namespace, object.OwnerIndex(string(workload.GetUID()))) {
		rev, err := object.Decode[object.Revision](row)
		if err != nil {
			return err
		}
		if rev.Hash() == hash || rev.Status.Healthy == nil {
			continue
		}

		rev.Status.Healthy = nil
		op, err := object.Put(rev, object.Version(rev))
		if err != nil {
			return err
		}
		if _, err := c.term.Commit(ctx, []*logv1.Op{op}); err != nil {
			return err
		}
	}
	return nil
}

func (c *Controller) desiredHash(d *appsv1.Deployment) string {
	return object.DesiredRevisionOf(d, c.term.Store.Get, object.ContentHash(c.term.Sealer)).Hash
}
