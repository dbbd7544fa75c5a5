package write

import (
	"context"
	"slices"

	appsv1 "k8s.io/api/apps/v1"
	batchv1 "k8s.io/api/batch/v1"
	corev1 "k8s.io/api/core/v1"

	"github.com/skein-dev/skein/agent/leader/releases/history"
	"github.com/skein-dev/skein/agent/leader/releases/observe"
	"github.com/skein-dev/skein/agent/leader/releases/plan"
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/batch"
	"github.com/skein-dev/skein/agent/object/ownership"
	"github.com/skein-dev/skein/agent/object/release"
	"github.com/skein-dev/skein/agent/store"
	"github.com/skein-dev/skein/consensus/state"
)

// A restorer writes the objects of an undo with data. Each of its steps can be repeated.
type restorer struct {
	*Client
	h     *history.Copy
	store *store.Store
	by    Actor
}

// RestoreObjects returns the objects to the target. It reports false if it must wait for Pods.
func (c *Client) RestoreObjects(ctx context.Context, h *history.Copy) (done bool, err error) {
	saved, err := c.histories.ReadContent(h, h.Undo.To)
	if err != nil {
		return false, err
	}
	live, err := c.liveObjects(h)
	if err != nil {
		return false, err
	}
	diff, err := newRestoration(saved, live, h.Numbered(h.Undo.To))
	if err != nil {
		return false, err
	}

	r := &restorer{Client: c, h: h, store: c.cfg.Objects(), by: ClusterActor(ownership.AsUndo(h.Undo.User))}
	if err := r.deleteAll(ctx, diff.remove); err != nil {
		return false, err
	}
	if c.live.HasStoppingWriter(h.History) {
		return false, nil // the target may give its volume to another service
	}
	if err := c.writeAll(ctx, r.by, diff.write); err != nil {
		return false, err
	}
	if err := r.restoreAnnotations(ctx, saved); err != nil {
		return false, err
	}
	if err := r.deleteAll(ctx, diff.removeLast); err != nil {
		return false, err
	}

	if err := r.deleteScheduledRuns(ctx); err != nil {
		return false, err
	}
	return true, r.forgetOtherRevisions(ctx, saved)
}

func (c *Client) liveObjects(h *history.Copy) (plan.Objects, error) {
	if h.IsProject() {
		return c.live.ProjectObjects(h.Namespace, observe.ProjectKinds)
	}
	rollout, err := c.live.RolloutOf(observe.DeploymentKey(h.Namespace, release.DeploymentOf(h.Name)))
	if err != nil {
		return nil, err
	}
	return plan.Objects{rollout.Deployment}, nil
}

// deleteAll deletes objects, and returns once the cache shows that their Pods are terminating.
func (r *restorer) deleteAll(ctx context.Context, keys []state.Key) error {
	for _, key := range keys {
		result, err := r.store.Change(ctx, r.by.Writer, store.Options{}, Deletion(key))
		if err != nil {
			return err
		}
		if result.Gone && key.Kind != object.KindCronJob && slices.Contains(observe.WorkloadKinds, key.Kind) {
			if err := r.term.Cache.Await(ctx, result.Version); err != nil {
				return err
			}
		}
	}
	return nil
}

// restoreAnnotations restores the state that writeAll leaves out, including the local files in each
// reverted claim.
func (r *restorer) restoreAnnotations(ctx context.Context, saved plan.Objects) error {
	for _, obj := range saved {
		if _, isClaim := obj.(*corev1.PersistentVolumeClaim); !isClaim || !r.h.Undo.Reverts(obj.GetName()) {
			continue
		}

		values := annotationsOf(obj, release.AnnotationChecksum, release.AnnotationFileIndex)
		if err := r.annotate(ctx, r.by, object.KeyOf(obj), values); err != nil {
			return err
		}
	}
	return r.restoreRollbacks(ctx, r.by, saved)
}

// deleteScheduledRuns deletes the waiting Jobs of CronJobs. They may have the newer release's template.
func (r *restorer) deleteScheduledRuns(ctx context.Context) error {
	if !r.h.IsProject() {
		return nil
	}

	var keys []state.Key
	for _, row := range r.term.Store.List(object.KindJob, r.h.Namespace, "") {
		job, err := object.Decode[batchv1.Job](row)
		if err != nil {
			return err
		}
		if object.Generated(job) && batch.FinishedCondition(job).Type == "" && r.h.KeepsStopped(job.Spec.Template.Labels) {
			keys = append(keys, row.Key)
		}
	}
	return r.deleteAll(ctx, keys)
}

// forgetOtherRevisions makes the restored revision of each workload the owner of the reverted data.
func (r *restorer) forgetOtherRevisions(ctx context.Context, saved plan.Objects) error {
	for _, obj := range saved.Workloads() {
		if err := r.ForgetFallbacks(ctx, object.KeyOf(obj)); err != nil {
			return err
		}
		if _, ok := obj.(*appsv1.Deployment); !ok {
			continue
		}

		rollout, err := r.live.RolloutOf(object.KeyOf(obj))
		if err != nil {
			return err
		}
		if err := r.markReverted(ctx, rollout.Deployment, r.live.DesiredHash(rollout.Deployment)); err != nil {
			return err
		}
	}
	return nil
}

// markReverted sets History.Reverted for a Deployment that mounts a reverted claim.
func (r *restorer) markReverted(ctx context.Context, d *appsv1.Deployment, hash string) error {
	if !r.h.IsProject() {
		r.h.Reverted = hash // the caller commits it
		return nil
	}
	if !slices.ContainsFunc(object.MountsOf(r.term.Store, d).WritableClaims(), r.h.Undo.Reverts) {
		return nil
	}

	own, err := object.HistoryOf(r.term.Store, d)
	if err != nil {
		return err
	}
	own.Reverted = hash
	return r.histories.Commit(ctx, &history.Copy{History: own})
}

// DeleteScheduledJobs deletes the Jobs of CronJobs that an operation keeps stopped.
func (c *Client) DeleteScheduledJobs(ctx context.Context, h *history.Copy, by Actor) error {
	r := &restorer{Client: c, h: h, store: c.cfg.Objects(), by: by}
	return r.deleteScheduledRuns(ctx)
}
