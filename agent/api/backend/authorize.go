package backend

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"net/http"
	"slices"
	"sync"

	"connectrpc.com/connect/v2"

	"github.com/skein-dev/skein/agent/auth/audit"
	"github.com/skein-dev/skein/agent/auth/authz"
	"github.com/skein-dev/skein/agent/object/ingress"
	"github.com/skein-dev/skein/agent/object/manifest"
	"github.com/skein-dev/skein/agent/store"
)

// Allowed reports whether the caller may perform an action.
func (s *Server) Allowed(ctx context.Context, a authz.Attributes) bool {
	c := CallerFrom(ctx)
	return !c.Unverified && s.Store.Authorizer().Allowed(c.User, a)
}

// Authorize returns an error unless the caller may perform an action. A denial is a *store.Error
// with the reason Forbidden. If the caller later loses the permission, ctx is canceled.
func (s *Server) Authorize(ctx context.Context, a authz.Attributes) error {
	if !s.Allowed(ctx, a) {
		return s.Denial(ctx, a)
	}
	if p, ok := ctx.Value(permissionsKey{}).(*Permissions); ok {
		p.add(a)
	}
	return nil
}

// HiddenSecrets returns the namespace whose Secrets must be omitted when the caller lists or
// watches Secrets across all namespaces, or "" if there is none.
func (s *Server) HiddenSecrets(ctx context.Context) string {
	if s.Authorize(ctx, authz.UseSystemNamespace()) != nil {
		return ingress.SystemNamespace
	}
	return ""
}

// StatusScope returns the sorted namespaces that the caller's status is limited to. It returns none
// if the caller may see the status of the whole cluster, or that of no namespace.
func (s *Server) StatusScope(ctx context.Context) []string {
	if s.Allowed(ctx, authz.Action("get", authz.APIGroup, authz.ResourceStatus)) {
		return nil
	}
	namespaces, _ := s.Store.Authorizer().Confinement(CallerFrom(ctx).User)
	slices.Sort(namespaces)
	return slices.DeleteFunc(namespaces, func(name string) bool { return !s.Allowed(ctx, authz.Action("list", "", "pods").In(name, "")) })
}

// LeastRole returns the lowest cluster-wide token role that allows an action.
func (s *Server) LeastRole(a authz.Attributes) Role {
	for role := RoleMetrics; role < RoleAdmin; role++ {
		if s.Store.Authorizer().Allowed(role.User("", ""), a) {
			return role
		}
	}
	return RoleAdmin
}

// Denial returns the error for an action that the caller may not perform.
func (s *Server) Denial(ctx context.Context, a authz.Attributes) error {
	c := CallerFrom(ctx)
	if text, hint, damaged := s.LogDamageError(); damaged && c.Unverified {
		return Errorf(connect.CodeUnavailable, ExitNoLeader, hint, "cannot verify your token: %s", text)
	}
	if c.Unverified {
		return Errorf(connect.CodeUnavailable, ExitNoLeader, hintNoLeader, "cannot verify your token because the cluster has no leader; nothing was changed")
	}
	err := &store.Error{Reason: store.Forbidden}
	required := "permission to " + a.String()
	switch {
	case c.Namespace != "":
		err.Hint = fmt.Sprintf("this token has the %s role in namespace %s only", c.Role, c.Namespace)
		if a.Namespace != c.Namespace && a.Resource != "namespaces" && s.Store.Authorizer().Allowed(c.User, a.In(c.Namespace, a.Name)) {
			err.Hint += "; use -n " + c.Namespace
		}
	case c.Role != RoleNone:
		role := s.LeastRole(a).String()
		required = "the " + role + " role"
		err.Hint = "use a token with the " + role + ` role; an administrator can create one with "skein token create --role ` + role + `"`
		if c.Local {
			err.Hint = `run the command on a voter, where root has the admin role, or run "skein ctx add" to use a token`
		}
	}
	if _, isConnect := connect.CallInfoForServerContext(ctx); isConnect {
		err.Message = fmt.Sprintf("permission denied for %s: %s is required", c.Name, required)
	} else {
		err.Message = a.Forbidden(c.User.Name)
	}
	return err
}

// Permissions collects the actions that a call was authorized for, so that they can be checked
// again while it runs.
type Permissions struct {
	mu      sync.Mutex
	actions map[authz.Attributes]struct{}
}

type permissionsKey struct{}

// WithPermissions returns a context in which Authorize adds each allowed action to p.
func WithPermissions(ctx context.Context, p *Permissions) context.Context {
	return context.WithValue(ctx, permissionsKey{}, p)
}

func (p *Permissions) add(a authz.Attributes) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.actions == nil {
		p.actions = map[authz.Attributes]struct{}{}
	}
	p.actions[a] = struct{}{}
}

// List returns the actions, in no particular order.
func (p *Permissions) List() []authz.Attributes {
	p.mu.Lock()
	defer p.mu.Unlock()
	return slices.Collect(maps.Keys(p.actions))
}

// Audit records a request and its HTTP status code, if the action belongs in the audit log.
func (s *Server) Audit(ctx context.Context, a authz.Attributes, code int) {
	c := CallerFrom(ctx)
	if s.Cfg.Audit == nil || c.Unverified || !audit.Records(a) {
		return
	}
	err := s.Cfg.Audit.Append(audit.Entry{
		Time: s.Cfg.Now().UTC(), Node: s.Cfg.Name, User: c.User.Name, Description: c.Description, Impersonator: c.Impersonator,
		Verb: a.Verb, Group: a.Group, Resource: a.FullResource(), Namespace: a.Namespace, Name: a.Name, Code: code,
		Violation: violationOf(ctx, a),
	})
	if err != nil {
		s.Log.Error("failed to write the audit log", "user", c.User.Name, "action", a.String(), "err", err)
	}
}

// statusCodes maps the codes of failed calls to HTTP status codes.
var statusCodes = map[connect.Code]int{
	connect.CodeInvalidArgument: http.StatusBadRequest, connect.CodeFailedPrecondition: http.StatusBadRequest,
	connect.CodeUnauthenticated: http.StatusUnauthorized, connect.CodePermissionDenied: http.StatusForbidden,
	connect.CodeNotFound: http.StatusNotFound, connect.CodeAlreadyExists: http.StatusConflict, connect.CodeAborted: http.StatusConflict,
	connect.CodeResourceExhausted: http.StatusTooManyRequests, connect.CodeUnavailable: http.StatusServiceUnavailable,
	connect.CodeDeadlineExceeded: http.StatusGatewayTimeout, connect.CodeCanceled: http.StatusRequestTimeout,
}

// AuditResult is like Audit for a call that returned err, which may be nil.
func (s *Server) AuditResult(ctx context.Context, a authz.Attributes, err error) {
	status := http.StatusOK
	if err != nil {
		code, _, _ := s.explain(ctx, err)
		status = cmp.Or(statusCodes[code], statusCodes[connect.CodeOf(err)], http.StatusInternalServerError)
	}
	s.Audit(ctx, a, status)
}

// AuditResults records the objects that a write has changed, or that its dry run has compared.
func (s *Server) AuditResults(ctx context.Context, results []store.Result, dry bool) {
	for i := range results {
		r := &results[i]
		a := authz.OnKey("patch", r.Key)
		switch {
		case dry || r.Action == manifest.Unchanged || r.Action == store.Follows:
			a.Verb = "get" // the result depends on a Secret's values
		case r.Action == manifest.Created:
			a.Verb = "create"
		case r.Action == store.Pruned, r.Action == store.Deleted:
			a.Verb = "delete"
		}
		s.AuditResult(ctx, a, nil)
	}
}
