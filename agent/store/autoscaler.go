package store

import (
	"fmt"
	"slices"
	"strings"

	autoscalingv2 "k8s.io/api/autoscaling/v2"
	corev1 "k8s.io/api/core/v1"

	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/autoscaling"
	"github.com/skein-dev/skein/agent/object/manifest"
	"github.com/skein-dev/skein/consensus/state"
)

// scaleTargetKey returns the key of the workload that an autoscaler scales.
func scaleTargetKey(a *autoscalingv2.HorizontalPodAutoscaler) state.Key {
	return state.Key{Kind: a.Spec.ScaleTargetRef.Kind, Namespace: a.Namespace, Name: a.Spec.ScaleTargetRef.Name}
}

// findAutoscaler returns the autoscaler that controls a workload, or nil.
func (s *Store) findAutoscaler(workload state.Key) (*autoscalingv2.HorizontalPodAutoscaler, error) {
	if kind, known := object.KindNamed(workload.Kind); !known || kind.Scale == nil {
		return nil, nil
	}
	var first *autoscalingv2.HorizontalPodAutoscaler
	for _, row := range s.state().List(object.KindHorizontalPodAutoscaler, workload.Namespace, object.ScalesIndex(workload.Kind, workload.Name)) {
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

// deferToAutoscaler makes m keep the live replica count if the workload has an autoscaler. The
// manifest's count is then only the initial value. It returns a warning if the two counts differ.
func (s *Store) deferToAutoscaler(m *manifest.Manifest, row *state.Row) ([]string, error) {
	a, err := s.findAutoscaler(row.Key)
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

// warnAutoscaler returns warnings about an autoscaler or an autoscaled workload.
func (s *Store) warnAutoscaler(set *changeSet, i int) ([]string, error) {
	obj := set.out.Objects[i]
	a, ok := obj.(*autoscalingv2.HorizontalPodAutoscaler)
	if !ok {
		var err error
		if a, err = s.findAutoscaler(object.KeyOf(obj)); a == nil || err != nil {
			return nil, err
		}
		out, err := s.unmeasured(a, obj, set.manifests)
		return prefixAutoscaler(a, out), err
	}
	out, err := s.warnScaleTarget(set, a)
	if err != nil {
		return nil, err
	}
	objects := s.missingObjects(a, set.out.Objects)
	if len(objects) == 0 {
		objects, err = s.warnUnrouted(a, set.manifests)
	}
	return append(out, prefixAutoscaler(a, objects)...), err
}

// missingObjects returns a warning for each object that an autoscaler's Object metrics refer to
// and that is neither stored nor applied together with the autoscaler.
func (s *Store) missingObjects(a *autoscalingv2.HorizontalPodAutoscaler, set []object.Object) []string {
	var out []string
	for _, m := range a.Spec.Metrics {
		if m.Object == nil {
			continue
		}
		key := state.Key{Kind: m.Object.DescribedObject.Kind, Namespace: a.Namespace, Name: m.Object.DescribedObject.Name}
		_, stored := s.state().Get(key)
		if !stored && !slices.ContainsFunc(set, func(o object.Object) bool { return object.KeyOf(o) == key }) {
			out = append(out, fmt.Sprintf("%s %q does not exist yet; until it does, %s is unknown and the autoscaler does not scale down",
				strings.ToLower(key.Kind), key.Name, m.Object.Metric.Name))
		}
	}
	return out
}

// warnScaleTarget warns if an autoscaler cannot scale or measure its workload.
func (s *Store) warnScaleTarget(set *changeSet, a *autoscalingv2.HorizontalPodAutoscaler) ([]string, error) {
	key := scaleTargetKey(a)
	kind, known := object.KindNamed(key.Kind)
	if !known || kind.Scale == nil {
		return nil, nil // rejected by validation
	}
	other, err := s.findAutoscaler(key)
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
	for _, o := range set.out.Objects {
		if object.KeyOf(o) == key {
			target = o
		}
	}
	if target == nil {
		row, exists := s.state().Get(key)
		if !exists {
			return prefixAutoscaler(a, []string{fmt.Sprintf("%s %q does not exist yet; scaling starts once it is created", kind.Singular, key.Name)}), nil
		}
		if target, err = object.DecodeAny(row); err != nil {
			return nil, err
		}
	}
	out, err := s.unmeasured(a, target, set.manifests)
	if err != nil {
		return nil, err
	}
	if n := *kind.Scale(target); n != nil && *n == 0 && !autoscaling.Asleep(target) {
		out = append(out, fmt.Sprintf(`%s/%s has 0 replicas, which disables autoscaling; start it with "skein scale %s/%s --replicas 1"`, kind.Singular, key.Name, kind.Singular, key.Name))
	}
	return prefixAutoscaler(a, out), nil
}

func (s *Store) unmeasured(a *autoscalingv2.HorizontalPodAutoscaler, workload object.Object, set []manifest.Manifest) ([]string, error) {
	template, hasTemplate := object.PodTemplateOf(workload)
	if !hasTemplate {
		return nil, nil
	}
	ranges, err := listWithSet[corev1.LimitRange](s, set, object.KindLimitRange, workload.GetNamespace())
	if err != nil {
		return nil, err
	}
	sleep, err := s.warnSleep(a, workload, set)
	adapters := autoscaling.AdapterWarnings(a, func(group string) bool { return s.hasAPIService(group, set) })
	return slices.Concat(adapters, autoscaling.MetricWarnings(a, &podFromTemplate(workload.GetNamespace(), template.Spec, ranges).Spec), sleep), err
}

func prefixAutoscaler(a *autoscalingv2.HorizontalPodAutoscaler, texts []string) []string {
	for i, text := range texts {
		texts[i] = "horizontalpodautoscaler/" + a.Name + ": " + text
	}
	return texts
}

// warnManualScale explains how an autoscaler will react to a replica count that was set manually.
func (s *Store) warnManualScale(old, next object.Object) ([]string, error) {
	kind := object.KindOf(next)
	if kind.Scale == nil || *kind.Scale(old) == nil || *kind.Scale(next) == nil || autoscaling.Asleep(next) ||
		**kind.Scale(old) == **kind.Scale(next) && autoscaling.Asleep(old) == autoscaling.Asleep(next) {
		return nil, nil
	}
	a, err := s.findAutoscaler(object.KeyOf(next))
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
