package write

import (
	"context"
	"maps"
	"slices"
	"strings"

	appsv1 "k8s.io/api/apps/v1"
	batchv1 "k8s.io/api/batch/v1"
	corev1 "k8s.io/api/core/v1"

	"github.com/skein-dev/skein/agent/auth/authz"
	"github.com/skein-dev/skein/agent/leader/releases/observe"
	"github.com/skein-dev/skein/agent/leader/releases/plan"
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/batch"
	"github.com/skein-dev/skein/agent/object/manifest"
	"github.com/skein-dev/skein/agent/object/release"
	"github.com/skein-dev/skein/agent/store"
	"github.com/skein-dev/skein/consensus/state"
)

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
		case saved.Find(observe.RefOf(key)) != nil, key.Kind == object.KindPersistentVolumeClaim:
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
		current := live.Find(observe.RefOf(key))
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

// CompareSaved returns the changes that lead from the live objects to the saved ones of a release, which
// may be nil. It checks each in a dry run as the writer.
func (c *Client) CompareSaved(ctx context.Context, by store.Writer, saved, live plan.Objects, of *release.Release) (writes, deletes []release.Change, _ error) {
	r, err := newRestoration(saved, live, of)
	if err != nil {
		return nil, nil, err
	}

	results, err := c.tryRestoration(ctx, by, r, live)
	if err != nil {
		return nil, nil, err
	}

	for i := range results {
		change := release.Change{Ref: observe.RefOf(results[i].Key), Action: results[i].Action}
		if change.Action == manifest.Unchanged && plan.RollbackOf(saved.Find(change.Ref)) != plan.RollbackOf(live.Find(change.Ref)) {
			change.Action = manifest.Configured
		}
		if change.Action != manifest.Unchanged {
			writes = append(writes, change)
		}
	}

	for _, key := range slices.Concat(r.remove, r.removeLast) {
		if err := by.Can(authz.OnKey("delete", key)); err != nil {
			return nil, nil, err
		}
		if _, err := c.cfg.Objects().Change(ctx, by, store.Options{DryRun: true}, Deletion(key)); err != nil {
			return nil, nil, err
		}
		deletes = append(deletes, release.Change{Ref: observe.RefOf(key), Action: store.Deleted, UID: string(live.Find(observe.RefOf(key)).GetUID())})
	}
	return writes, deletes, nil
}

// tryRestoration is a dry run of a restoration's writes.
func (c *Client) tryRestoration(ctx context.Context, by store.Writer, r *restoration, live plan.Objects) (results []store.Result, _ error) {
	var independent []*manifest.Saved
	for _, saved := range r.write {
		key := saved.Key()
		current := live.Find(observe.RefOf(key))
		creates := current == nil || slices.Contains(r.remove, key)

		verb := "patch"
		if creates {
			verb = "create"
		}
		if err := by.Can(authz.OnKey(verb, key)); err != nil {
			return nil, err
		}

		if !r.needsRemoval(key) {
			independent = append(independent, saved)
			continue
		}

		action, err := c.cfg.Objects().Restores().ReviewRestore(ctx, by, saved, creates)
		if err != nil {
			return nil, err
		}
		results = append(results, store.Result{Key: key, Action: action})
	}

	more, err := c.cfg.Objects().Restores().Restore(ctx, by, independent, nil, true)
	return append(results, more...), err
}
