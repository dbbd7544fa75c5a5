// Package custom presents the kinds that CustomResourceDefinitions define as resources of the
// Kubernetes API.
package custom

import (
	"context"
	"fmt"
	"maps"
	"strings"
	"sync"

	apiextensionsv1 "k8s.io/apiextensions-apiserver/pkg/apis/apiextensions/v1"
	structural "k8s.io/apiextensions-apiserver/pkg/apiserver/schema"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/apis/meta/v1/unstructured"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/runtime/schema"

	"github.com/skein-dev/skein/agent/api/kube/resource"
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/crd"
	"github.com/skein-dev/skein/agent/object/crd/builtin"
	"github.com/skein-dev/skein/agent/object/crd/columns"
	"github.com/skein-dev/skein/agent/object/crd/conversion"
	"github.com/skein-dev/skein/consensus/state"
)

// Config holds the dependencies of a Supplier.
type Config struct {
	Definitions *crd.Registry
	Call        conversion.Caller // calls conversion webhooks
	Release     string            // the version of this build
}

// A Supplier derives resources from the current definitions.
type Supplier struct {
	cfg Config

	mu           sync.Mutex
	set          *crd.Set // the source of the following fields
	all          []*resource.Resource
	byDefinition map[*crd.Definition][]*resource.Resource
}

// New returns a Supplier.
func New(cfg Config) *Supplier { return &Supplier{cfg: cfg} }

// Resources returns a resource for each served version of each established definition. A resource
// stays the same until its definition changes. The caller must not modify the result.
func (s *Supplier) Resources() []*resource.Resource {
	s.mu.Lock()
	defer s.mu.Unlock()
	set := s.cfg.Definitions.Current()
	if set == s.set {
		return s.all
	}
	previous := s.byDefinition
	s.set = set
	s.all = nil
	s.byDefinition = map[*crd.Definition][]*resource.Resource{}
	for _, d := range set.All() {
		resources, ok := previous[d]
		if !ok {
			resources = s.describe(d)
		}
		s.byDefinition[d] = resources
		s.all = append(s.all, resources...)
	}
	return s.all
}

func (s *Supplier) describe(d *crd.Definition) (out []*resource.Resource) {
	subresources := map[string]*apiextensionsv1.CustomResourceSubresources{}
	for i := range d.Versions {
		v := &d.Versions[i]
		subresources[d.APIVersion(v.Name)] = v.Subresources
		if v.Subresources == nil {
			subresources[d.APIVersion(v.Name)] = &apiextensionsv1.CustomResourceSubresources{}
		}
		if !v.Served {
			continue
		}
		gv := schema.GroupVersion{Group: d.Group, Version: v.Name}
		custom := s.custom(d, v)
		custom.Subresources = subresources
		out = append(out, &resource.Resource{
			GroupVersionResource: gv.WithResource(d.Names.Plural), Kind: gv.WithKind(d.Names.Kind),
			Namespaced: d.Namespaced, ShortNames: d.Names.ShortNames, Categories: d.Names.Categories,
			New: func() runtime.Object { return &unstructured.Unstructured{} },
			NewList: func() runtime.Object {
				return &unstructured.UnstructuredList{Object: map[string]any{"apiVersion": gv.String(), "kind": d.Names.ListKind}}
			},
			Stored: s.stored(d, v), Custom: custom,
		})
	}
	return out
}

func (s *Supplier) stored(d *crd.Definition, v *crd.Version) *resource.Stored {
	return &resource.Stored{
		Sources: []resource.Source{{
			Kind: d.Name,
			Out: func(row *state.Row) (runtime.Object, error) {
				obj, err := s.cfg.Definitions.ReadStored(d, row)
				if err == nil && (d.Name == builtin.Gateways || d.Name == builtin.GatewayClasses) {
					hideState(obj)
				}
				return obj, err
			},
		}},
		Default: func(obj runtime.Object) {
			// The write fails later if the schema cannot be compiled.
			if compiled, err := s.cfg.Definitions.Schema(d, v.Name); err == nil {
				compiled.Default(obj.(*unstructured.Unstructured))
			}
		},
		Fields: selectableValues(selectableFields(v)),
		Table: func(objs []runtime.Object) (*metav1.Table, error) {
			items := make([]unstructured.Unstructured, len(objs))
			for i, obj := range objs {
				items[i] = *obj.(*unstructured.Unstructured)
			}
			return columns.Table(v.AdditionalPrinterColumns, items)
		},
		Status: v.HasStatus(), Scale: v.Scale() != nil, RequireVersion: true,
	}
}

// hideState removes the cluster's annotations from an object of a kind that the cluster implements.
// The store keeps them when the object is written.
func hideState(obj *unstructured.Unstructured) {
	annotations := obj.GetAnnotations()
	maps.DeleteFunc(annotations, func(key, _ string) bool { return object.IsStateAnnotation(key) })
	if len(annotations) == 0 {
		annotations = nil
	}
	obj.SetAnnotations(annotations)
}

func (s *Supplier) custom(d *crd.Definition, v *crd.Version) *resource.Custom {
	definitions := s.cfg.Definitions
	return &resource.Custom{
		Definition: state.Key{Kind: object.KindCustomResourceDefinition, Name: d.Name}, RowVersion: d.RowVersion,
		Revision: fmt.Sprintf("%s %s %d %s", s.cfg.Release, d.UID, d.RowVersion, v.SchemaID),
		Singular: d.Names.Singular, ListKind: d.Names.ListKind, Warning: deprecationWarning(d, v), SelectableFields: selectableFields(v),
		Prune: func(obj *unstructured.Unstructured) ([]string, error) {
			compiled, err := definitions.Schema(d, v.Name)
			if err != nil {
				return nil, err
			}
			return compiled.Prune(obj)
		},
		DefaultsMemory: func(mappings int) int {
			compiled, err := definitions.Schema(d, v.Name)
			if err != nil {
				return 0 // the write fails later
			}
			return compiled.DefaultsMemory(mappings)
		},
		Convert: func(ctx context.Context, apiVersion string, objs ...*unstructured.Unstructured) error {
			return definitions.Convert(ctx, s.cfg.Call, d, strings.TrimPrefix(apiVersion, d.Group+"/"), objs...)
		},
		Prepare: func(ctx context.Context, req crd.Request) (*crd.Prepared, error) {
			req.Definition = d
			req.Call = s.cfg.Call
			return definitions.Prepare(ctx, req)
		},
		Types:  typeConverter{definitions, d},
		Schema: func() (*structural.Structural, error) { return describedSchema(d, v.Name) },
	}
}

// deprecationWarning returns the warning for requests in a version, or "". The default has
// Kubernetes' wording.
func deprecationWarning(d *crd.Definition, v *crd.Version) string {
	switch {
	case !v.Deprecated:
		return ""
	case v.DeprecationWarning != nil:
		return *v.DeprecationWarning
	}
	text := d.APIVersion(v.Name) + " " + d.Names.Kind + " is deprecated"
	for i := 0; d.Versions[i].Name != v.Name; i++ { // newer versions come first
		if newer := &d.Versions[i]; newer.Served && !newer.Deprecated {
			return text + "; use " + d.APIVersion(newer.Name) + " " + d.Names.Kind
		}
	}
	return text
}
