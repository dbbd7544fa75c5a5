package view

import (
	"k8s.io/apimachinery/pkg/runtime"

	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/consensus/state"
)

// A mapping converts between the stored objects of a kind and their views, which have the same Go
// type. The zero value suits a kind whose defaults are the same as in Kubernetes.
type mapping struct {
	// defaults sets Kubernetes' defaults, both in requests and in views. If it is nil, the other
	// functions must be nil too.
	defaults func(object.Object)
	// present adds what Kubernetes' admission plugins and controllers would have set.
	present func(object.Object)
	// strip removes values that defaults and present would set again, and that skein does not store.
	strip func(object.Object)
	// addedLabels are the keys of the labels that only the view has.
	addedLabels []string
	// hidesDefaults means that skein has defaults that Kubernetes lacks, and that the view omits.
	hidesDefaults bool
}

// mappingOf returns the mapping of a kind.
func mappingOf(kind string) *mapping {
	for _, set := range []map[string]*mapping{workloadMappings, otherMappings} {
		if m := set[kind]; m != nil {
			return m
		}
	}
	return &mapping{}
}

// typed adapts a function that takes the concrete type of a kind.
func typed[T object.Object](f func(T)) func(object.Object) {
	return func(obj object.Object) { f(obj.(T)) }
}

func clone[T any](obj T) T { return any(obj).(runtime.Object).DeepCopyObject().(T) }

func (m *mapping) setDefaults(obj runtime.Object) {
	if m.defaults == nil {
		object.Default(obj.(object.Object))
		return
	}
	m.defaults(obj.(object.Object))
}

// read implements resource.Source.Out.
func (m *mapping) read(row *state.Row) (runtime.Object, error) {
	obj, err := object.DecodeAny(row)
	if err != nil {
		return nil, err
	}
	labels := ownLabels(obj)
	annotations := ownAnnotations(obj)
	obj = m.show(asSubmitted(obj))
	obj.SetLabels(without(obj.GetLabels(), labels))
	obj.SetAnnotations(without(obj.GetAnnotations(), annotations))
	return obj.(runtime.Object), nil
}

// show turns obj into its view, and returns it. The result still has skein's own metadata.
func (m *mapping) show(obj object.Object) object.Object {
	if m.defaults != nil {
		m.defaults(obj)
	}
	if m.present != nil {
		m.present(obj)
	}
	return obj
}

// write implements resource.Source.In.
func (m *mapping) write(view runtime.Object, old object.Object) (object.Object, error) {
	requested := clone(view.(object.Object))
	m.setDefaults(requested.(runtime.Object))
	restoreOwnMetadata(requested, old)
	if m.defaults == nil {
		return requested, nil
	}
	next := clone(requested)
	if m.strip != nil {
		m.strip(next)
	}
	if old != nil {
		base := asSubmitted(clone(old))
		shown := m.show(clone(base))
		shown.GetObjectKind().SetGroupVersionKind(requested.GetObjectKind().GroupVersionKind())
		if equal(requested, shown) {
			return clone(old), nil
		}
		keepUnchanged(next, requested, shown, base)
	}
	if inherit := object.KindOf(next).Inherit; inherit != nil {
		inherit(next)
	}
	if !m.hidesDefaults {
		object.Default(next)
		return next, nil
	}
	submitted := clone(next)
	object.Default(next)
	return next, recordSubmitted(next, submitted)
}
