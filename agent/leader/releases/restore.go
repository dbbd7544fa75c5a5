package releases

import (
	"context"
	"slices"

	appsv1 "k8s.io/api/apps/v1"
	batchv1 "k8s.io/api/batch/v1"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/batch"
	"github.com/skein-dev/skein/agent/object/manifest"
	"github.com/skein-dev/skein/agent/object/ownership"
	"github.com/skein-dev/skein/agent/object/release"
	"github.com/skein-dev/skein/agent/store"
	"github.com/skein-dev/skein/consensus"
	"github.com/skein-dev/skein/consensus/state"
	logv1 "github.com/skein-dev/skein/proto/log/v1"
)

// Annotations in which "skein apply" records the local files that it has copied into a claim. They
// describe the data, so they return with it.
const (
	annotationChecksum  = "compose.skein.dev/folder"
	annotationFileIndex = "compose.skein.dev/file-index"
)

// maxBatchBytes leaves room in a transaction for the managed fields.
const maxBatchBytes = consensus.MaxTxnBytes / 3

// A restoration is the difference between the live objects and those of an earlier release.
type restoration struct {
	remove     []state.Key // first, because they may hold ports, hosts and volumes
	write      []*manifest.Saved
	removeLast []state.Key // configuration that the live workloads refer to
}

// newRestoration compares the objects. It may modify those in saved.
func newRestoration(saved, live objects) (*restoration, error) {
	r := &restoration{}
	for _, obj := range live {
		switch key := object.KeyOf(obj); {
		case saved.find(key) != nil, key.Kind == object.KindPersistentVolumeClaim:
		case key.Kind == object.KindSecret && obj.GetLabels()[release.LabelEnv] != "":
			// Later Revisions refer to the values, and CI may have no other copy of them. Without
			// the project's key, the next apply would restart services and run migrations again.
		case key.Kind == object.KindSecret, key.Kind == object.KindConfigMap:
			r.removeLast = append(r.removeLast, key)
		default:
			r.remove = append(r.remove, key)
		}
	}

	for _, obj := range saved {
		key := object.KeyOf(obj)
		current := live.find(key)
		switch obj := obj.(type) {
		case *corev1.PersistentVolumeClaim:
			continue
		case *appsv1.Deployment:
			obj.Spec.Paused = false // a paused Deployment would keep running the newer revision
		case *batchv1.Job: // it is created with its saved status, so a finished Job does not run again
			if job, ok := current.(*batchv1.Job); ok {
				if batch.FinishedCondition(job).Type == batch.FinishedCondition(obj).Type {
					continue
				}
				r.remove = append(r.remove, key)
			}
		}
		keepRestart(obj, current)

		row, err := manifest.Preview(obj)
		if err != nil {
			return nil, err
		}
		item, err := manifest.FromSnapshot(row)
		if err != nil {
			return nil, err
		}
		if item != nil {
			r.write = append(r.write, item)
		}
	}
	return r, nil
}

// keepRestart keeps an undo from restarting a workload that has only been restarted since the
// release. current may be nil.
func keepRestart(saved, current object.Object) {
	template, isWorkload := object.PodTemplateOf(saved)
	if !isWorkload || current == nil || saved.GetAnnotations()[object.AnnotationRollbackTarget] != "" {
		return
	}
	running, _ := object.PodTemplateOf(current)
	if object.ProgramHash(template) == object.ProgramHash(running) {
		template.Meta.Annotations = running.Meta.Annotations
	}
}

// needsRemoval reports whether an object may be admitted only once others have been removed.
func (r *restoration) needsRemoval(key state.Key) bool {
	sharesResources := key.Kind == object.KindService || key.Kind == object.KindIngress
	return slices.ContainsFunc(r.remove, func(other state.Key) bool { return other == key || sharesResources && other.Kind == key.Kind })
}

// A restorer writes the objects of an undo. Each of its steps can be repeated.
type restorer struct {
	*Controller
	h     *history
	store *store.Store
	by    store.Writer
}

// restoreObjects returns the objects to the target. It reports false if it must wait for Pods.
func (c *Controller) restoreObjects(ctx context.Context, h *history) (done bool, err error) {
	saved, err := c.readContent(h, h.Undo.To)
	if err != nil {
		return false, err
	}
	live, err := c.liveObjects(h)
	if err != nil {
		return false, err
	}
	plan, err := newRestoration(saved, live)
	if err != nil {
		return false, err
	}

	r := &restorer{Controller: c, h: h, store: c.cfg.Objects(), by: store.Cluster(ownership.AsUndo(h.Undo.User))}
	if err := r.deleteAll(ctx, plan.remove); err != nil {
		return false, err
	}
	if c.hasStoppingWriter(h) {
		return false, nil // the target may give its volume to another service
	}
	if err := r.writeAll(ctx, plan.write); err != nil {
		return false, err
	}
	if err := r.restoreAnnotations(ctx, saved); err != nil {
		return false, err
	}
	if err := r.deleteAll(ctx, plan.removeLast); err != nil {
		return false, err
	}

	if !h.Undo.WithData() {
		return true, nil
	}
	if err := r.deleteScheduledRuns(ctx); err != nil {
		return false, err
	}
	return true, r.forgetOtherRevisions(ctx, saved)
}

func (c *Controller) liveObjects(h *history) (objects, error) {
	if h.IsProject() {
		return c.projectObjects(h.Namespace, projectKinds)
	}
	rollout, err := c.rolloutOf(deploymentKey(h.Namespace, release.DeploymentOf(h.Name)))
	if err != nil {
		return nil, err
	}
	return objects{rollout.Deployment}, nil
}

// hasStoppingWriter reports whether a terminating Pod of a project still mounts a claim.
func (c *Controller) hasStoppingWriter(h *history) bool {
	c.term.Cache.Lock()
	defer c.term.Cache.Unlock()

	for _, pod := range c.term.Cache.ByNamespace[h.Namespace] {
		inProject := h.IsProject() && pod.Labels[release.LabelProject] == h.Namespace
		if inProject && pod.Deleting && len(pod.Lasting()) > 0 && c.term.Cache.MayRun(pod) {
			return true
		}
	}
	return false
}

func deletion(key state.Key) store.Change {
	return store.Change{Key: key, Delete: &store.DeleteOptions{Propagation: metav1.DeletePropagationBackground}}
}

// deleteAll deletes objects, and returns once the cache shows that their Pods are terminating.
func (r *restorer) deleteAll(ctx context.Context, keys []state.Key) error {
	for _, key := range keys {
		result, err := r.store.Change(ctx, r.by, store.Options{}, deletion(key))
		if err != nil {
			return err
		}
		if result.Gone && key.Kind != object.KindCronJob && slices.Contains(workloadKinds, key.Kind) {
			if err := r.term.Cache.Await(ctx, result.Version); err != nil {
				return err
			}
		}
	}
	return nil
}

// writeAll writes the objects in as few transactions as possible, so that no workload starts a
// revision with the configuration of another release.
func (r *restorer) writeAll(ctx context.Context, items []*manifest.Saved) error {
	for len(items) > 0 {
		n := 1
		for size := items[0].Size; n < len(items) && size+items[n].Size <= maxBatchBytes; n++ {
			size += items[n].Size
		}
		if _, err := r.store.Restore(ctx, r.by, items[:n], nil, false); err != nil {
			return err
		}
		items = items[n:]
	}
	return nil
}

// restoreAnnotations restores the state that writeAll leaves out: the revision that a Deployment
// runs instead of its template, and the local files in a reverted claim.
func (r *restorer) restoreAnnotations(ctx context.Context, saved objects) error {
	for _, obj := range saved {
		var keys []string
		switch obj.(type) {
		case *appsv1.Deployment:
			keys = []string{object.AnnotationRollbackTarget}
		case *corev1.PersistentVolumeClaim:
			if r.h.Undo.Reverts(obj.GetName()) {
				keys = []string{annotationChecksum, annotationFileIndex}
			}
		}
		if len(keys) == 0 {
			continue
		}

		edit := func(live object.Object) (object.Object, error) { return withAnnotationsOf(live, obj, keys), nil }
		if _, err := r.store.Change(ctx, r.by, store.Options{}, store.Change{Key: object.KeyOf(obj), MustExist: true, Edit: edit}); err != nil {
			return err
		}
	}
	return nil
}

// withAnnotationsOf copies some annotations from saved to live. It returns nil if they are equal.
func withAnnotationsOf(live, saved object.Object, keys []string) object.Object {
	annotations := live.GetAnnotations()
	if annotations == nil {
		annotations = map[string]string{}
	}

	changed := false
	for _, key := range keys {
		value := saved.GetAnnotations()[key]
		changed = changed || annotations[key] != value
		annotations[key] = value
		if value == "" {
			delete(annotations, key)
		}
	}
	if !changed {
		return nil
	}
	live.SetAnnotations(annotations)
	return live
}

// deleteScheduledRuns deletes the held Jobs of CronJobs. They may have the newer release's template.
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
		if object.Generated(job) && batch.FinishedCondition(job).Type == "" && r.h.HoldsService(job.Spec.Template.Labels) {
			keys = append(keys, row.Key)
		}
	}
	return r.deleteAll(ctx, keys)
}

// forgetOtherRevisions makes the restored revision of each Deployment the only healthy one. The
// others were healthy on other data, so neither a rollback nor a rolling update may start them.
func (r *restorer) forgetOtherRevisions(ctx context.Context, saved objects) error {
	endTurn, err := r.term.TakeTurn(ctx)
	if err != nil {
		return err
	}
	defer endTurn()

	for _, obj := range saved {
		if _, ok := obj.(*appsv1.Deployment); !ok {
			continue
		}
		rollout, err := r.rolloutOf(object.KeyOf(obj))
		if err != nil {
			return err
		}

		hash := object.DesiredRevisionOf(rollout.Deployment, r.term.Store.Get, object.ContentHash(r.term.Sealer)).Hash
		if err := r.forgetHealth(ctx, rollout, hash); err != nil {
			return err
		}
		if err := r.markReverted(ctx, rollout.Deployment, hash); err != nil {
			return err
		}
	}
	return nil
}

func (r *restorer) forgetHealth(ctx context.Context, rollout *object.Rollout, hash string) error {
	for _, rev := range rollout.Revisions {
		runs := rev.Hash() == hash
		if rollout.RollbackTarget != nil {
			runs = rev.Name == rollout.RollbackTarget.Revision
		}
		if runs || rev.Status.Healthy == nil {
			continue
		}

		rev.Status.Healthy = nil
		op, err := object.Put(rev, object.Version(rev))
		if err != nil {
			return err
		}
		if _, err := r.term.Commit(ctx, []*logv1.Op{op}); err != nil {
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
	return r.commit(ctx, &history{History: own})
}
