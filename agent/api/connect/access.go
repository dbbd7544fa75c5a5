package connect

import (
	"context"
	"slices"
	"strings"

	"connectrpc.com/connect/v2"

	"github.com/skein-dev/skein/agent/api/backend"
	"github.com/skein-dev/skein/agent/object"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

// Kubernetes API verbs, grouped by whether they modify objects.
var (
	readVerbs  = []string{"get", "list", "watch"}
	writeVerbs = []string{"create", "update", "patch", "delete", "deletecollection", "*"}
)

// ReviewAccess returns the caller's identity and whether its role allows an action. Roles apply to
// all namespaces.
func (c *ClusterHandler) ReviewAccess(ctx context.Context, req *skeinv1.ReviewAccessRequest) (*skeinv1.ReviewAccessResponse, error) {
	if err := backend.RequireRole(ctx, backend.RoleView); err != nil {
		return nil, err
	}
	caller := backend.CallerFrom(ctx)
	if as := req.GetAs(); as != "" {
		var err error
		if caller, err = c.callerAs(ctx, as); err != nil {
			return nil, err
		}
	}
	out := &skeinv1.ReviewAccessResponse{Name: caller.Name, Person: caller.Description, Role: caller.Role.String()}
	if req.GetVerb() == "" {
		return out, nil
	}
	required, err := requiredRole(strings.ToLower(req.GetVerb()), req.GetKind(), req.GetSubresource())
	if err != nil {
		return nil, err
	}
	out.Needs, out.Allowed = required.String(), caller.Role >= required
	return out, nil
}

// callerAs returns a caller for as, which is either a role or a token ID. Only administrators may
// look up a token.
func (s *Server) callerAs(ctx context.Context, as string) (backend.Caller, error) {
	if role := backend.ParseRole(as); role != backend.RoleNone {
		return backend.Caller{Name: "role " + as, Role: role}, nil
	}
	if err := backend.RequireRole(ctx, backend.RoleAdmin); err != nil {
		return backend.Caller{}, err
	}
	token, _, err := s.Token(as)
	if err != nil {
		return backend.Caller{}, backend.Errorf(connect.CodeNotFound, backend.ExitFailed, `list tokens with "skein token ls"`, "%q is not a role (view, edit or admin) or a token ID", as)
	}
	return backend.Caller{Name: "token " + as, Description: token.Spec.Description, Role: backend.ParseRole(token.Spec.Role)}, nil
}

// requiredRole returns the lowest role that may use a verb on a kind.
func requiredRole(verb, kindName, subresource string) (backend.Role, error) {
	writes := slices.Contains(writeVerbs, verb)
	if !writes && !slices.Contains(readVerbs, verb) {
		return 0, backend.BadRequest("unknown verb %q: must be one of %s, %s", verb, strings.Join(readVerbs, ", "), strings.Join(writeVerbs, ", "))
	}
	if kindName == "*" {
		if writes {
			return backend.RoleAdmin, nil
		}
		return backend.RoleEdit, nil // includes Secrets
	}
	kind, err := backend.LookupKind(kindName)
	switch {
	case err != nil:
		return 0, err
	case slices.Contains([]string{"exec", "attach", "portforward", "proxy"}, subresource):
		return backend.RoleEdit, nil // regardless of the verb
	case writes && kind.Writer == object.RoleAdmin:
		return backend.RoleAdmin, nil
	case writes, kind.Name == object.KindSecret:
		return backend.RoleEdit, nil
	}
	return backend.RoleView, nil
}
