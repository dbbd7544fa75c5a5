package workloads

import (
	"cmp"
	"fmt"
	"maps"
	"slices"

	corev1 "k8s.io/api/core/v1"
	schedulingv1 "k8s.io/api/scheduling/v1"

	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/manifest"
	"github.com/skein-dev/skein/agent/object/scheduling"
	"github.com/skein-dev/skein/agent/store/internal/request"
	"github.com/skein-dev/skein/consensus/state"
)

// missingClass returns a warning if spec names a PriorityClass that does not exist, and ""
// otherwise.
func (ru *Rules) missingClass(spec *corev1.PodSpec, set []manifest.Manifest) string {
	name := spec.PriorityClassName
	if _, builtin := scheduling.System[name]; builtin || name == "" {
		return ""
	}
	key := state.Key{Kind: object.KindPriorityClass, Name: name}
	_, exists := ru.Rows().Get(key)
	if exists || slices.ContainsFunc(set, func(m manifest.Manifest) bool { return m.Key() == key }) {
		return ""
	}
	return "priorityclass " + name + " does not exist; create it, or remove priorityClassName"
}

// WarnDefaultClass warns if several PriorityClasses set globalDefault, and names the one that
// applies.
func (ru *Rules) WarnDefaultClass(set *request.Set, i int) ([]string, error) {
	if set.Out.Results[i].Action == manifest.Unchanged {
		return nil, nil
	}
	return ru.otherDefaults(set.Out.Objects[i], set.Out.Objects)
}

// otherDefaults implements WarnDefaultClass for obj. batch holds the objects that are written
// together with obj.
func (ru *Rules) otherDefaults(obj object.Object, batch []object.Object) ([]string, error) {
	class, ok := obj.(*schedulingv1.PriorityClass)
	if !ok || !class.GlobalDefault {
		return nil, nil
	}
	all := map[string]*schedulingv1.PriorityClass{}
	for _, row := range ru.Rows().List(object.KindPriorityClass, "", "") {
		c, err := object.Decode[schedulingv1.PriorityClass](row)
		if err != nil {
			return nil, err
		}
		all[c.Name] = c
	}
	for _, other := range batch {
		if c, ok := other.(*schedulingv1.PriorityClass); ok {
			all[c.Name] = c
		}
	}
	maps.DeleteFunc(all, func(name string, c *schedulingv1.PriorityClass) bool { return !c.GlobalDefault || name == class.Name })
	if len(all) == 0 {
		return nil, nil
	}
	byValue := func(a, b *schedulingv1.PriorityClass) int {
		return cmp.Or(cmp.Compare(a.Value, b.Value), cmp.Compare(a.Name, b.Name))
	}
	other := slices.MinFunc(slices.Collect(maps.Values(all)), byValue)
	effective := slices.MinFunc([]*schedulingv1.PriorityClass{class, other}, byValue)
	return []string{fmt.Sprintf("priorityclass/%s: %s also sets globalDefault; Pods without a class get the default class with the lowest value: %s (%d)",
		class.Name, other.Name, effective.Name, effective.Value)}, nil
}
