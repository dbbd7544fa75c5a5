package store

import (
	"strings"

	corev1 "k8s.io/api/core/v1"

	"github.com/skein-dev/skein/agent/manifest"
	"github.com/skein-dev/skein/agent/object"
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
