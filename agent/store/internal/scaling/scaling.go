// Package scaling reconciles a user's replica counts with those of autoscalers, and warns about
// autoscalers that cannot work.
package scaling

import (
	"fmt"
	"slices"
	"strings"
	"time"

	autoscalingv2 "k8s.io/api/autoscaling/v2"
	corev1 "k8s.io/api/core/v1"

	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/apiregistration"
	"github.com/skein-dev/skein/agent/object/autoscaling"
	"github.com/skein-dev/skein/agent/object/manifest"
	"github.com/skein-dev/skein/agent/store/internal/lookup"
	"github.com/skein-dev/skein/agent/store/internal/request"
	"github.com/skein-dev/skein/consensus/state"
)

// Rules applies autoscalers to writes.
type Rules struct {
	Rows func() *state.Store
	Now  func() time.Time
}

// findAutoscaler returns the autoscaler that controls a workload, or nil.
func (ru *Rules) findAutoscaler(workload state.Key) (*autoscalingv2.HorizontalPodAutoscaler, error) {
	if kind, known := object.KindNamed(workload.Kind); !known || kind.Scale == nil {
		return nil, nil
	}
	var first *autoscalingv2.HorizontalPodAutoscaler
	for _, row := range ru.Rows().List(object.KindHorizontalPodAutoscaler, workload.Namespace, object.ScalesIndex(workload.Kind, workload.Name)) {
		a, err := object.Decode[autoscalingv2.HorizontalPodAutoscaler](row)
		if err != nil {
			return nil, err
		}
		if first == nil || autoscaling.Compare(a, first) < 0 {
			first = a
		}
	}
	return first, nil
}

// DeferToAutoscaler makes m keep the live replica count if the workload has an autoscaler. The
// manifest's count is then only the initial value. It returns a warning if the two counts differ.
func (ru *Rules) DeferToAutoscaler(m *manifest.Manifest, row *state.Row) ([]string, error) {
	a, err := ru.findAutoscaler(row.Key)
	if a == nil || err != nil {
		return nil, err
	}
	old, err := object.DecodeAny(row)
	if err != nil {
		return nil, err
	}
	if *m.Kind.Scale(old) == nil || !m.KeepReplicas() {
		return nil, nil
	}
	return warnKeptReplicas(a, old, **m.Kind.Scale(m.Object)), nil
}

// warnKeptReplicas explains why a workload does not get the replica count that its manifest has.
func warnKeptReplicas(a *autoscalingv2.HorizontalPodAutoscaler, old object.Object, requested int32) []string {
	kind := object.KindOf(old)
	name := kind.Singular + "/" + old.GetName()
	live := **kind.Scale(old)
	switch {
	case live == requested || autoscaling.Asleep(old):
		return nil
	case live == 0:
		return []string{fmt.Sprintf("%s stays at 0 replicas because it was scaled to zero; start it with \"skein scale %s "+
			"--replicas %d\", and horizontalpodautoscaler/%s will resume scaling", name, name, requested, a.Name)}
	}
	return []string{fmt.Sprintf("%s keeps %d replicas instead of %d, because horizontalpodautoscaler/%s controls the count",
		name, live, requested, a.Name)}
}

// WarnAutoscaler returns warnings about an autoscaler or an autoscaled workload.
func (ru *Rules) WarnAutoscaler(set *request.Set, i int) ([]string, error) {
	obj := set.Out.Objects[i]
	a, ok := obj.(*autoscalingv2.HorizontalPodAutoscaler)
	if !ok {
		var err error
		if a, err = ru.findAutoscaler(object.KeyOf(obj)); a == nil || err != nil {
			return nil, err
		}
		out, err := ru.unmeasured(a, obj, set.Manifests)
		return prefixAutoscaler(a, out), err
	}
	out, err := ru.warnScaleTarget(set, a)
	if err != nil {
		return nil, err
	}
	objects := ru.missingObjects(a, set.Out.Objects)
	if len(objects) == 0 {
		objects, err = ru.warnUnrouted(a, set.Manifests)
	}
	return append(out, prefixAutoscaler(a, objects)...), err
}

// missingObjects returns a warning for each object that an autoscaler's Object metrics refer to
// and that is neither stored nor applied together with the autoscaler.
func (ru *Rules) missingObjects(a *autoscalingv2.HorizontalPodAutoscaler, set []object.Object) []string {
	var out []string
	for _, m := range a.Spec.Metrics {
		if m.Object == nil {
			continue
		}
		key := state.Key{Kind: m.Object.DescribedObject.Kind, Namespace: a.Namespace, Name: m.Object.DescribedObject.Name}
		_, stored := ru.Rows().Get(key)
		if !stored && !slices.ContainsFunc(set, func(o object.Object) bool { return object.KeyOf(o) == key }) {
			out = append(out, fmt.Sprintf("%s %q does not exist yet; until it does, %s is unknown and the autoscaler does not scale down",
				strings.ToLower(key.Kind), key.Name, m.Object.Metric.Name))
		}
	}
	return out
}

// warnScaleTarget warns if an autoscaler cannot scale or measure its workload.
func (ru *Rules) warnScaleTarget(set *request.Set, a *autoscalingv2.HorizontalPodAutoscaler) ([]string, error) {
	key := lookup.ScaleTargetKey(a)
	kind, known := object.KindNamed(key.Kind)
	if !known || kind.Scale == nil {
		return nil, nil // rejected by validation
	}
	other, err := ru.findAutoscaler(key)
	if err != nil {
		return nil, err
	}
	if other != nil && other.Name != a.Name {
		inactive := a.Name
		if autoscaling.Compare(other, a) > 0 { // both were created within the same second
			inactive = other.Name
		}
		return prefixAutoscaler(a, []string{fmt.Sprintf("horizontalpodautoscaler/%s also scales %s/%s; %s is inactive until you delete one of them", other.Name, kind.Singular, key.Name, inactive)}), nil
	}
	var target object.Object
	for _, o := range set.Out.Objects {
		if object.KeyOf(o) == key {
			target = o
		}
	}
	if target == nil {
		row, exists := ru.Rows().Get(key)
		if !exists {
			return prefixAutoscaler(a, []string{fmt.Sprintf("%s %q does not exist yet; scaling starts once it is created", kind.Singular, key.Name)}), nil
		}
		if target, err = object.DecodeAny(row); err != nil {
			return nil, err
		}
	}
	out, err := ru.unmeasured(a, target, set.Manifests)
	if err != nil {
		return nil, err
	}
	if n := *kind.Scale(target); n != nil && *n == 0 && !autoscaling.Asleep(target) {
		out = append(out, fmt.Sprintf(`%s/%s has 0 replicas, which disables autoscaling; start it with "skein scale %s/%s --replicas 1"`, kind.Singular, key.Name, kind.Singular, key.Name))
	}
	return prefixAutoscaler(a, out), nil
}

func (ru *Rules) unmeasured(a *autoscalingv2.HorizontalPodAutoscaler, workload object.Object, set []manifest.Manifest) ([]string, error) {
	template, hasTemplate := object.PodTemplateOf(workload)
	if !hasTemplate {
		return nil, nil
	}
	ranges, err := lookup.ListWithSet[corev1.LimitRange](ru.Rows(), set, object.KindLimitRange, workload.GetNamespace())
	if err != nil {
		return nil, err
	}
	sleep, err := ru.warnSleep(a, workload, set)
	adapters := autoscaling.AdapterWarnings(a, func(group string) bool { return ru.hasAPIService(group, set) })
	return slices.Concat(adapters, autoscaling.MetricWarnings(a, &lookup.PodFromTemplate(workload.GetNamespace(), template.Spec, ranges).Spec), sleep), err
}

func prefixAutoscaler(a *autoscalingv2.HorizontalPodAutoscaler, texts []string) []string {
	for i, text := range texts {
		texts[i] = "horizontalpodautoscaler/" + a.Name + ": " + text
	}
	return texts
}

// WarnManualScale explains how an autoscaler will react to a replica count that was set manually.
func (ru *Rules) WarnManualScale(old, next object.Object) ([]string, error) {
	kind := object.KindOf(next)
	if kind.Scale == nil || *kind.Scale(old) == nil || *kind.Scale(next) == nil || autoscaling.Asleep(next) ||
		**kind.Scale(old) == **kind.Scale(next) && autoscaling.Asleep(old) == autoscaling.Asleep(next) {
		return nil, nil
	}
	a, err := ru.findAutoscaler(object.KeyOf(next))
	if a == nil || err != nil {
		return nil, err
	}
	name := kind.Singular + "/" + next.GetName()
	if **kind.Scale(next) == 0 {
		return []string{fmt.Sprintf(`%s is scaled to zero; horizontalpodautoscaler/%s is inactive until you run "skein scale %s --replicas 1"`, name, a.Name, name)}, nil
	}
	from := fmt.Sprintf("%d replicas", **kind.Scale(next))
	if **kind.Scale(next) == 1 {
		from = "1 replica"
	}
	switch n := **kind.Scale(next); {
	case n > a.Spec.MaxReplicas:
		return []string{fmt.Sprintf("horizontalpodautoscaler/%s will scale down from %s to its maxReplicas of %d; change the "+
			"limit with \"skein edit hpa/%s\"", a.Name, from, a.Spec.MaxReplicas, a.Name)}, nil
	case n < *a.Spec.MinReplicas:
		return []string{fmt.Sprintf("horizontalpodautoscaler/%s will scale up from %s to its minReplicas of %d; change the "+
			"limit with \"skein edit hpa/%s\"", a.Name, from, *a.Spec.MinReplicas, a.Name)}, nil
	}
	return []string{fmt.Sprintf("horizontalpodautoscaler/%s will continue scaling from %s, within its range of %d to %d", a.Name, from, *a.Spec.MinReplicas, a.Spec.MaxReplicas)}, nil
}

// hasAPIService reports whether an APIService for a group exists or is among the objects of a set.
func (ru *Rules) hasAPIService(group string, set []manifest.Manifest) bool {
	all, _ := lookup.ListWithSet[apiregistration.APIService](ru.Rows(), set, object.KindAPIService, "") // listing the APIServices reports the error
	return slices.ContainsFunc(all, func(api *apiregistration.APIService) bool { return api.Spec.Group == group })
}
