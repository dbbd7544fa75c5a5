package workload

import (
	"fmt"
	"iter"
	"slices"
	"strings"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/labels"

	"github.com/skein-dev/skein/agent/leader/cache"
	"github.com/skein-dev/skein/agent/leader/controller"
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/scheduling"
	"github.com/skein-dev/skein/consensus/state"
)

// Release orphans the Pods whose labels no longer match the workload's selector, and reports
// whether it orphaned any. Released Pods keep running, and the workload replaces them. An exclusive
// Pod is not released, because its replacement must not start while it runs. An empty selector
// releases nothing.
func (p *Proposal) Release(store *state.Store, selector *metav1.LabelSelector, pods cache.Pods) (released bool, err error) {
	match, err := metav1.LabelSelectorAsSelector(selector)
	if err != nil {
		return false, fmt.Errorf("selector of %s %s/%s: %w", p.About.Kind, p.About.Namespace, p.About.Name, err)
	}
	if selector == nil || match.Empty() {
		return false, nil
	}
	strays := cache.Pods{}
	var matched *scheduling.Labels // labels that last matched; Pods with equal labels share the pointer
	for key, pod := range pods {
		switch {
		case matched != nil && pod.Neighbor == matched, !pod.Active(), pod.Exclusive:
		case match.Matches(labels.Set(pod.Labels)):
			matched = pod.Neighbor
		default:
			strays[key] = pod
		}
	}
	for _, pod := range strays.Sorted() {
		if controller.Full(p.Ops) {
			break // updating these Pods requeues the workload
		}
		full, err := controller.ReadPod(store, pod)
		if err != nil {
			return false, err
		}
		full.OwnerReferences = slices.DeleteFunc(slices.Clone(full.OwnerReferences), func(ref metav1.OwnerReference) bool { return ref.Controller != nil && *ref.Controller })
		if err := p.Put(full, pod.Version); err != nil {
			return false, err
		}
		p.AddEvent(p.About, corev1.EventTypeNormal, "Released", "pod %s no longer matches the selector; it keeps running without an owner and will be replaced", pod.Key.Name)
		p.AddEvent(controller.AboutPod(pod), corev1.EventTypeNormal, "Released",
			"no longer matches the selector of %s %s and keeps running without an owner; delete it "+
				"when you no longer need it", p.About.Kind, p.About.Name)
		released = true
	}
	return released, nil
}

// Reclaim adopts previously released Pods that match the selector again, and reports whether it
// adopted any. A Pod qualifies only if it was created for owner: its name must start with the
// owner's name, and it must have the label hashLabel. If the workload then has too many Pods, the
// normal scale-down removes the surplus.
func (p *Proposal) Reclaim(store *state.Store, owner object.Object, selector *metav1.LabelSelector, hashLabel string, unowned cache.Pods) (reclaimed bool, err error) {
	match, err := metav1.LabelSelectorAsSelector(selector)
	if err != nil {
		return false, fmt.Errorf("selector of %s %s/%s: %w", p.About.Kind, p.About.Namespace, p.About.Name, err)
	}
	if selector == nil || match.Empty() {
		return false, nil
	}
	strays := cache.Pods{}
	for key, pod := range unowned {
		if wasCreatedFor(pod, owner.GetNamespace(), owner.GetName(), hashLabel) && pod.Active() && match.Matches(labels.Set(pod.Labels)) {
			strays[key] = pod
		}
	}
	for _, pod := range strays.Sorted() {
		if controller.Full(p.Ops) {
			break // updating these Pods requeues the workload
		}
		full, err := controller.ReadPod(store, pod)
		if err != nil {
			return false, err
		}
		full.OwnerReferences = append(slices.Clone(full.OwnerReferences), object.ControllerRef(owner))
		if err := p.Put(full, pod.Version); err != nil {
			return false, err
		}
		p.AddEvent(controller.AboutPod(pod), corev1.EventTypeNormal, "Adopted", "adopted by %s/%s because it matches the selector again",
			strings.ToLower(p.About.Kind), p.About.Name)
		reclaimed = true
	}
	return reclaimed, nil
}

// AdoptRevisions adopts the Revisions that an earlier workload of the same name left behind when it
// was deleted with the orphan policy. It reports whether it adopted any.
func (p *Proposal) AdoptRevisions(store *state.Store, owner object.Object, selector *metav1.LabelSelector) (adopted bool, err error) {
	for _, row := range store.List(object.KindRevision, owner.GetNamespace(), object.IndexUnowned) {
		hash, named := strings.CutPrefix(row.Key.Name, owner.GetName()+"-")
		if !named || strings.Contains(hash, "-") || controller.Full(p.Ops) {
			continue
		}
		rev, err := object.Decode[object.Revision](row)
		if err != nil {
			return false, err
		}
		match, err := metav1.LabelSelectorAsSelector(selector)
		if err != nil {
			return false, fmt.Errorf("selector of %s: %w", object.KeyOf(owner), err)
		}
		if rev.OfDeployment() != (object.KindOf(owner).Name == object.KindDeployment) { // only those Revisions own Pods
			continue
		}
		if rev.DeletionTimestamp != nil || !match.Matches(labels.Set(rev.Spec.Template.Labels)) {
			continue
		}
		rev.OwnerReferences = []metav1.OwnerReference{object.ControllerRef(owner)}
		if err := p.Put(rev, row.Version); err != nil {
			return false, err
		}
		p.RequeueAfter = time.Nanosecond
		adopted = true
	}
	return adopted, nil
}

func wasCreatedFor(pod *cache.Pod, namespace, name, hashLabel string) bool {
	return pod.Owner == "" && pod.Key.Namespace == namespace && pod.Labels[hashLabel] != "" && strings.HasPrefix(pod.Key.Name, name+"-")
}

// Reclaimable yields the workloads that could reclaim pod.
func Reclaimable(pod *cache.Pod, hashLabel string, workloads iter.Seq[state.Key]) iter.Seq[state.Key] {
	return func(yield func(state.Key) bool) {
		if pod == nil || pod.Owner != "" || pod.Labels[hashLabel] == "" {
			return
		}
		for key := range workloads {
			if wasCreatedFor(pod, key.Namespace, key.Name, hashLabel) && !yield(key) {
				return
			}
		}
	}
}
