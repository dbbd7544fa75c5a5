package holds

import (
	"context"
	"maps"
	"slices"

	"github.com/skein-dev/skein/agent/cluster/recovery"
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/cluster"
	"github.com/skein-dev/skein/agent/object/release"
	"github.com/skein-dev/skein/consensus/state"
	"github.com/skein-dev/skein/internal/storage/volumename"
	logv1 "github.com/skein-dev/skein/proto/log/v1"
)

// findMissingProjects holds the projects that ran after the recovered state, which does not have them. Their
// next apply then keeps the digests that last ran. It reports whether a node has yet to be searched.
func (c *checker) findMissingProjects(ctx context.Context) (awaitsNodes bool, _ error) {
	last, err := object.LastRecovery(c.Store)
	if last == nil || len(last.Unchecked) == 0 {
		return false, err
	}

	var unchecked []string
	for _, node := range last.Unchecked {
		projects, reported := c.records.NodeRuns(node)
		if !reported && c.Cache.NodeUID(node) != "" {
			unchecked = append(unchecked, node)
		}
		for _, namespace := range slices.Sorted(maps.Keys(projects)) {
			if err := c.holdIfMissing(ctx, last, namespace, projects[namespace]); err != nil {
				return true, err
			}
		}
	}
	if len(unchecked) == len(last.Unchecked) {
		return true, nil
	}

	last.Unchecked = unchecked
	op, err := object.Put(last, object.Version(last))
	if err != nil {
		return true, err
	}
	_, err = c.Commit(ctx, []*logv1.Op{op})
	return len(unchecked) > 0, err
}

func (c *checker) holdIfMissing(ctx context.Context, last *cluster.Recovery, namespace string, runs volumename.Runs) error {
	if !recovery.RanAfter(runs, last.StateAt) || c.Cache.IsTerminating(namespace) {
		return nil
	}
	project, err := recovery.ReadProject(c.Store, namespace)
	if err != nil || project.History.UID != "" || len(project.Workloads) > 0 {
		return err
	}

	var ops []*logv1.Op
	if _, exists := c.Store.Get(state.Key{Kind: object.KindNamespace, Name: namespace}); !exists {
		op, err := object.Put(recovery.NewNamespace(namespace, c.Now()), 0)
		if err != nil {
			return err
		}
		ops = append(ops, op)
	}

	hold := &release.Hold{State: release.HoldStopped, Reason: "the recovered state does not have it", Since: last.At, StateAt: last.StateAt}
	project.Judge(runs, last.StateAt).AddTo(hold)
	project.History.Hold = hold
	op, err := object.PutHistory(project.History, c.Now())
	if err != nil {
		return err
	}
	_, err = c.Commit(ctx, append(ops, op))
	return err
}
