package workloads

import (
	"fmt"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/labels"

	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/manifest"
	"github.com/skein-dev/skein/agent/store/internal/describe"
	"github.com/skein-dev/skein/agent/store/internal/request"
	"github.com/skein-dev/skein/consensus/state"
)

// WarnLabelClash warns if an existing workload may adopt a new Pod, or if a new workload's selector
// matches existing Pods.
func (ru *Rules) WarnLabelClash(set *request.Set, i int) ([]string, error) {
	obj := set.Out.Objects[i]
	if set.Out.Results[i].Action != manifest.Created {
		return nil, nil
	}
	if pod, ok := obj.(*corev1.Pod); ok {
		return ru.warnAdoption(pod)
	}
	objKind := object.KindOf(obj)
	if objKind.Pods.Adopted != object.Yes {
		return nil, nil
	}
	match, err := metav1.LabelSelectorAsSelector(objKind.Selector(obj))
	if err != nil {
		return nil, nil //nolint:nilerr // rejected by validation
	}
	var out []string
	seen := map[string]bool{}
	for _, row := range ru.Rows().List(object.KindPod, obj.GetNamespace(), "") {
		if !match.Matches(labels.Set(object.Labels(row))) {
			continue
		}
		pod, err := object.Decode[corev1.Pod](row)
		if err != nil {
			return nil, err
		}
		kind, name := object.WorkloadOf(pod)
		text := fmt.Sprintf("%s/%s will adopt pod/%s, which matches its selector, instead of creating a new Pod", objKind.Singular, obj.GetName(), pod.Name)
		if kind != "" {
			text = fmt.Sprintf("%s/%s has the same labels as %s/%s; they keep separate Pods, but a Service that selects "+
				"these labels sends traffic to both", objKind.Singular, obj.GetName(), describe.Singular(state.Key{Kind: kind}), name)
		}
		if !seen[text] && len(out) < 5 {
			seen[text] = true
			out = append(out, text)
		}
	}
	return out, nil
}

func (ru *Rules) warnAdoption(pod *corev1.Pod) (out []string, err error) {
	if metav1.GetControllerOfNoCopy(pod) != nil {
		return nil, nil
	}
	for _, kind := range object.Kinds() {
		if kind.Pods.Adopted != object.Yes {
			continue
		}
		for _, row := range ru.Rows().List(kind.Name, pod.Namespace, "") {
			owner, err := object.DecodeAny(row)
			if err != nil {
				return nil, err
			}
			if match, err := metav1.LabelSelectorAsSelector(kind.Selector(owner)); err == nil && match.Matches(labels.Set(pod.Labels)) {
				out = append(out, fmt.Sprintf("pod/%s matches the selector of %s/%s, which will adopt the Pod instead of creating a new Pod; "+
					"change the Pod's labels if that is not intended", pod.Name, kind.Singular, owner.GetName()))
			}
		}
	}
	return out, nil
}
