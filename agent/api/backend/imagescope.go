package backend

import (
	"cmp"
	"context"

	"github.com/skein-dev/skein/agent/auth/authz"
)

// ImageAction returns the permission that a call about images needs. A caller that may use verb on
// the shared images acts on those. Any other caller acts on the images of one namespace, which is
// then the action's Namespace.
func (s *Server) ImageAction(ctx context.Context, verb, namespace string) authz.Attributes {
	shared := authz.Action(verb, authz.APIGroup, "images")
	own := authz.Action(verb, authz.APIGroup, authz.ResourceNamespaceImages)
	caller := CallerFrom(ctx)
	if s.Allowed(ctx, shared) || !s.Store.Authorizer().AllowedSomewhere(caller.User, own) {
		return shared
	}
	return own.In(NamespaceOrDefault(cmp.Or(namespace, caller.Namespace)), "")
}
