package workload

import (
	"fmt"
	"iter"
	"slices"
	"strings"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/labels"

	"github.com/skein-dev/skein/agent/leader/cache"
	"github.com/skein-dev/skein/agent/leader/controller"
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/scheduling"
	"github.com/skein-dev/skein/consensus/state"
)

// Release lets go of those of a workload's Pods whose labels its selector no longer matches, so that
// others take their place, and tells whether there are any. They run on without an owner. An exclusive
// Pod stays: the next one may not begin while it runs. A selector that is empty lets none go.
func (p *Proposal) Release(store *state.Store, selector *metav1.LabelSelector, pods cache.Pods) (released bool, err error) {
	match, err := metav1.LabelSelectorAsSelector(selector)
	if err != nil {
		return false, fmt.Errorf("selector of %s %s/%s: %w", p.About.Kind, p.About.Namespace, p.About.Name, err)
	}
	if selector == nil || match.Empty() {
		return false, nil
	}
	strays := cache.Pods{}
	var matched *scheduling.Labels // Pods with equal labels share it
	for key, pod := range pods {
		switch {
		case matched != nil && pod.Neighbour == matched, !pod.Active(), pod.Exclusive:
		case match.Matches(labels.Set(pod.Labels)):
			matched = pod.Neighbour
		default:
			strays[key] = pod
		}
	}
	for _, pod := range strays.Sorted() {
		if controller.Full(p.Ops) {
			break // the change of these has it looked at again
		}
		full, err := controller.ReadPod(store, pod)
		if err != nil {
			return false, err
		}
		full.OwnerReferences = slices.DeleteFunc(slices.Clone(full.OwnerReferences), func(ref metav1.OwnerReference) bool { return ref.Controller != nil && *ref.Controller })
		if err := p.Put(full, pod.Version); err != nil {
			return false, err
		}
		p.AddEvent(p.About, corev1.EventTypeNormal, "Released", "pod %s no longer has the labels of the selector: it runs on by itself, and another takes its place", pod.Key.Name)
		p.AddEvent(controller.AboutPod(pod), corev1.EventTypeNormal, "Released",
			"it no longer has the labels that %s %s selects, and runs on by itself: delete it when it is not needed", p.About.Kind, p.About.Name)
		released = true
	}
	return released, nil
}

// Reclaim takes back those of the Pods without an owner that the selector matches and that were made
// for the owner, as their names and the label mark tell: they had lost the labels and were let go. What
// is too many then is removed like any replica. It tells whether there are any.
func (p *Proposal) Reclaim(store *state.Store, owner object.Object, selector *metav1.LabelSelector, mark string, free cache.Pods) (reclaimed bool, err error) {
	match, err := metav1.LabelSelectorAsSelector(selector)
	if err != nil {
		return false, fmt.Errorf("selector of %s %s/%s: %w", p.About.Kind, p.About.Namespace, p.About.Name, err)
	}
	if selector == nil || match.Empty() {
		return false, nil
	}
	strays := cache.Pods{}
	for key, pod := range free {
		if wasMadeFor(pod, owner.GetNamespace(), owner.GetName(), mark) && pod.Active() && match.Matches(labels.Set(pod.Labels)) {
			strays[key] = pod
		}
	}
	for _, pod := range strays.Sorted() {
		if controller.Full(p.Ops) {
			break // the change of these has it looked at again
		}
		full, err := controller.ReadPod(store, pod)
		if err != nil {
			return false, err
		}
		full.OwnerReferences = append(slices.Clone(full.OwnerReferences), object.Controls(owner))
		if err := p.Put(full, pod.Version); err != nil {
			return false, err
		}
		p.AddEvent(controller.AboutPod(pod), corev1.EventTypeNormal, "Adopted", "it is %s/%s's again, as it has the labels of the selector",
			strings.ToLower(p.About.Kind), p.About.Name)
		reclaimed = true
	}
	return reclaimed, nil
}

func wasMadeFor(pod *cache.Pod, namespace, name, mark string) bool {
	return pod.Owner == "" && pod.Key.Namespace == namespace && pod.Labels[mark] != "" && strings.HasPrefix(pod.Key.Name, name+"-")
}

// Reclaimable finds the workloads that may take back a Pod.
func Reclaimable(pod *cache.Pod, mark string, workloads iter.Seq[state.Key]) iter.Seq[state.Key] {
	return func(yield func(state.Key) bool) {
		if pod == nil || pod.Owner != "" || pod.Labels[mark] == "" {
			return
		}
		for key := range workloads {
			if wasMadeFor(pod, key.Namespace, key.Name, mark) && !yield(key) {
				return
			}
		}
	}
}
