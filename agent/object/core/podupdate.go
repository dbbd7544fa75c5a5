package core

import (
	"reflect"
	"slices"
	"strings"

	corev1 "k8s.io/api/core/v1"

	"github.com/skein-dev/skein/agent/object/podspec"
	"github.com/skein-dev/skein/agent/object/schema"
)

const hintRecreate = "delete the Pod and apply it again, or use a Deployment, which replaces Pods automatically"

// immutablePodSpec rejects the changes to a Pod's spec that Kubernetes rejects. Each helper undoes
// one permitted change in a copy, and any remaining difference is an error.
func immutablePodSpec(changed, old *corev1.PodSpec, p *schema.Problems) {
	next := changed.DeepCopy()
	ignored := podspec.IgnoredOf(nil, old)
	ignored.Set(nil, next)
	undoImages(next.Containers, old.Containers)
	undoImages(next.InitContainers, old.InitContainers)
	if n, o := next.ActiveDeadlineSeconds, old.ActiveDeadlineSeconds; o == nil || n != nil && *n <= *o {
		next.ActiveDeadlineSeconds = o
	}
	if containsAll(withoutPeriods(next.Tolerations), withoutPeriods(old.Tolerations)) {
		next.Tolerations = old.Tolerations
	}
	if containsAll(old.SchedulingGates, next.SchedulingGates) {
		next.SchedulingGates = old.SchedulingGates
	}
	if len(old.SchedulingGates) > 0 {
		undoNarrowing(next, old)
	}
	x := reflect.ValueOf(next).Elem()
	y := reflect.ValueOf(old).Elem()
	for i := range x.NumField() {
		if schema.SameJSON(x.Field(i).Interface(), y.Field(i).Interface()) {
			continue
		}
		switch name, _, _ := strings.Cut(x.Type().Field(i).Tag.Get("json"), ","); name {
		case "activeDeadlineSeconds":
			p.Hint("spec."+name, hintRecreate, "cannot be increased or removed on an existing Pod")
		case "tolerations":
			p.Hint("spec."+name, hintRecreate, "cannot be removed from an existing Pod, and only their tolerationSeconds can be changed")
		case "schedulingGates":
			p.Hint("spec."+name, hintRecreate, "cannot be added to an existing Pod")
		case "ephemeralContainers":
			p.Hint("spec."+name, `add one with "skein debug" or "kubectl debug"`, "can only be added, through the subresource ephemeralcontainers")
		default:
			hint := hintRecreate
			if resized := old.DeepCopy(); podspec.CopyResize(resized, next) && schema.SameJSON(resized, next) {
				hint = `to change CPU or memory in place, use "kubectl patch --subresource resize"; otherwise ` + hint
			}
			p.Hint("spec."+name, hint, "cannot be changed on an existing Pod; only container images can")
		}
	}
}

func undoImages(next, old []corev1.Container) {
	for i := range min(len(next), len(old)) {
		next[i].Image = old[i].Image
	}
}

func withoutPeriods(list []corev1.Toleration) []corev1.Toleration {
	out := slices.Clone(list)
	for i := range out {
		out[i].TolerationSeconds = nil
	}
	return out
}

func containsAll[T comparable](list, items []T) bool {
	set := make(map[T]bool, len(list))
	for _, item := range list {
		set[item] = true
	}
	return !slices.ContainsFunc(items, func(item T) bool { return !set[item] })
}

// undoNarrowing undoes the changes that only restrict the nodes of a Pod with scheduling gates.
func undoNarrowing(next, old *corev1.PodSpec) {
	kept := true
	for key, value := range old.NodeSelector {
		now, ok := next.NodeSelector[key]
		kept = kept && ok && now == value
	}
	if kept {
		next.NodeSelector = old.NodeSelector
	}
	var n, o corev1.Affinity
	if next.Affinity != nil {
		n = *next.Affinity
	}
	if old.Affinity != nil {
		o = *old.Affinity
	}
	before := requiredTerms(o.NodeAffinity)
	narrows := len(before) == 0 || slices.EqualFunc(requiredTerms(n.NodeAffinity), before, func(a, b corev1.NodeSelectorTerm) bool {
		return extends(a.MatchExpressions, b.MatchExpressions) && extends(a.MatchFields, b.MatchFields)
	})
	n.NodeAffinity = o.NodeAffinity
	if narrows && schema.SameJSON(n, o) {
		next.Affinity = old.Affinity
	}
}

func requiredTerms(a *corev1.NodeAffinity) []corev1.NodeSelectorTerm {
	if a == nil || a.RequiredDuringSchedulingIgnoredDuringExecution == nil {
		return nil
	}
	return a.RequiredDuringSchedulingIgnoredDuringExecution.NodeSelectorTerms
}

// extends reports whether list starts with prefix.
func extends(list, prefix []corev1.NodeSelectorRequirement) bool {
	return len(prefix) == 0 || len(list) >= len(prefix) && schema.SameJSON(list[:len(prefix)], prefix)
}
