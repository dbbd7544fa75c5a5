package store

import (
	"cmp"
	"fmt"
	"maps"
	"slices"

	corev1 "k8s.io/api/core/v1"
	schedulingv1 "k8s.io/api/scheduling/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/skein-dev/skein/agent/manifest"
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/scheduling"
	"github.com/skein-dev/skein/consensus/state"
)

// systemClasses are the classes of priority that are there without an object, or the one of this name.
func systemClasses(name string) (out []*state.Row) {
	for _, class := range slices.Sorted(maps.Keys(scheduling.System)) {
		if name != "" && name != class {
			continue
		}
		c := &schedulingv1.PriorityClass{Value: scheduling.System[class], Description: scheduling.SystemDescription}
		c.Name, c.UID = class, types.UID(class)
		object.Default(c)
		if enc, err := object.Encode(c); err == nil {
			out = append(out, state.RowOf(enc))
		}
	}
	return out
}

// missingClass says that there is no such class of priority as Pods name; empty: there is.
func (s *Store) missingClass(spec *corev1.PodSpec, set []manifest.Manifest) string {
	name := spec.PriorityClassName
	if _, ours := scheduling.System[name]; ours || name == "" {
		return ""
	}
	key := state.Key{Kind: object.KindPriorityClass, Name: name}
	_, there := s.state().Get(key)
	if there || slices.ContainsFunc(set, func(m manifest.Manifest) bool { return m.Key() == key }) {
		return ""
	}
	return "there is no priorityclass " + name + ": apply one, or remove priorityClassName"
}

// planSystemClass is what a manifest makes of one of the system's classes, nil of any other object. It
// is valid only if it says what is so, and nothing is stored.
func planSystemClass(key state.Key) (*objectPlan, error) {
	if _, ours := scheduling.System[key.Name]; !ours || key.Kind != object.KindPriorityClass {
		return nil, nil
	}
	class, err := object.DecodeAny(systemClasses(key.Name)[0])
	return &objectPlan{was: class, is: class, result: Result{Key: key, Action: manifest.Unchanged}}, err
}

// tellDefaultClass says which class holds where an object is one of several with globalDefault.
func (s *Store) tellDefaultClass(all *applySet, i int) ([]string, error) {
	if all.out.Results[i].Action == manifest.Unchanged {
		return nil, nil
	}
	return s.otherDefaults(all.out.Objects[i], all.out.Objects)
}

// otherDefaults is the same of an object that is written together with others.
func (s *Store) otherDefaults(obj object.Object, with []object.Object) ([]string, error) {
	class, is := obj.(*schedulingv1.PriorityClass)
	if !is || !class.GlobalDefault {
		return nil, nil
	}
	all := map[string]*schedulingv1.PriorityClass{}
	for _, row := range s.state().List(object.KindPriorityClass, "", "") {
		c, err := object.Decode[schedulingv1.PriorityClass](row)
		if err != nil {
			return nil, err
		}
		all[c.Name] = c
	}
	for _, other := range with {
		if c, is := other.(*schedulingv1.PriorityClass); is {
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
	holds := slices.MinFunc([]*schedulingv1.PriorityClass{class, other}, byValue)
	return []string{fmt.Sprintf("priorityclass/%s: %s is a globalDefault, too; Pods that name no class get the lowest: %s, with %d",
		class.Name, other.Name, holds.Name, holds.Value)}, nil
}
