package api

import (
	"cmp"
	"context"
	"net/url"
	"slices"

	"github.com/skein-dev/skein/agent/api/backend"
	"github.com/skein-dev/skein/agent/api/projectcopies"
	"github.com/skein-dev/skein/agent/auth/authz"
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/ingress"
	"github.com/skein-dev/skein/consensus/state"
	"github.com/skein-dev/skein/internal/network/route"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

// A planner collects the actions that one request needs.
type planner struct {
	ctx    context.Context
	server *backend.Server
	action authz.Attributes // the procedure's action

	actions []authz.Attributes
	subject string // the name to audit for actions that have none
	redact  bool
	err     error // the request names an unknown kind
}

func (p *planner) add(a authz.Attributes) { p.actions = append(p.actions, a) }

// in adds the procedure's action for an object in a namespace that the client may have omitted.
func (p *planner) in(namespace, name string) authz.Attributes {
	a := p.action.In(backend.NamespaceOrDefault(namespace), name)
	p.add(a)
	return a
}

// restoredClaims adds the replacement of the data of a namespace's claims.
func (p *planner) restoredClaims(namespace string) {
	p.add(authz.Action("update", "", claimData).In(backend.NamespaceOrDefault(namespace), ""))
}

// claims adds the procedure's action for all claims of a namespace.
func (p *planner) claims(namespace, claim string) {
	p.in(namespace, "")
	p.subject = claim
}

// deployments adds an action on a Deployment, or on all of a namespace if name is empty.
func (p *planner) deployments(verb, namespace, name string) {
	p.add(authz.Action(verb, "apps", "deployments").In(backend.NamespaceOrDefault(namespace), name))
}

// cancelRelease adds the permission to change the whole project. A user who lacks it may still cancel
// their own release.
func (p *planner) cancelRelease(namespace, id string) {
	change := authz.Action("patch", "apps", "deployments").In(namespace, "")
	if !p.server.Allowed(p.ctx, change) && p.hasSubmitted(namespace, id) {
		p.deployments("list", namespace, "")
		return
	}
	p.add(change)
}

func (p *planner) hasSubmitted(namespace, id string) bool {
	h, err := object.ReadHistory(p.server.Cfg.Consensus.Store(), object.ProjectHistoryKey(namespace))
	if err != nil || h.Run == nil || h.Run.Submitter == nil || h.Trial.Active() {
		return false
	}
	return h.Run.ID == id && h.Run.Submitter.User == p.server.Submitter(p.ctx).User
}

// projectCopy adds the actions of copying a project. An expiry deletes the copy's workloads and data.
func (p *planner) projectCopy(project, source string) {
	p.in(project, "")
	p.add(authz.Action("delete", "", claimData).In(project, ""))
	p.add(authz.Action("delete", "apps", "deployments").In(project, ""))
	if source != "" {
		p.add(projectcopies.ReadData(source))
	}
}

// pod adds the procedure's action for a Pod. A workload or a Service may resolve to any Pod of its
// namespace.
func (p *planner) pod(ref *skeinv1.ObjectRef) authz.Attributes {
	if kind, _ := object.Lookup(ref.GetKind()); ref.GetKind() == "" || kind.Name == object.KindPod {
		return p.in(ref.GetNamespace(), ref.GetName())
	}
	p.subject = ref.GetKind() + "/" + ref.GetName()
	return p.in(ref.GetNamespace(), "")
}

// site adds the action of checking a URL. A host that one namespace has to itself needs only the
// right to list that namespace's Ingresses. A denial never names the namespace.
func (p *planner) site(address string) {
	if owner := p.soleOwner(address); owner != "" && !p.server.Allowed(p.ctx, readStatus.action) {
		if a := authz.Action("list", "networking.k8s.io", "ingresses").In(owner, ""); p.server.Allowed(p.ctx, a) {
			p.add(a)
			return
		}
	}
	p.add(readStatus.action)
}

// soleOwner returns the namespace that defines all rules for the host of a URL, or "".
func (p *planner) soleOwner(address string) string {
	u, err := url.Parse(address)
	if err != nil || u.Port() != "" { // another port may belong to any Gateway
		return ""
	}
	for host, deep := range route.Hosts(route.HostName(u.Host)) {
		row, exists := p.server.Cfg.Consensus.Store().Get(state.Key{Kind: object.KindSite, Name: ingress.SiteName(host)})
		if !exists {
			continue
		}
		site, err := object.Decode[ingress.Site](row)
		if err != nil {
			return ""
		}
		if deep && !site.Spec.AnyDepth {
			continue
		}
		if slices.ContainsFunc(site.Spec.Rules, func(r route.Rule) bool { return r.Namespace != site.Spec.Owner }) {
			return ""
		}
		return site.Spec.Owner
	}
	return ""
}

// namespaceless reports whether the caller is not limited to some namespaces.
func (p *planner) namespaceless() bool {
	_, confined := p.server.Store.Authorizer().Confinement(backend.CallerFrom(p.ctx).User)
	return !confined
}

// key resolves a reference in the same way as the handlers do.
func (p *planner) key(kind, namespace, name string) state.Key {
	ref, k, err := p.server.Resolve(&skeinv1.ObjectRef{Kind: kind, Namespace: namespace, Name: name})
	p.err = cmp.Or(p.err, err)
	return state.Key{Kind: k.Name, Namespace: ref.GetNamespace(), Name: ref.GetName()}
}

func (p *planner) ref(ref *skeinv1.ObjectRef) state.Key {
	return p.key(ref.GetKind(), ref.GetNamespace(), ref.GetName())
}

// summary adds a read that never returns the values of Secrets.
func (p *planner) summary(verb string, key state.Key) {
	a := authz.OnKey(verb, key)
	if key.Kind == object.KindSecret {
		metadata := a
		metadata.Subresource = "metadata"
		if p.server.Allowed(p.ctx, metadata) || !p.server.Allowed(p.ctx, a) {
			a = metadata
		}
	}
	p.add(a)
}

// read adds the action of a Get or Watch: the verb one for a named object, and otherwise many.
func (p *planner) read(one, many string, req *skeinv1.GetRequest) {
	key := p.key(req.GetKind(), req.GetNamespace(), req.GetName())
	verb := one
	if key.Name == "" {
		verb = many
	}
	if req.GetAllNamespaces() {
		key.Namespace = ""
	}
	p.redact = key.Kind == object.KindEvent // the handler redacts the status of other kinds
	switch req.GetFormat() {
	case skeinv1.Format_FORMAT_UNSPECIFIED, skeinv1.Format_FORMAT_WIDE, skeinv1.Format_FORMAT_NAME:
		p.summary(verb, key)
	default:
		p.add(authz.OnKey(verb, key))
	}
}

// describe adds what a description shows: the object and its events. The descriptions of Nodes and
// PersistentVolumes also list Pods of all namespaces.
func (p *planner) describe(key state.Key) {
	p.summary("get", key)
	p.add(authz.Action("list", "", "events").In(authz.OnKey("get", key).Namespace, ""))
	if key.Kind == object.KindNode || key.Kind == object.KindPersistentVolume {
		p.add(authz.Action("list", "", "pods"))
	}
}

// diagnose is like describe for calls that also quote the logs of failing containers.
func (p *planner) diagnose(key state.Key) {
	p.describe(key)
	if kind, _ := object.KindNamed(key.Kind); kind.PodTemplate != nil {
		p.add(authz.Action("get", "", "pods/log").In(key.Namespace, ""))
	}
}

func (p *planner) top(req *skeinv1.TopRequest) {
	key := p.key(req.GetKind(), req.GetNamespace(), "")
	if req.GetAllNamespaces() {
		key.Namespace = ""
	}
	a := authz.OnKey("list", key)
	if key.Kind == object.KindPod || key.Kind == object.KindNode {
		a.Group = "metrics.k8s.io"
	}
	p.add(a)
}
