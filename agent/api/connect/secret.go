package connect

import (
	"context"
	"slices"

	"github.com/skein-dev/skein/agent/api/backend"
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/ingress"
	"github.com/skein-dev/skein/consensus/state"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

// unsealSecrets decrypts Secrets that will be rendered as documents. Reading them requires the edit
// role. Tables and descriptions never show Secret values. Only administrators may read the Secrets
// of the system namespace; for other users, lists across all namespaces omit those Secrets.
func (s *Server) unsealSecrets(ctx context.Context, sel *selection, rows []*state.Row) ([]*state.Row, error) {
	if sel.kind.Name != object.KindSecret || isTable(sel.req.GetFormat()) || sel.req.GetFormat() == skeinv1.Format_FORMAT_NAME {
		return rows, nil
	}
	if err := backend.RequireRole(ctx, backend.RoleEdit); err != nil {
		return nil, err
	}
	if err := backend.RequireRole(ctx, backend.RoleAdmin); err != nil {
		if sel.ns == ingress.SystemNamespace {
			return nil, err
		}
		rows = slices.DeleteFunc(slices.Clone(rows), func(row *state.Row) bool { return row.Key.Namespace == ingress.SystemNamespace })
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
