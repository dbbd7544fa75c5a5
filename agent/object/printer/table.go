// Package printer formats objects for display as tables, documents, descriptions, explanations and
// diffs. It never modifies them.
package printer

import (
	"cmp"
	"fmt"
	"slices"

	corev1 "k8s.io/api/core/v1"

	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/core"
	"github.com/skein-dev/skein/consensus/state"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

// Table returns a table of rows that all have the same kind. It keeps the order of the rows, except
// that Events are sorted oldest first.
func Table(kind string, rows []*state.Row, opt object.TableOptions) (*skeinv1.Table, error) {
	k, known := object.KindNamed(kind)
	if !known || len(k.Columns) == 0 {
		return nil, fmt.Errorf("no table for kind %q", kind)
	}
	if kind == object.KindEvent {
		var err error
		if rows, err = byTime(rows); err != nil {
			return nil, err
		}
	}
	out := &skeinv1.Table{}
	namespaces := opt.Namespaces && k.Namespaced
	if namespaces {
		out.Columns = append(out.Columns, "NAMESPACE")
	}
	shown := slices.DeleteFunc(slices.Clone(k.Columns), func(c object.Column) bool { return c.Wide && !opt.Wide })
	for _, c := range shown {
		out.Columns = append(out.Columns, c.Name)
	}
	for _, row := range rows {
		if row.Key.Kind != kind {
			return nil, fmt.Errorf("%s in a table of kind %q", row.Key, kind)
		}
		obj, err := object.DecodeAny(row)
		if err != nil {
			return nil, err
		}
		r := &skeinv1.TableRow{Key: RowKey(row.Key), Cells: make([]string, 0, len(out.Columns))}
		if namespaces {
			r.Cells = append(r.Cells, row.Key.Namespace)
		}
		for _, c := range shown {
			r.Cells = append(r.Cells, c.Cell(obj, &opt))
		}
		out.Rows = append(out.Rows, r)
	}
	return out, nil
}

// RowKey returns the key that identifies an object's row in a table: namespace/name, or /name.
func RowKey(key state.Key) string { return key.Namespace + "/" + key.Name }

// byTime sorts Event rows, oldest first.
func byTime(rows []*state.Row) ([]*state.Row, error) {
	type dated struct {
		row   *state.Row
		event *corev1.Event
	}
	all := make([]dated, len(rows))
	for i, row := range rows {
		e, err := object.Decode[corev1.Event](row)
		if err != nil {
			return nil, err
		}
		all[i] = dated{row, e}
	}
	slices.SortStableFunc(all, func(a, b dated) int {
		return cmp.Or(core.CompareEvents(a.event, b.event), cmp.Compare(a.row.Version, b.row.Version))
	})
	out := make([]*state.Row, len(all))
	for i, d := range all {
		out[i] = d.row
	}
	return out, nil
}
