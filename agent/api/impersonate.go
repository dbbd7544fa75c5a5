package api

import (
	"context"
	"net/http"
	"slices"

	"connectrpc.com/connect/v2"

	"github.com/skein-dev/skein/agent/api/backend"
	"github.com/skein-dev/skein/agent/auth/authz"
)

// impersonate returns the caller that a request acts as. Kubernetes clients request another
// identity with headers, as in "kubectl --as". An unverified caller is returned as it is, because
// the agent that verifies the token receives the headers too.
func (s *Server) impersonate(ctx context.Context, header http.Header, c backend.Caller) (backend.Caller, error) {
	name := header.Get("Impersonate-User")
	groups := header.Values("Impersonate-Group")
	uid := header.Get("Impersonate-Uid")
	if c.Unverified || name == "" && len(groups) == 0 && uid == "" {
		return c, nil
	}
	if name == "" {
		return c, backend.BadRequest("a group or UID can be impersonated only together with a user")
	}
	user := authz.User{Name: name}
	actions := []authz.Attributes{authz.Action("impersonate", "", "users").In("", name)}
	if namespace, account, ok := authz.ParseAccount(name); ok {
		user = authz.AccountUser(namespace, account)
		actions[0] = authz.Action("impersonate", "", "serviceaccounts").In(namespace, account)
	}
	for _, group := range groups {
		actions = append(actions, authz.Action("impersonate", "", "groups").In("", group))
	}

	user.UID = uid
	if uid != "" {
		actions = append(actions, authz.Action("impersonate", "authentication.k8s.io", "uids").In("", uid))
	}
	if len(groups) > 0 {
		user.Groups = slices.Clone(groups)
	}
	if !slices.Contains(user.Groups, authz.GroupAuthenticated) {
		user.Groups = append(user.Groups, authz.GroupAuthenticated)
	}
	ctx = backend.WithCaller(ctx, c)
	for _, a := range actions {
		if err := s.Authorize(ctx, a); err != nil {
			s.AuditResult(ctx, a, err)
			return c, err
		}
	}
	out := c
	out.User = user
	out.Name = name
	out.Impersonator = c.User.Name
	out.Role = backend.RoleNone
	out.Namespace = ""
	out.Valid = func() error {
		for _, a := range actions {
			if !s.Allowed(ctx, a) {
				return backend.Errorf(connect.CodePermissionDenied, backend.ExitDenied, "", "%s no longer has permission to %s", c.Name, a)
			}
		}
		if c.Valid == nil {
			return nil
		}
		return c.Valid()
	}
	return out, nil
}
