package store

import (
	"slices"

	corev1 "k8s.io/api/core/v1"

	"github.com/skein-dev/skein/agent/auth/authz"
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/consensus/state"
)

// EventsAbout returns the Events about an object. namespace is empty for a cluster-scoped object.
//
// A client can put any UID into an Event, so an Event counts only if it also names the object's
// namespace. Validation ties that name to the namespace of the Event.
func (s *Store) EventsAbout(namespace, uid string) []*state.Row {
	rows := s.state().List(object.KindEvent, namespace, object.AboutIndex(uid))
	if namespace != "" {
		return rows
	}
	return slices.DeleteFunc(rows, func(row *state.Row) bool {
		e, err := object.Decode[corev1.Event](row)
		return err == nil && e.InvolvedObject.Namespace != ""
	})
}

// checkEventSubject keeps a writer that is limited to some namespaces from reporting on objects
// outside of them.
func (s *Store) checkEventSubject(w *write) error {
	e := w.next.(*corev1.Event)
	if w.by.can(authz.Action("create", "", "events")) == nil || w.by.can(authz.Action("create", "events.k8s.io", "events")) == nil {
		return nil
	}
	ref := &e.InvolvedObject
	kind, known := object.KindNamed(ref.Kind)
	known = known && (ref.APIVersion == "" || ref.APIVersion == kind.APIVersion)
	outside := ref.Namespace == ""
	switch {
	case outside || !known:
	case !kind.Namespaced:
		outside = kind.Name != object.KindNamespace || ref.Name != e.Namespace
	case ref.UID != "":
		if row, ok := s.state().Get(state.Key{Kind: kind.Name, Namespace: e.Namespace, Name: ref.Name}); !ok || row.UID != string(ref.UID) {
			outside = slices.ContainsFunc(s.state().List(kind.Name, "", ""), func(row *state.Row) bool {
				return row.UID == string(ref.UID) && row.Key.Namespace != e.Namespace
			})
		}
	}
	if !outside {
		return nil
	}
	return withField("involvedObject", errorf(Forbidden, "", "an Event about an object outside of namespace %s requires permission to create events in all namespaces", e.Namespace))
}
