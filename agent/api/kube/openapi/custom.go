package openapi

import (
	"encoding/json"

	structural "k8s.io/apiextensions-apiserver/pkg/apiserver/schema"
	"k8s.io/apimachinery/pkg/runtime/schema"
	"k8s.io/kube-openapi/pkg/validation/spec"

	"github.com/skein-dev/skein/agent/api/kube/resource"
	"github.com/skein-dev/skein/agent/object/crd/model"
)

// defineCustom adds the definitions of a custom resource's kind and list.
func (b *builder) defineCustom(r *resource.Resource) {
	var s *structural.Structural
	if !b.bare {
		s, _ = r.Custom.Schema() // without one, the kind is an arbitrary object
	}
	describe := model.V3
	if b.dialect == v2 {
		describe = model.V2
	}
	def := describe(r.Kind, s)
	var selectable []object
	for _, name := range r.Custom.SelectableFields {
		selectable = append(selectable, object{"fieldPath": name})
	}
	if selectable != nil {
		def.AddExtension("x-kubernetes-selectable-fields", selectable)
	}
	b.ref(model.ObjectMeta)
	b.ref(model.ListMeta)
	b.define(r.Kind, def)
	b.define(r.ListKind(), model.List(r.Kind, r.Custom.ListKind))
}

// define adds the definition of a custom kind, unless a built-in one has its name.
func (b *builder) define(gvk schema.GroupVersionKind, def *spec.Schema) {
	name := model.Name(gvk)
	b.custom[gvk] = name
	if b.ref(name) != nil {
		return
	}
	var err error
	if b.defs[name], err = json.Marshal(def); err != nil && b.err == nil {
		b.err = err
	}
}
