package releases

import (
	"context"
	"maps"
	"slices"
	"strings"

	appsv1 "k8s.io/api/apps/v1"
	batchv1 "k8s.io/api/batch/v1"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/skein-dev/skein/agent/auth/authz"
	"github.com/skein-dev/skein/agent/leader/releases/plan"
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/batch"
	"github.com/skein-dev/skein/agent/object/manifest"
	"github.com/skein-dev/skein/agent/object/ownership"
	"github.com/skein-dev/skein/agent/object/release"
	"github.com/skein-dev/skein/agent/store"
	"github.com/skein-dev/skein/consensus"
	"github.com/skein-dev/skein/consensus/state"
)

// maxBatchBytes leaves room in a transaction for the managed fields.
const maxBatchBytes = consensus.MaxTxnBytes / 3

// A restoration is the difference between the live objects and those of an earlier release.
type restoration struct {
	remove     []state.Key // first, because they may hold ports, hosts and volumes
	write      []*manifest.Saved
	removeLast []state.Key // configuration that the live workloads refer to
}

// newRestoration compares the objects. It may modify those in saved. of is their release, or nil.
func newRestoration(saved, live plan.Objects, of *release.Release) (*restoration, error) {
	r := &restoration{}
	for _, obj := range live {
		switch key := object.KeyOf(obj); {
		case saved.Find(refOf(key)) != nil, key.Kind == object.KindPersistentVolumeClaim:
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
		current := live.Find(refOf(key))
		switch obj := obj.(type) {
		case *corev1.PersistentVolumeClaim:
			continue
		case *appsv1.Deployment:
			obj.Spec.Paused = false // a paused Deployment would keep running the newer revision
		case *batchv1.Job: // it is created with its saved status, so a finished Job does not run again
			if job, ok := current.(*batchv1.Job); ok {
				if isSameRun(job, obj) {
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
		if item == nil {
			continue
		}

		if current != nil && key.Kind != object.KindJob && obj.GetLabels()[release.LabelProject] != "" {
			service := of.Service(plan.ServiceOf(obj))
			item.KeepManual(current, service != nil && service.SetsReplicas)
		}
		r.write = append(r.write, item)
	}
	return r, nil
}

// isSameRun reports whether two Jobs with one name have the same inputs and the same result.
func isSameRun(a, b *batchv1.Job) bool {
	inputs := func(job *batchv1.Job) map[string]string {
		annotations := maps.Clone(job.Annotations)
		maps.DeleteFunc(annotations, func(key, _ string) bool { return !strings.HasPrefix(key, "compose.skein.dev/") })
		return annotations
	}

	sameInputs := a.UID == b.UID || maps.Equal(inputs(a), inputs(b))
	return sameInputs && batch.FinishedCondition(a).Type == batch.FinishedCondition(b).Type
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

// A restorer writes the objects of an undo with data. Each of its steps can be repeated.
type restorer struct {
	*Controller
	h     *history
	store *store.Store
	by    Actor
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
	diff, err := newRestoration(saved, live, h.Numbered(h.Undo.To))
	if err != nil {
		return false, err
	}

	r := &restorer{Controller: c, h: h, store: c.cfg.Objects(), by: clusterActor(ownership.AsUndo(h.Undo.User))}
	if err := r.deleteAll(ctx, diff.remove); err != nil {
		return false, err
	}
	if c.hasStoppingWriter(h) {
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

func (c *Controller) liveObjects(h *history) (plan.Objects, error) {
	if h.IsProject() {
		return c.projectObjects(h.Namespace, projectKinds)
	}
	rollout, err := c.rolloutOf(deploymentKey(h.Namespace, release.DeploymentOf(h.Name)))
	if err != nil {
		return nil, err
	}
	return plan.Objects{rollout.Deployment}, nil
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
		result, err := r.store.Change(ctx, r.by.Writer, store.Options{}, deletion(key))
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
func (c *Controller) writeAll(ctx context.Context, user Actor, items []*manifest.Saved) error {
	for _, item := range items {
		if err := user.Can(authz.OnKey(c.verbFor(item.Key()), item.Key())); err != nil {
			return err
		}
	}

	for len(items) > 0 {
		n := 1
		for size := items[0].Size; n < len(items) && size+items[n].Size <= maxBatchBytes; n++ {
			size += items[n].Size
		}
		results, err := c.cfg.Objects().Restore(ctx, user.Writer, items[:n], nil, false)
		if err != nil {
			return err
		}
		user.Audit(results)
		items = items[n:]
	}
	return nil
}

// verbFor returns the permission that is needed to write an object.
func (c *Controller) verbFor(key state.Key) string {
	if _, exists := c.term.Store.Get(key); exists {
		return "patch"
	}
	return "create"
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

// restoreRollbacks restores the revision that each Deployment runs instead of its template.
func (c *Controller) restoreRollbacks(ctx context.Context, user Actor, saved plan.Objects) error {
	for _, obj := range saved {
		if _, isDeployment := obj.(*appsv1.Deployment); !isDeployment {
			continue
		}
		if err := c.annotate(ctx, user, object.KeyOf(obj), annotationsOf(obj, object.AnnotationRollbackTarget)); err != nil {
			return err
		}
	}
	return nil
}

func annotationsOf(obj object.Object, keys ...string) map[string]string {
	values := map[string]string{}
	for _, key := range keys {
		values[key] = obj.GetAnnotations()[key]
	}
	return values
}

// annotate sets annotations of an object. An empty value deletes one.
func (c *Controller) annotate(ctx context.Context, user Actor, key state.Key, values map[string]string) error {
	edit := func(live object.Object) (object.Object, error) {
		annotations := map[string]string{}
		maps.Copy(annotations, live.GetAnnotations())
		for name, value := range values {
			annotations[name] = value
			if value == "" {
				delete(annotations, name)
			}
		}

		if maps.Equal(annotations, live.GetAnnotations()) {
			return nil, nil
		}
		live.SetAnnotations(annotations)
		return live, nil
	}
	return c.change(ctx, user, "patch", store.Change{Key: key, MustExist: true, Edit: edit})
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
		if object.Generated(job) && batch.FinishedCondition(job).Type == "" && r.h.KeepsStopped(job.Spec.Template.Labels) {
			keys = append(keys, row.Key)
		}
	}
	return r.deleteAll(ctx, keys)
}

// forgetOtherRevisions makes the restored revision of each workload the owner of the reverted data.
func (r *restorer) forgetOtherRevisions(ctx context.Context, saved plan.Objects) error {
	for _, obj := range saved.Workloads() {
		if err := r.forgetFallbacks(ctx, object.KeyOf(obj)); err != nil {
			return err
		}
		if _, ok := obj.(*appsv1.Deployment); !ok {
			continue
		}

		rollout, err := r.rolloutOf(object.KeyOf(obj))
		if err != nil {
			return err
		}
		if err := r.markReverted(ctx, rollout.Deployment, r.desiredHash(rollout.Deployment)); err != nil {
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
