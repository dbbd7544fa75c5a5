package connect

import (
	"context"
	"slices"

	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/consensus/state"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

// unsealSecrets decrypts Secrets that will be rendered as documents. Tables and descriptions never
// show Secret values. Lists across all namespaces omit the Secrets of the system namespace, unless
// the caller may read them.
func (s *Server) unsealSecrets(ctx context.Context, sel *selection, rows []*state.Row) ([]*state.Row, error) {
	if sel.kind.Name != object.KindSecret || isTable(sel.req.GetFormat()) || sel.req.GetFormat() == skeinv1.Format_FORMAT_NAME {
		return rows, nil
	}
	if hidden := s.HiddenSecrets(ctx); hidden != "" {
		rows = slices.DeleteFunc(slices.Clone(rows), func(row *state.Row) bool { return row.Key.Namespace == hidden })
	}
	out := make([]*state.Row, len(rows))
	for i, row := range rows {
		unsealed, err := s.Store.Unsealed(row)
		if err != nil {
			return nil, err
		}
		out[i] = unsealed
	}
	return out, nil
}
