package connect

import (
	"context"
	"slices"
	"strings"

	"connectrpc.com/connect/v2"

	"github.com/skein-dev/skein/agent/api/backend"
	"github.com/skein-dev/skein/agent/auth/authz"
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/admissionpolicy"
	"github.com/skein-dev/skein/agent/object/manifest"
	"github.com/skein-dev/skein/agent/object/podsecurity"
	"github.com/skein-dev/skein/consensus/state"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

var knownVerbs = []string{"get", "list", "watch", "create", "update", "patch", "delete", "deletecollection", "bind", "escalate", "impersonate", "*"}

// ReviewAccess returns the caller's identity and whether it may perform an action.
func (c *ClusterHandler) ReviewAccess(ctx context.Context, req *skeinv1.ReviewAccessRequest) (*skeinv1.ReviewAccessResponse, error) {
	caller := backend.CallerFrom(ctx)
	if as := req.GetAs(); as != "" {
		var err error
		if caller, err = c.callerAs(ctx, as); err != nil {
			return nil, err
		}
	}
	out := &skeinv1.ReviewAccessResponse{Name: caller.Name, Person: caller.Description, Role: caller.Role.String(), Namespace: caller.Namespace}
	if req.GetVerb() == "" {
		return out, nil
	}
	actions, err := c.reviewedActions(req)
	if err != nil {
		return nil, err
	}
	needs := backend.RoleView
	out.Allowed = true
	for _, a := range actions {
		needs = max(needs, c.LeastRole(a))
		out.Allowed = out.GetAllowed() && c.Store.Authorizer().Allowed(caller.User, a)
	}
	out.Needs = needs.String()
	return out, nil
}

// callerAs returns a caller for as, which is a role, a ServiceAccount's user name or a token ID.
func (s *Server) callerAs(ctx context.Context, as string) (backend.Caller, error) {
	if role := backend.ParseRole(as); role != backend.RoleNone {
		return backend.Caller{User: role.User("", ""), Name: "role " + as, Role: role}, nil
	}
	if namespace, name, ok := authz.ParseAccount(as); ok {
		err := s.Authorize(ctx, authz.Action("impersonate", "", "serviceaccounts").In(namespace, name))
		return backend.Caller{User: authz.AccountUser(namespace, name), Name: as}, err
	}
	if err := s.Authorize(ctx, authz.Action("list", authz.APIGroup, authz.ResourceTokens)); err != nil {
		return backend.Caller{}, err
	}
	token, _, err := s.Token(as)
	if err != nil {
		return backend.Caller{}, backend.Errorf(connect.CodeNotFound, backend.ExitFailed, `list tokens with "skein token ls"`, "%q is not a role (view, edit or admin) or a token ID", as)
	}
	return backend.TokenCaller(token), nil
}

// reviewedActions returns the actions that a review asks about. To read "*" means to read every
// kind that exists.
func (s *Server) reviewedActions(req *skeinv1.ReviewAccessRequest) (actions []authz.Attributes, err error) {
	verb := strings.ToLower(req.GetVerb())
	if !slices.Contains(knownVerbs, verb) {
		return nil, backend.BadRequest("unknown verb %q: must be one of %s", verb, strings.Join(knownVerbs, ", "))
	}
	kinds := object.Kinds()
	if all := authz.Action(verb, "*", "*").In(req.GetNamespace(), ""); req.GetKind() == "*" && !all.IsRead() {
		return []authz.Attributes{all}, nil
	} else if req.GetKind() != "*" {
		kind, err := s.LookupAnyKind(req.GetKind())
		if err != nil {
			return nil, err
		}
		kinds = []object.Kind{kind}
	}
	for i := range kinds {
		key := state.Key{Kind: kinds[i].Name, Name: req.GetName()}
		if kinds[i].Namespaced {
			key.Namespace = req.GetNamespace()
		}
		a := authz.OnKey(verb, key)
		a.Subresource = req.GetSubresource()
		if a.IsSession() {
			a.Name = key.Name
		}
		if verb != "*" || len(kinds) > 1 {
			actions = append(actions, a)
			continue
		}
		for _, a.Verb = range knownVerbs[:8] { // the verbs that apply to every kind
			actions = append(actions, a)
		}
	}
	return actions, nil
}

// ActivateBindings activates the named bindings and the Pod Security labels of the named
// namespaces, or all inactive ones.
func (c *ClusterHandler) ActivateBindings(ctx context.Context, req *skeinv1.ActivateBindingsRequest) (*skeinv1.ActivateBindingsResponse, error) {
	var keys []state.Key
	for _, ref := range req.GetBindings() {
		full, kind, err := c.Resolve(ref)
		if err != nil {
			return nil, err
		}
		keys = append(keys, state.Key{Kind: kind.Name, Namespace: full.GetNamespace(), Name: full.GetName()})
	}
	out := &skeinv1.ActivateBindingsResponse{}
	if len(keys) == 0 {
		for _, b := range authz.InactiveBindings(c.Cfg.Consensus.Store()) {
			if req.GetAll() {
				keys = append(keys, b.Key)
			} else {
				out.Inactive = append(out.Inactive, &skeinv1.InactiveBinding{Binding: backend.RefOf(b.Key), Grants: b.Grants()})
			}
		}
		for _, ns := range c.Store.Activation().InactivePodSecurity() {
			if req.GetAll() {
				keys = append(keys, object.KeyOf(ns))
				continue
			}
			effect := podsecurity.Effect(ns)
			if pods := c.Store.Activation().ViolatingPods(ns); pods != "" {
				effect += ", such as " + pods
			}
			out.Inactive = append(out.Inactive, &skeinv1.InactiveBinding{Binding: backend.RefOf(object.KeyOf(ns)), Grants: effect})
		}
		for _, key := range c.Store.Activation().InactivePolicies() {
			if req.GetAll() {
				keys = append(keys, key)
			} else {
				out.Inactive = append(out.Inactive, &skeinv1.InactiveBinding{Binding: backend.RefOf(key), Grants: "refuse the requests that it now warns about"})
			}
		}
	}
	for _, key := range keys {
		activate := c.Store.Activation().ActivateBinding
		switch key.Kind {
		case object.KindNamespace:
			activate = c.Store.Activation().ActivatePodSecurity
		case admissionpolicy.KindPolicy, admissionpolicy.KindBinding:
			activate = c.Store.Activation().ActivatePolicy
		}
		result, err := activate(ctx, c.Writer(ctx), key)
		c.AuditResult(ctx, authz.OnKey("activate", key), err)
		if err != nil {
			return nil, err
		}

		out.Warnings = append(out.Warnings, result.Warnings...)
		if result.Action == manifest.Configured {
			out.Activated = append(out.Activated, backend.RefOf(key))
		}
	}
	return out, nil
}
