package rollouts

import (
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/consensus/state"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

// runs lists the scheduled runs of an object and their results. The object's kind must implement
// Runs.
func (r *handler) runs(row *state.Row) (*skeinv1.Table, error) {
	obj, err := object.DecodeAny(row)
	if err != nil {
		return nil, err
	}
	pods, err := r.PodsOwnedBy(row.Key.Namespace, row.UID)
	if err != nil {
		return nil, err
	}
	columns, rows := object.KindOf(obj).Runs(obj, pods, r.Cfg.Now())
	out := &skeinv1.Table{Columns: columns}
	for _, cells := range rows {
		out.Rows = append(out.Rows, &skeinv1.TableRow{Cells: cells})
	}
	return out, nil
}
