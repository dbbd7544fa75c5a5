package connect

import (
	"context"
	"slices"
	"strings"

	"github.com/skein-dev/skein/agent/api/backend"
	"github.com/skein-dev/skein/agent/auth/authz"
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/crd"
	"github.com/skein-dev/skein/agent/object/manifest"
	"github.com/skein-dev/skein/agent/object/printer"
	"github.com/skein-dev/skein/consensus/state"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

// ListCustomKinds returns one custom kind, the members of a category, or all custom kinds.
func (x *explainHandler) ListCustomKinds(ctx context.Context, req *skeinv1.ListCustomKindsRequest) (*skeinv1.ListCustomKindsResponse, error) {
	set := x.Store.Definitions().Current()
	defs := set.All()
	if def, _, err := x.LookupCustom(req.GetName()); err == nil {
		defs = []*crd.Definition{def}
	} else if req.GetName() != "" {
		defs = slices.DeleteFunc(slices.Clone(set.InCategory(req.GetName())), func(d *crd.Definition) bool {
			return !x.Store.Authorizer().AllowedSomewhere(backend.CallerFrom(ctx).User, authz.Action("list", d.Group, d.Names.Plural))
		})
	}
	out := &skeinv1.ListCustomKindsResponse{}
	for _, d := range defs {
		v := d.Preferred()
		if v == nil {
			continue
		}
		k := &skeinv1.CustomKind{Kind: d.Names.Kind, Group: d.Group, Singular: d.Names.Singular, Plural: d.Names.Plural, ShortNames: d.Names.ShortNames, Namespaced: d.Namespaced}
		if scale := v.Scale(); scale != nil {
			k.ReplicasPath = scale.SpecReplicasPath
		}
		out.Kinds = append(out.Kinds, k)
	}
	return out, nil
}

// servedRows returns custom objects as clients see them in the version that word selects. It returns
// other rows unchanged.
func (s *Server) servedRows(ctx context.Context, word string, rows []*state.Row) ([]*state.Row, error) {
	if len(rows) == 0 || !object.IsCustom(rows[0].Key.Kind) {
		return rows, nil
	}
	def, version, err := s.LookupCustom(word)
	if err != nil {
		return nil, err
	}
	objs, err := s.Store.ReadCustom(ctx, def, version.Name, rows...)
	if err != nil {
		return nil, err
	}
	out := make([]*state.Row, len(rows))
	for i, obj := range objs {
		row := *rows[i]
		if row.Body, err = obj.MarshalJSON(); err != nil {
			return nil, err
		}
		out[i] = &row
	}
	return out, nil
}

// customTable renders served rows with the printer columns of their version.
func (s *Server) customTable(ctx context.Context, sel *selection, rows []*state.Row) (table *skeinv1.Table, err error) {
	_, version, err := s.LookupCustom(sel.req.GetKind())
	if err != nil {
		return nil, err
	}
	err = s.renderer.Do(ctx, func() error {
		table, err = printer.CustomTable(version.AdditionalPrinterColumns, rows, s.tableOptions(sel))
		return err
	})
	return table, err
}

// explainCustomFields documents KIND[.VERSION][.GROUP][.FIELD…]. found is false if the path does not
// start with a custom kind, or starts with a built-in kind and no custom kind's group.
func (s *Server) explainCustomFields(req *skeinv1.ExplainFieldsRequest) (text string, found bool, err error) {
	const maxKindLabels = 12
	labels := strings.Split(req.GetPath(), ".")
	for n := min(len(labels), maxKindLabels); n > 0; n-- {
		word := strings.Join(labels[:n], ".")
		def, version, err := s.LookupCustom(word)
		if _, builtin := object.Lookup(word); err != nil || builtin {
			continue
		}
		root, err := def.OpenAPI(version.Name)
		if err == nil {
			text, err = manifest.ExplainCustomFields(def.GroupKind().WithVersion(version.Name), root, labels[n:], req.GetRecursive())
		}
		return text, true, err
	}
	return "", false, nil
}
