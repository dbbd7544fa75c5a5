// Package activation lists and activates the bindings, policies and Pod Security labels that are stored
// but have no effect. Store.Activation returns its Activator.
package activation

import (
	"context"

	admissionv1 "k8s.io/api/admissionregistration/v1"
	corev1 "k8s.io/api/core/v1"

	"github.com/skein-dev/skein/agent/auth/authz"
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/admissionpolicy"
	"github.com/skein-dev/skein/agent/object/podsecurity"
	"github.com/skein-dev/skein/agent/object/rbac"
	"github.com/skein-dev/skein/agent/store/internal/describe"
	"github.com/skein-dev/skein/agent/store/internal/lookup"
	"github.com/skein-dev/skein/agent/store/internal/reject"
	"github.com/skein-dev/skein/agent/store/internal/request"
	"github.com/skein-dev/skein/consensus/state"
)

// A Config holds the dependencies of an Activator.
type Config struct {
	Rows func() *state.Store

	Path     Path
	Security Security
}

// Path is the store's write path.
type Path interface {
	Change(ctx context.Context, by request.Writer, opt request.Options, c request.Change) (request.Result, error)
}

// Security evaluates Pod Security labels; see package security.
type Security interface {
	ViolatingPods(ns *corev1.Namespace) string
}

// An Activator lists and activates inactive objects.
type Activator struct{ cfg Config }

// New returns an Activator.
func New(cfg Config) *Activator { return &Activator{cfg: cfg} }

// InactivePolicies returns the keys of the admission policies that only warn.
func (a *Activator) InactivePolicies() (out []state.Key) {
	for _, row := range a.cfg.Rows().List(admissionpolicy.KindPolicy, "", "") {
		if p, err := object.DecodeAny(row); err == nil && !admissionpolicy.IsActive(p) {
			out = append(out, row.Key)
		}
	}
	return out
}

// ActivatePolicy lets an admission policy that an earlier release stored refuse requests. The action
// is manifest.Configured if the policy was inactive.
func (a *Activator) ActivatePolicy(ctx context.Context, by request.Writer, key state.Key) (request.Result, error) {
	return a.cfg.Path.Change(ctx, by.From(request.FromActivation), request.Options{}, request.Change{Key: key, MustExist: true, Edit: func(live object.Object) (object.Object, error) {
		if b, ok := live.(*admissionv1.ValidatingAdmissionPolicyBinding); ok {
			return nil, reject.Errorf(reject.Invalid, "activate its policy: "+admissionpolicy.ActivateCommand(b.Spec.PolicyName), "%s needs no activation", describe.Key(key))
		}
		admissionpolicy.SetActive(live, true)
		return live, nil
	}})
}

// InactivePodSecurity returns the namespaces whose enforce label awaits activation.
func (a *Activator) InactivePodSecurity() (out []*corev1.Namespace) {
	for _, row := range a.cfg.Rows().List(object.KindNamespace, "", "") {
		if ns, err := lookup.DecodeNamespace(row); err == nil && podsecurity.AwaitsActivation(ns) {
			out = append(out, ns)
		}
	}
	return out
}

// ActivatePodSecurity makes the enforce label of a namespace take effect. The action is
// manifest.Configured if the label was inactive.
func (a *Activator) ActivatePodSecurity(ctx context.Context, by request.Writer, key state.Key) (request.Result, error) {
	name := key.Name
	key = state.Key{Kind: object.KindNamespace, Name: name}
	if err := by.Check(request.ChangePodPolicy(name)); err != nil {
		return request.Result{}, err
	}
	return a.cfg.Path.Change(ctx, by.From(request.FromActivation), request.Options{}, request.Change{Key: key, MustExist: true, Edit: func(live object.Object) (object.Object, error) {
		ns := live.(*corev1.Namespace)
		if !podsecurity.AwaitsActivation(ns) && !podsecurity.IsActive(ns) {
			return nil, reject.Errorf(reject.Invalid, "set it to privileged, baseline or restricted", "namespace %q has no valid label %s", name, podsecurity.LabelEnforce)
		}
		podsecurity.SetActive(ns, true)
		return ns, nil
	}})
}

// ViolatingPods names some of the unfinished Pods that a namespace's enforce label rejects, or would
// reject if it were active. It returns "" if there are none.
func (a *Activator) ViolatingPods(ns *corev1.Namespace) string {
	return a.cfg.Security.ViolatingPods(ns)
}

// ActivateBinding makes a binding that an earlier release stored take effect. The action is
// manifest.Configured if the binding was inactive.
func (a *Activator) ActivateBinding(ctx context.Context, by request.Writer, key state.Key) (request.Result, error) {
	return a.cfg.Path.Change(ctx, by.From(request.FromActivation), request.Options{}, request.Change{Key: key, MustExist: true, Edit: func(live object.Object) (object.Object, error) {
		b, ok := authz.BindingOf(live)
		if !ok {
			return nil, reject.Errorf(reject.Invalid, "", "%s is not a RoleBinding or ClusterRoleBinding", describe.Key(key))
		}
		if !b.Active && !authz.IsBuiltin(key) {
			rbac.SetActive(live, true)
		}
		return live, nil
	}})
}
