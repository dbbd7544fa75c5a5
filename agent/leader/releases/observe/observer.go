package observe

import (
	"cmp"
	"maps"
	"slices"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/skein-dev/skein/agent/leader/releases/plan"
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/core"
	"github.com/skein-dev/skein/agent/object/release"
	"github.com/skein-dev/skein/agent/object/storage"
	"github.com/skein-dev/skein/consensus/state"
)

// An Observer reads the state of one project for the planner. It decodes each version of an object
// once, so its results must not be modified.
type Observer struct {
	*Cluster
	namespace string
	timers    Timers[string]  // by service
	started   map[string]bool // see plan.Status.WasStarted

	// The objects of the present observation and of the one before.
	decoded, earlier map[state.Key]*decodedRow
}

type decodedRow struct {
	version uint64
	object  object.Object

	// These fields are set for a workload once they are needed.
	program  string
	writes   bool
	revision string // see observer.desiredRevision
	config   []uint64
}

// NewObserver returns an Observer of the project in a namespace.
func (c *Cluster) NewObserver(namespace string) *Observer {
	return &Observer{Cluster: c, namespace: namespace, timers: Timers[string]{}, started: map[string]bool{}, decoded: map[state.Key]*decodedRow{}}
}

func (o *Observer) decode(row *state.Row) (*decodedRow, error) {
	d := cmp.Or(o.decoded[row.Key], o.earlier[row.Key])
	if d == nil || d.version != row.Version {
		obj, err := object.DecodeAny(row)
		if err != nil {
			return nil, err
		}
		d = &decodedRow{version: row.Version, object: obj}
	}

	o.decoded[row.Key] = d
	return d, nil
}

// Get returns an object, or nil if it does not exist.
func (o *Observer) Get(key state.Key) (object.Object, error) {
	row, exists := o.term.Store.Get(key)
	if !exists {
		return nil, nil
	}

	d, err := o.decode(row)
	if err != nil {
		return nil, err
	}
	return d.object, nil
}

// list returns the project's objects of a kind that have an index string.
func list[T object.Object](o *Observer, kind, index string) (objects []T, _ error) {
	for _, row := range o.term.Store.List(kind, o.namespace, index) {
		d, err := o.decode(row)
		if err != nil {
			return nil, err
		}
		objects = append(objects, d.object.(T))
	}
	return objects, nil
}

// Next begins an observation, and forgets the objects that the last one did not read.
func (o *Observer) Next() {
	o.earlier = o.decoded
	o.decoded = map[state.Key]*decodedRow{}
}

// Observe returns the state of the project as far as it concerns a run.
func (o *Observer) Observe(run *release.Run) (seen plan.Observed, err error) {
	o.Next()
	seen = plan.Observed{Now: o.Now(), Services: map[string]plan.Status{}, Undeleted: map[string]bool{}}

	for i := range run.Steps {
		s := &run.Steps[i]
		status, err := o.Status(s)
		if err != nil {
			return seen, err
		}

		if !status.Stopped {
			o.started[s.Service] = true
		}
		status.WasStarted = o.started[s.Service]
		status.Elapsed = o.timers.Elapsed(s.Service, string(s.State))
		seen.Services[s.Service] = status
		for _, change := range s.Stops {
			row, exists := o.term.Store.Get(KeyOf(o.namespace, change.Ref))
			seen.Undeleted[change.UID] = exists && row.UID == change.UID
		}
	}

	if !run.Written() {
		seen.Leftovers, err = o.leftovers()
		if err != nil {
			return seen, err
		}
	}

	seen.Interference, err = o.interference(run)
	return seen, err
}

func (o *Observer) interference(run *release.Run) (string, error) {
	if run.Generation != o.Generation() {
		return "the cluster was recovered meanwhile", nil
	}

	replaced, err := o.DataReplaced()
	for _, claim := range slices.Sorted(maps.Keys(replaced)) {
		before, existed := run.DataReplaced[claim]
		if existed && !replaced[claim].IsZero() && !replaced[claim].Equal(before) {
			return "the data of persistentvolumeclaim/" + claim + " was restored meanwhile", nil
		}
	}
	return "", err
}

// DataReplaced returns when the data of each bound claim of the project was last restored or reverted.
// A revert counts from its beginning. The time is zero if there was neither.
func (o *Observer) DataReplaced() (map[string]time.Time, error) {
	claims, err := list[*corev1.PersistentVolumeClaim](o, object.KindPersistentVolumeClaim, object.LabelIndex(release.LabelProject, o.namespace))
	if err != nil {
		return nil, err
	}

	times := map[string]time.Time{}
	for _, claim := range claims {
		if claim.Spec.VolumeName == "" {
			continue
		}

		obj, err := o.Get(state.Key{Kind: object.KindVolumeState, Name: claim.Spec.VolumeName})
		if err != nil {
			return nil, err
		}

		times[claim.Name] = time.Time{}
		if volume, ok := obj.(*storage.VolumeState); ok {
			times[claim.Name] = volume.DataReplaced
			if volume.Mirror != nil && volume.Mirror.Revert != nil && !volume.Mirror.Revert.EndsTrial {
				times[claim.Name] = volume.Mirror.Revert.Since
			}
		}
	}
	return times, nil
}

// leftovers returns the Pods of deleted workloads that may still be running.
func (o *Observer) leftovers() (found []plan.Leftover, _ error) {
	pods, err := list[*corev1.Pod](o, object.KindPod, object.LabelIndex(release.LabelProject, o.namespace))
	for _, pod := range pods {
		kind, name := object.WorkloadOf(pod)
		if kind == object.KindJob && pod.Labels[release.LabelComponent] == release.ComponentScheduled {
			kind = object.KindCronJob
			name = plan.ServiceOf(pod)
		}

		_, exists := o.term.Store.Get(state.Key{Kind: kind, Namespace: o.namespace, Name: name})
		if kind != "" && !exists && o.mayRun(pod) {
			found = append(found, plan.Leftover{Service: plan.ServiceOf(pod), Writes: object.MountsOf(nil, pod).Writable()})
		}
	}
	return found, err
}

// mayRun reports whether a Pod may be running, or may start without a further decision.
func (o *Observer) mayRun(pod *corev1.Pod) bool {
	if core.PodFinished(pod) {
		return false
	}
	if pod.Spec.NodeName == "" {
		return pod.DeletionTimestamp == nil
	}

	o.term.Cache.Lock()
	defer o.term.Cache.Unlock()
	node := o.term.Cache.Nodes[pod.Spec.NodeName]
	return node != nil && !node.Lost()
}
