// Package view presents skein's stored objects as the resources of the Kubernetes API.
//
// A stored object differs from what Kubernetes would return: it has fewer defaults, its Pods are
// owned by Revisions, and some conditions have other reasons. Stored objects cannot change, because
// a Revision is named after the hash of its template. The views therefore add Kubernetes' defaults,
// reasons and owners when an object is read, and remove them when it is written.
package view

import (
	"fmt"

	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/runtime/schema"

	"github.com/skein-dev/skein/agent/api/kube/resource"
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/consensus/state"
)

// Config gives the views access to the cluster. It is only used to decide which removed API
// versions discovery lists. With the zero value, discovery lists none.
type Config struct {
	// Secrets returns the rows of all Secrets.
	Secrets func() []*state.Row
	// Decrypt returns the row of a Secret with plaintext values.
	Decrypt func(*state.Row) (*state.Row, error)
}

// Resources returns the resources of all stored kinds that are not internal. Within an API group,
// the preferred version comes first.
func Resources(Config) []resource.Resource {
	var out []resource.Resource
	for _, k := range object.Kinds() {
		out = append(out, plain(&k))
	}
	return out
}

func plain(k *object.Kind) resource.Resource {
	gvk := schema.FromAPIVersionAndKind(k.APIVersion, k.Name)
	source := resource.Source{Kind: k.Name, Out: func(row *state.Row) (runtime.Object, error) {
		obj, err := object.DecodeAny(row)
		if err != nil {
			return nil, err
		}
		return obj.(runtime.Object), nil
	}}
	if k.Fields != nil || k.Name == object.KindEvent {
		source.In = func(view runtime.Object, _ object.Object) (object.Object, error) {
			obj, ok := view.DeepCopyObject().(object.Object)
			if !ok {
				return nil, fmt.Errorf("%T is not a %s", view, k.Name)
			}
			return obj, nil
		}
	}
	_, status := k.Type.FieldByName("Status")
	r := resource.Resource{
		GroupVersionResource: gvk.GroupVersion().WithResource(k.Plural), Kind: gvk, Namespaced: k.Namespaced,
		New: func() runtime.Object { return k.New().(runtime.Object) }, NewList: lists[k.Name],
		Stored: &resource.Stored{
			Sources: []resource.Source{source}, Status: status && source.In != nil, Scale: k.Scale != nil,
			Default: func(obj runtime.Object) { object.Default(obj.(object.Object)) },
		},
	}
	if k.Short != "" {
		r.ShortNames = []string{k.Short}
	}
	return r
}
