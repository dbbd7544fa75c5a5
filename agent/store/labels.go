package store

import (
	"fmt"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/labels"

	"github.com/skein-dev/skein/agent/manifest"
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/consensus/state"
)

// tellClash says of a new Pod that a workload may adopt it, and of a new workload that adopts Pods which
// ones have its labels already.
func (s *Store) tellClash(set *applySet, i int) ([]string, error) {
	obj := set.out.Objects[i]
	if set.out.Results[i].Action != manifest.Created {
		return nil, nil
	}
	if pod, is := obj.(*corev1.Pod); is {
		return s.tellAdoption(pod)
	}
	own := object.KindOf(obj)
	if own.Pods.Adopted != object.Yes {
		return nil, nil
	}
	match, err := metav1.LabelSelectorAsSelector(own.Selector(obj))
	if err != nil {
		return nil, nil //nolint:nilerr // it is refused
	}
	var out []string
	told := map[string]bool{}
	for _, row := range s.state().List(object.KindPod, obj.GetNamespace(), "") {
		if !match.Matches(labels.Set(object.Labels(row))) {
			continue
		}
		pod, err := object.Decode[corev1.Pod](row)
		if err != nil {
			return nil, err
		}
		kind, name := object.WorkloadOf(pod)
		text := fmt.Sprintf("%s/%s takes over pod/%s, which has its labels, in place of a new one", own.Singular, obj.GetName(), pod.Name)
		if kind != "" {
			text = fmt.Sprintf("%s/%s has the labels of %s/%s: it takes none of its Pods, but a Service with these labels leads to both", own.Singular, obj.GetName(), singular(state.Key{Kind: kind}), name)
		}
		if !told[text] && len(out) < 5 {
			told[text] = true
			out = append(out, text)
		}
	}
	return out, nil
}

func (s *Store) tellAdoption(pod *corev1.Pod) (out []string, err error) {
	if metav1.GetControllerOfNoCopy(pod) != nil {
		return nil, nil
	}
	for _, kind := range object.Kinds() {
		if kind.Pods.Adopted != object.Yes {
			continue
		}
		for _, row := range s.state().List(kind.Name, pod.Namespace, "") {
			owner, err := object.DecodeAny(row)
			if err != nil {
				return nil, err
			}
			if match, err := metav1.LabelSelectorAsSelector(kind.Selector(owner)); err == nil && match.Matches(labels.Set(pod.Labels)) {
				out = append(out, fmt.Sprintf("pod/%s has the labels that %s/%s selects, which takes it over when it lacks one: give it others if it is not meant to be", pod.Name, kind.Singular, owner.GetName()))
			}
		}
	}
	return out, nil
}
