package dashboard

import (
	"cmp"
	"context"
	"errors"
	"net/http"
	"slices"
	"strings"
	"time"

	"connectrpc.com/connect/v2"
	"connectrpc.com/connect/v2/connectproto"

	"github.com/skein-dev/skein/agent/api/backend"
	"github.com/skein-dev/skein/agent/auth/authz"
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/consensus/state"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

func (s *server) now() time.Time { return s.Backend.Cfg.Now() }

func (s *server) store() *state.Store { return s.Backend.Cfg.Consensus.Store() }

func (s *server) mayList(ctx context.Context, kind, namespace string) bool {
	return s.Backend.Allowed(ctx, authz.OnKey("list", state.Key{Kind: kind, Namespace: namespace}))
}

// rows returns the rows of a kind that the caller may list. An empty namespace means all.
func (s *server) rows(ctx context.Context, kind, namespace string) []*state.Row {
	rows := s.store().List(kind, namespace, "")
	if s.mayList(ctx, kind, namespace) {
		return rows
	}
	allowed := map[string]bool{}
	return slices.DeleteFunc(slices.Clone(rows), func(row *state.Row) bool {
		ns := row.Key.Namespace
		if _, known := allowed[ns]; !known {
			allowed[ns] = s.mayList(ctx, kind, ns)
		}
		return !allowed[ns]
	})
}

// decodeAll decodes rows. The objects may be shared and must not be modified.
func decodeAll[T object.Object](rows []*state.Row) ([]T, error) {
	out := make([]T, 0, len(rows))
	for _, row := range rows {
		obj, err := object.DecodeAny(row)
		if err != nil {
			return nil, err
		}
		if typed, ok := obj.(T); ok {
			out = append(out, typed)
		}
	}
	return out, nil
}

// visibleNamespaces returns the namespaces in which the caller may list Pods.
func (s *server) visibleNamespaces(ctx context.Context) (names []string) {
	for _, row := range s.store().List(object.KindNamespace, "", "") {
		if s.mayList(ctx, object.KindPod, row.Key.Name) {
			names = append(names, row.Key.Name)
		}
	}
	return names
}

// scopes returns the namespaces to name in RPCs that list a kind for v. An empty name means all.
func (s *server) scopes(ctx context.Context, v *view, kind string) []string {
	if v.Namespace != "" || s.mayList(ctx, kind, "") {
		return []string{v.Namespace}
	}
	return v.Visible
}

// staleness returns a warning with the age of the data, or "" if the data is current.
func (s *server) staleness(ctx context.Context) string {
	age, err := s.Backend.Freshness(ctx)
	prefix := "The cluster has no leader, so changes are rejected. This is the data of node " + s.Backend.Cfg.Name
	switch {
	case err != nil, age == 0:
		return ""
	case age < 0:
		return prefix + "; its age is unknown."
	}
	return prefix + ", from " + shortDuration(age) + " ago."
}

// A failure is an error as the CLI would print it.
type failure struct {
	Message string `json:"message"`
	Hint    string `json:"hint,omitempty"`
	status  int
}

func (f *failure) Error() string { return f.Message }

var statusCodes = map[connect.Code]int{
	connect.CodeInvalidArgument: http.StatusBadRequest, connect.CodeFailedPrecondition: http.StatusBadRequest,
	connect.CodePermissionDenied: http.StatusForbidden, connect.CodeNotFound: http.StatusNotFound,
	connect.CodeUnavailable: http.StatusServiceUnavailable,
}

// failure converts an error of an RPC or of the backend. It returns nil if err is nil.
func (s *server) failure(ctx context.Context, err error) *failure {
	if err == nil {
		return nil
	}
	if f, ok := errors.AsType[*failure](err); ok {
		return f
	}
	remote, ok := errors.AsType[*connect.Error](err)
	if !ok {
		code, text, info := s.Backend.Explain(ctx, err)
		return &failure{Message: text, Hint: info.GetHint(), status: cmp.Or(statusCodes[code], http.StatusInternalServerError)}
	}
	out := &failure{Message: remote.Message(), status: cmp.Or(statusCodes[remote.Code()], http.StatusInternalServerError)}
	for _, detail := range remote.Details() {
		message, err := connectproto.UnmarshalErrorDetail(detail)
		if info, ok := message.(*skeinv1.ErrorInfo); err == nil && ok {
			out.Hint = info.GetHint()
		}
	}
	return out
}

// cell returns the cell of a row in the named column, or "" if there is no such column.
func cell(table *skeinv1.Table, row *skeinv1.TableRow, column string) string {
	if i := slices.Index(table.GetColumns(), column); i >= 0 && i < len(row.GetCells()) {
		return row.GetCells()[i]
	}
	return ""
}

// timeCell is like cell for a column of times. It returns the zero time if the cell has none.
func timeCell(table *skeinv1.Table, row *skeinv1.TableRow, column string) time.Time {
	at, _ := time.Parse(time.RFC3339, cell(table, row, column))
	return at
}

// get returns an object if the caller may read it.
func (s *server) get(ctx context.Context, key state.Key) (object.Object, error) {
	if err := s.Backend.Authorize(ctx, authz.OnKey("get", key)); err != nil {
		return nil, err
	}
	row, ok := s.store().Get(key)
	if !ok {
		return nil, backend.Errorf(connect.CodeNotFound, backend.ExitFailed, "", "%s %q not found", strings.ToLower(key.Kind), key.Name)
	}
	return object.DecodeAny(row)
}

func refOf(key state.Key) *skeinv1.ObjectRef {
	return &skeinv1.ObjectRef{Kind: strings.ToLower(key.Kind), Namespace: key.Namespace, Name: key.Name}
}
