package kube

import (
	"context"
	"slices"

	"k8s.io/apiserver/pkg/authorization/authorizer"

	"github.com/skein-dev/skein/agent/auth/authz"
)

// interactive lists the subresources that give control over a Pod.
var interactive = []string{"attach", "exec", "portforward"}

func (s *Server) authorize(ctx context.Context, route *Route) error {
	a := route.attributes()
	if err := s.cfg.Backend.Authorize(ctx, a); err != nil {
		return err
	}
	// A WebSocket starts with GET. Permission to read must not be enough to run a command.
	if a.Verb != "create" && a.Group == "" && a.Resource == "pods" && slices.Contains(interactive, a.Subresource) {
		a.Verb = "create"
		return s.cfg.Backend.Authorize(ctx, a)
	}
	return nil
}

// createAuthorizer authorizes the creation of an object by an update or by server-side apply.
type createAuthorizer struct{ server *Server }

func (c createAuthorizer) Authorize(ctx context.Context, a authorizer.Attributes) (decision authorizer.Decision, reason string, err error) {
	if c.server.cfg.Backend.Allowed(ctx, authz.Attributes{
		Verb: a.GetVerb(), Group: a.GetAPIGroup(), Resource: a.GetResource(), Subresource: a.GetSubresource(), Namespace: a.GetNamespace(), Name: a.GetName(),
	}) {
		return authorizer.DecisionAllow, "", nil
	}
	return authorizer.DecisionDeny, "", nil
}
