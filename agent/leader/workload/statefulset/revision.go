package statefulset

import (
	"cmp"
	"maps"
	"slices"
	"strconv"
	"time"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/skein-dev/skein/agent/leader/cache"
	"github.com/skein-dev/skein/agent/leader/controller"
	"github.com/skein-dev/skein/agent/leader/workload"
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/apps"
	"github.com/skein-dev/skein/agent/object/podspec"
)

// A revision is a Revision of the StatefulSet, including the changes of this proposal.
type revision struct {
	obj     *object.Revision
	version uint64 // 0 if not stored yet
	changed bool
}

// findRevision returns the index of the newest Revision with the given name or hash, or
// -1. Release 0.3.0 stored the priority in the templates of some StatefulSets, and the names of
// their Revisions depend on it.
func (u *update) findRevision(name, hash string) int {
	for i, r := range slices.Backward(u.revisions) {
		t := &r.obj.Spec.Template
		if r.obj.Name == name || (t.Spec.Priority != nil || t.Spec.PreemptionPolicy != nil) && workload.RevisionHash(object.KindStatefulSet, t) == hash {
			return i
		}
	}
	return -1
}

// loadRevisions reads the StatefulSet's Revisions and finds or creates the one that matches the
// template.
func (u *update) loadRevisions() error {
	newest := int64(0)
	for _, row := range u.Store.List(object.KindRevision, u.set.Namespace, object.OwnerIndex(u.row.UID)) {
		rev, err := object.Decode[object.Revision](row)
		if err != nil {
			return err
		}
		u.revisions = append(u.revisions, &revision{obj: rev, version: row.Version})
		newest = max(newest, rev.Spec.Number)
	}
	slices.SortFunc(u.revisions, func(a, b *revision) int {
		return cmp.Or(cmp.Compare(a.obj.Spec.Number, b.obj.Spec.Number), cmp.Compare(a.obj.Name, b.obj.Name))
	})
	hash := workload.RevisionHash(object.KindStatefulSet, &u.set.Spec.Template)
	name := object.RevisionName(u.set.Name, hash)
	if i := u.findRevision(name, hash); i >= 0 {
		u.desired = u.revisions[i]
		if u.desired.obj.Spec.Number < newest { // the user reverted to this revision
			u.desired.obj.Spec.Number = newest + 1
			u.desired.changed = true
			if u.desired.obj.Status.Failure != nil { // none of its containers ever ran, so it is safe to retry
				u.desired.obj.Status.Failure = nil
				delete(u.desired.obj.Annotations, annotationFirstPod)
			}
			u.revisions = append(slices.Delete(u.revisions, i, i+1), u.desired)
		}
		if cause := u.set.Annotations[object.AnnotationCause]; cause != "" && object.SetCause(u.desired.obj, cause) {
			u.desired.changed = true
		}
		return nil
	}
	u.desired = &revision{changed: true, obj: &object.Revision{
		ObjectMeta: metav1.ObjectMeta{
			Name: name, Namespace: u.set.Namespace, UID: types.UID(u.UID()), CreationTimestamp: controller.Stamp(u.now), Generation: 1,
			OwnerReferences: []metav1.OwnerReference{object.ControllerRef(u.set)}, Labels: map[string]string{object.LabelTemplateHash: hash},
		},
		Spec: object.RevisionSpec{Number: newest + 1, Template: *u.set.Spec.Template.DeepCopy()},
	}}
	if cause := u.set.Annotations[object.AnnotationCause]; cause != "" {
		u.desired.obj.Annotations = map[string]string{object.AnnotationCause: cause}
	}
	u.revisions = append(u.revisions, u.desired)
	u.out.AddEvent(u.out.About, corev1.EventTypeNormal, "NewRevision", "created revision %d (%s)", newest+1, name)
	return nil
}

// writeRevisions proposes changed Revisions and deletes those beyond the history limit.
func (u *update) writeRevisions() error {
	counts := map[string]object.RevisionStatus{}
	var due step
	for _, p := range u.pods {
		if !p.Active() {
			continue
		}
		c := counts[revisionOf(p)]
		c.Replicas++
		if p.Ready {
			c.ReadyReplicas++
		}
		if u.strategy.available(&due, p, time.Now()) {
			c.AvailableReplicas++
		}
		counts[revisionOf(p)] = c
	}
	replicas := int32(u.strategy.replicas)
	if c := counts[u.desired.obj.Name]; replicas > 0 && c.AvailableReplicas == replicas && len(u.pods) == int(replicas) && u.desired.obj.Status.Healthy == nil {
		now := controller.Stamp(u.now)
		u.desired.obj.Status.Healthy = &now
		u.desired.changed = true
		u.out.RequeueIn(time.Nanosecond)
	}
	for _, c := range u.step.create {
		n := counts[c.revision]
		n.Replicas++
		counts[c.revision] = n
	}
	keep := 10
	if u.set.Spec.RevisionHistoryLimit != nil {
		keep = int(*u.set.Spec.RevisionHistoryLimit)
	}
	unused := slices.DeleteFunc(slices.Clone(u.revisions), func(r *revision) bool {
		return r == u.desired || r.obj.Name == u.strategy.stable || r.obj.Name == u.strategy.update || counts[r.obj.Name].Replicas > 0 || u.inUse(r.obj.Name)
	})
	trimmed := unused[:max(0, len(unused)-keep)]
	for _, r := range u.revisions {
		if slices.Contains(trimmed, r) {
			u.out.Ops = append(u.out.Ops, object.RemoveAt(u.Store, object.KeyOf(r.obj), r.version, u.now))
			continue
		}
		s := &r.obj.Status
		c := counts[r.obj.Name]
		if s.Replicas != c.Replicas || s.ReadyReplicas != c.ReadyReplicas || s.AvailableReplicas != c.AvailableReplicas {
			s.Replicas = c.Replicas
			s.ReadyReplicas = c.ReadyReplicas
			s.AvailableReplicas = c.AvailableReplicas
			r.changed = true
		}
		if r.changed {
			if err := u.out.Put(r.obj, r.version); err != nil {
				return err
			}
		}
	}
	return nil
}

// inUse reports whether any existing Pod belongs to the named Revision.
func (u *update) inUse(name string) bool {
	for _, p := range u.pods {
		if revisionOf(p) == name {
			return true
		}
	}
	return false
}

func podName(set *appsv1.StatefulSet, ordinal int) string {
	return set.Name + "-" + strconv.Itoa(ordinal)
}

// newPod returns a new, unscheduled Pod for an ordinal.
func newPod(set *appsv1.StatefulSet, rev *object.Revision, ordinal int, uid string, now time.Time) *corev1.Pod {
	template := rev.Spec.Template.DeepCopy()
	name := podName(set, ordinal)
	labels := maps.Clone(template.Labels)
	annotations := object.InheritedAnnotations(template.Annotations)
	annotations[object.AnnotationRevision] = strconv.FormatInt(rev.Spec.Number, 10)
	labels[appsv1.StatefulSetPodNameLabel] = name
	labels[appsv1.PodIndexLabel] = strconv.Itoa(ordinal)
	labels[appsv1.ControllerRevisionHashLabelKey] = rev.Name
	podspec.FromTemplate(&template.Spec)
	cache.PinToNodeName(&template.Spec)
	template.Spec.Hostname = name
	template.Spec.Subdomain = set.Spec.ServiceName
	return &corev1.Pod{
		ObjectMeta: metav1.ObjectMeta{
			Name: name, Namespace: set.Namespace, UID: types.UID(uid), CreationTimestamp: controller.Stamp(now), Generation: 1,
			Labels: labels, Annotations: annotations, OwnerReferences: []metav1.OwnerReference{object.ControllerRef(set)},
		},
		Spec:   *apps.WithClaims(set, &template.Spec, name),
		Status: corev1.PodStatus{Phase: corev1.PodPending},
	}
}
