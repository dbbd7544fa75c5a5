package store

import (
	"fmt"
	"slices"

	autoscalingv2 "k8s.io/api/autoscaling/v2"
	corev1 "k8s.io/api/core/v1"

	"github.com/skein-dev/skein/agent/manifest"
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/autoscaling"
	"github.com/skein-dev/skein/consensus/state"
)

// targetOf is the key of what an autoscaler scales.
func targetOf(a *autoscalingv2.HorizontalPodAutoscaler) state.Key {
	return state.Key{Kind: a.Spec.ScaleTargetRef.Kind, Namespace: a.Namespace, Name: a.Spec.ScaleTargetRef.Name}
}

// autoscalerOf returns the autoscaler that sets the replicas of a workload, nil if there is
// none.
func (s *Store) autoscalerOf(workload state.Key) (*autoscalingv2.HorizontalPodAutoscaler, error) {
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

// yield leaves to the autoscaler of a workload how many replicas that has: the number in a
// manifest is the first count only. It returns what to tell about that.
func (s *Store) yield(m *manifest.Manifest, row *state.Row) ([]string, error) {
	a, err := s.autoscalerOf(row.Key)
	if a == nil || err != nil {
		return nil, err
	}
	old, err := object.DecodeAny(row)
	if err != nil {
		return nil, err
	}
	have := *m.Kind.Scale(old)
	if have == nil || !m.KeepReplicas() || *have == **m.Kind.Scale(m.Object) {
		return nil, nil
	}
	text := fmt.Sprintf("%s/%s keeps %d replicas, and not the manifest's %d: horizontalpodautoscaler/%s sets them",
		m.Kind.Singular, row.Key.Name, *have, **m.Kind.Scale(m.Object), a.Name)
	if *have == 0 {
		text = fmt.Sprintf("%s/%s keeps 0 replicas: it was turned off; \"skein scale %s/%s --replicas %d\" turns it on, and horizontalpodautoscaler/%s goes on from there",
			m.Kind.Singular, row.Key.Name, m.Kind.Singular, row.Key.Name, **m.Kind.Scale(m.Object), a.Name)
	}
	return []string{text}, nil
}

// tellScaling says what of an autoscaler, or of a workload that has one, may not be as the
// person means.
func (s *Store) tellScaling(all *applySet, i int) ([]string, error) {
	obj := all.out.Objects[i]
	a, is := obj.(*autoscalingv2.HorizontalPodAutoscaler)
	if !is {
		var err error
		if a, err = s.autoscalerOf(object.KeyOf(obj)); a == nil || err != nil {
			return nil, err
		}
		out, err := s.unmeasured(a, obj, all.manifests)
		return about(a, out), err
	}
	out, err := s.tellTarget(all, a)
	return append(out, about(a, s.missingServices(a, all.out.Objects))...), err
}

// missingServices names the Services of Object metrics that are neither stored nor applied
// with the autoscaler.
func (s *Store) missingServices(a *autoscalingv2.HorizontalPodAutoscaler, set []object.Object) []string {
	var out []string
	for _, m := range a.Spec.Metrics {
		if m.Object == nil {
			continue
		}
		key := state.Key{Kind: object.KindService, Namespace: a.Namespace, Name: m.Object.DescribedObject.Name}
		_, stored := s.state().Get(key)
		if !stored && !slices.ContainsFunc(set, func(one object.Object) bool { return object.KeyOf(one) == key }) {
			out = append(out, fmt.Sprintf("there is no service %q yet: until there is, %s is unknown and the autoscaler does not scale down", key.Name, m.Object.Metric.Name))
		}
	}
	return out
}

// tellTarget says what keeps an autoscaler from scaling or measuring its workload.
func (s *Store) tellTarget(all *applySet, a *autoscalingv2.HorizontalPodAutoscaler) ([]string, error) {
	key := targetOf(a)
	kind, known := object.KindNamed(key.Kind)
	if !known || kind.Scale == nil {
		return nil, nil // it is refused
	}
	other, err := s.autoscalerOf(key)
	if err != nil {
		return nil, err
	}
	if other != nil && other.Name != a.Name {
		rests := a.Name
		if autoscaling.Compare(other, a) > 0 { // made within the same second
			rests = other.Name
		}
		return about(a, []string{fmt.Sprintf("horizontalpodautoscaler/%s scales %s/%s, too: delete one of them; until then %s does nothing", other.Name, kind.Singular, key.Name, rests)}), nil
	}
	var target object.Object
	for _, one := range all.out.Objects {
		if object.KeyOf(one) == key {
			target = one
		}
	}
	if target == nil {
		row, there := s.state().Get(key)
		if !there {
			return about(a, []string{fmt.Sprintf("there is no %s %q yet: it begins once there is", kind.Singular, key.Name)}), nil
		}
		if target, err = object.DecodeAny(row); err != nil {
			return nil, err
		}
	}
	out, err := s.unmeasured(a, target, all.manifests)
	if err != nil {
		return nil, err
	}
	if n := *kind.Scale(target); n != nil && *n == 0 {
		out = append(out, fmt.Sprintf("%s/%s has 0 replicas, which means off: \"skein scale %s/%s --replicas 1\" turns it on", kind.Singular, key.Name, kind.Singular, key.Name))
	}
	return about(a, out), nil
}

func (s *Store) unmeasured(a *autoscalingv2.HorizontalPodAutoscaler, workload object.Object, set []manifest.Manifest) ([]string, error) {
	template, makes := object.PodTemplateOf(workload)
	if !makes {
		return nil, nil
	}
	ranges, err := listed[corev1.LimitRange](s, set, object.KindLimitRange, workload.GetNamespace())
	if err != nil {
		return nil, err
	}
	return autoscaling.Unmeasured(a, &podOf(workload.GetNamespace(), template.Spec, ranges).Spec), nil
}

func about(a *autoscalingv2.HorizontalPodAutoscaler, texts []string) []string {
	for i, text := range texts {
		texts[i] = "horizontalpodautoscaler/" + a.Name + ": " + text
	}
	return texts
}

// tellScaled says who goes on from a number of replicas that a person has set by hand.
func (s *Store) tellScaled(was, next object.Object) ([]string, error) {
	kind := object.KindOf(next)
	if kind.Scale == nil || *kind.Scale(was) == nil || *kind.Scale(next) == nil || **kind.Scale(was) == **kind.Scale(next) {
		return nil, nil
	}
	a, err := s.autoscalerOf(object.KeyOf(next))
	if a == nil || err != nil {
		return nil, err
	}
	name := kind.Singular + "/" + next.GetName()
	if **kind.Scale(next) == 0 {
		return []string{fmt.Sprintf("%s is off, and horizontalpodautoscaler/%s rests until \"skein scale %s --replicas 1\"", name, a.Name, name)}, nil
	}
	from := fmt.Sprintf("%d replicas", **kind.Scale(next))
	if **kind.Scale(next) == 1 {
		from = "one replica"
	}
	switch n := **kind.Scale(next); {
	case n > a.Spec.MaxReplicas:
		return []string{fmt.Sprintf("horizontalpodautoscaler/%s will cut %s to %d, its maxReplicas; \"skein edit hpa/%s\" changes that", a.Name, from, a.Spec.MaxReplicas, a.Name)}, nil
	case n < *a.Spec.MinReplicas:
		return []string{fmt.Sprintf("horizontalpodautoscaler/%s will raise %s to %d, its minReplicas; \"skein edit hpa/%s\" changes that", a.Name, from, *a.Spec.MinReplicas, a.Name)}, nil
	}
	return []string{fmt.Sprintf("horizontalpodautoscaler/%s goes on from %s, between %d and %d", a.Name, from, *a.Spec.MinReplicas, a.Spec.MaxReplicas)}, nil
}
