package view

import (
	"encoding/json"
	"fmt"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/runtime/schema"

	"github.com/skein-dev/skein/agent/api/kube/resource"
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/consensus/state"
)

// A conversion translates between the view of a kind in its stored version, H, and another version,
// V. The result of either function may share memory with its argument.
type conversion[H, V runtime.Object] struct {
	to   func(H) V
	from func(V) H
}

// inVersion returns a copy of a resource that is served in another API version. The copy has no
// scale subresource.
func inVersion(hub resource.Resource, version string) resource.Resource {
	out := hub
	stored := *hub.Stored
	out.Kind = schema.FromAPIVersionAndKind(version, hub.Kind.Kind)
	out.GroupVersionResource = out.Kind.GroupVersion().WithResource(hub.Resource)
	stored.Sources = stored.Sources[:1:1]
	stored.Scale = false
	out.Stored = &stored
	return out
}

// resource returns hub in another API version. The caller sets New and NewList.
func (c conversion[H, V]) resource(hub resource.Resource, version string) resource.Resource {
	out := inVersion(hub, version)
	source := hub.Stored.Sources[0]
	converted := source
	converted.Out = func(row *state.Row) (runtime.Object, error) {
		obj, err := source.Out(row)
		if err != nil || obj == nil {
			return nil, err
		}
		return c.to(obj.(H)), nil
	}
	if source.In != nil {
		m := mappingOf(source.Kind)
		converted.In = func(view runtime.Object, old object.Object) (object.Object, error) {
			next := c.from(clone(view.(V)))
			if old != nil { // keep what this version cannot express
				shown := m.show(asSubmitted(clone(old))).(H)
				next.GetObjectKind().SetGroupVersionKind(schema.GroupVersionKind{})
				keepUnchanged(next, clone(next), c.from(c.to(clone(shown))), shown)
			}
			next.GetObjectKind().SetGroupVersionKind(hub.Kind)
			return source.In(next, old)
		}
	}
	out.Stored.Sources = []resource.Source{converted}
	out.Stored.Default = nil
	out.Stored.Fields = nil
	out.Stored.Table = func(objs []runtime.Object) (*metav1.Table, error) {
		hubs := make([]runtime.Object, len(objs))
		for i, obj := range objs {
			hubs[i] = c.from(clone(obj.(V)))
		}
		return hub.Stored.Table(hubs)
	}
	return out
}

// recast converts between API types that have the same JSON form. Fields that T lacks are dropped.
func recast[T any](from any) T {
	var out T
	body, err := json.Marshal(from)
	if err == nil {
		err = json.Unmarshal(body, &out)
	}
	if err != nil {
		panic(fmt.Sprintf("convert %T to %T: %v", from, out, err)) // unreachable: fields of the same name have the same type
	}
	return out
}
