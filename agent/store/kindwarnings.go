package store

import (
	"fmt"
	"maps"
	"slices"
	"strings"
	"sync"

	corev1 "k8s.io/api/core/v1"

	"github.com/skein-dev/skein/agent/manifest"
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/podspec"
	"github.com/skein-dev/skein/agent/object/quota"
)

// tellCreated returns the warnings of its kind about a new object.
func (s *Store) tellCreated(set *applySet, i int) ([]string, error) {
	obj := set.out.Objects[i]
	kind := object.KindOf(obj)
	if kind.TellCreated == nil || set.out.Results[i].Action != manifest.Created {
		return nil, nil
	}
	var earlier []*corev1.Event
	for _, row := range s.state().List(object.KindEvent, obj.GetNamespace(), "") {
		if !strings.HasPrefix(row.Key.Name, obj.GetName()+".") {
			continue
		}
		e, err := object.Decode[corev1.Event](row)
		if err != nil {
			return nil, err
		}
		if about := &e.InvolvedObject; about.Kind == kind.Name && about.Name == obj.GetName() {
			earlier = append(earlier, e)
		}
	}
	return kind.TellCreated(obj, earlier), nil
}

func (s *Store) tellChanged(set *applySet, i int) ([]string, error) {
	return s.changeWarnings(set.out.Objects[i])
}

// changeWarnings returns the warnings of its kind about an object that replaces the stored one.
func (s *Store) changeWarnings(next object.Object) ([]string, error) {
	tell := object.KindOf(next).TellChanged
	if tell == nil {
		return nil, nil
	}
	row, there := s.state().Get(object.KeyOf(next))
	if !there {
		return nil, nil
	}
	old, err := object.DecodeAny(row)
	if err != nil {
		return nil, err
	}
	return tell(next, old, s.cfg.Now())
}

// tellIneffective warns of what the objects of a set say that is valid, and cannot have the effect
// that was meant.
func (s *Store) tellIneffective(set *applySet) {
	nodes := s.nodeLabels()
	for i, obj := range set.out.Objects {
		if r := &set.out.Results[i]; r.Action != manifest.Unchanged {
			r.Warnings = append(r.Warnings, ineffective(obj, nodes)...)
		}
	}
}

// nodeLabels reads the nodes once, and only if they are asked for. One that cannot be read is left out:
// that is no reason to refuse a workload.
func (s *Store) nodeLabels() podspec.NodeLabels {
	read := sync.OnceValue(func() (all []map[string]string) {
		for _, row := range s.state().List(object.KindNode, "", "") {
			if n, err := object.Decode[corev1.Node](row); err == nil {
				all = append(all, n.Labels)
			}
		}
		return all
	})
	return func(yield func(map[string]string) bool) { slices.Values(read())(yield) }
}

func ineffective(obj object.Object, nodes podspec.NodeLabels) (out []string) {
	if template, makes := object.PodTemplateOf(obj); makes {
		out = slices.Concat(podspec.Misspelt(template.Spec, nodes), podspec.MissingTopology(template.Spec, nodes), thousandths(template.Spec))
	} else if q, is := obj.(*corev1.ResourceQuota); is {
		out = countsNothing(q)
	}
	for i := range out {
		out[i] = object.KindOf(obj).Singular + "/" + obj.GetName() + ": " + out[i]
	}
	return out
}

// thousandths tells of requests like "memory: 256m". A limit like that is refused.
func thousandths(spec *corev1.PodSpec) (out []string) {
	all := slices.Concat(spec.InitContainers, spec.Containers)
	for i := range all {
		for _, name := range []corev1.ResourceName{corev1.ResourceMemory, corev1.ResourceEphemeralStorage} {
			if q := all[i].Resources.Requests[name]; q.Cmp(podspec.LeastMemory) < 0 && strings.HasSuffix(q.String(), "m") {
				out = append(out, fmt.Sprintf("container %s requests %s of %s: %s", all[i].Name, q.String(), name, podspec.BytesHint(q)))
			}
		}
	}
	return out
}

// countsNothing tells of the lines of a quota that count a kind which no namespace has.
func countsNothing(q *corev1.ResourceQuota) (out []string) {
	for _, name := range slices.Sorted(maps.Keys(q.Spec.Hard)) {
		count, counts := quota.CountOf(name)
		if !counts || slices.ContainsFunc(object.Kinds(), func(k object.Kind) bool { return k.Namespaced && count.Counts(&k) }) {
			continue
		}
		text := string(name) + " bounds nothing, as a namespace has no objects of that name"
		meant, known := object.Lookup(count.Plural)
		if _, _, other := object.Unsupported(count.Plural); !known && !other {
			meant, known = object.Lookup(object.Nearest(count.Plural))
		}
		if known && meant.Namespaced {
			text += "; did you mean count/" + meant.Plural
			if group, _, grouped := strings.Cut(meant.APIVersion, "/"); grouped {
				text += "." + group
			}
			text += "?"
		}
		out = append(out, text)
	}
	return out
}
