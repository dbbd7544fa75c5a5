package webhook

import (
	"context"
	"fmt"
	"slices"

	v1 "k8s.io/api/admissionregistration/v1"
	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/labels"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/runtime/schema"
	"k8s.io/apiserver/pkg/admission"
	"k8s.io/apiserver/pkg/admission/plugin/webhook/predicates/rules"
	"k8s.io/apiserver/pkg/authorization/authorizer"

	"github.com/skein-dev/skein/agent/auth/authz"
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/consensus/state"
)

// A call is a request in the form in which one webhook or policy receives it.
type call struct {
	hook        *hook // nil for a policy
	request     *request
	as          Resource
	object, old runtime.Object // copies; either may be nil
}

func (r *request) resource() Resource { return Resource{r.GetResource(), r.GetKind()} }

// asResource presents a request as one for an equivalent resource.
type asResource struct {
	admission.Attributes
	resource schema.GroupVersionResource
}

func (r asResource) GetResource() schema.GroupVersionResource { return r.resource }

// matchRules returns the resource under which the rules of h cover a request.
func (a *Admitter) matchRules(h *hook, r *request) (as Resource, ok bool) {
	if r.GetResource().Group == v1.GroupName { // a broken webhook must remain removable
		return as, false
	}
	return a.matchResource(r, *h.MatchPolicy, func(attrs admission.Attributes) bool {
		return slices.ContainsFunc(h.Rules, func(rule v1.RuleWithOperations) bool { return (&rules.Matcher{Rule: rule, Attr: attrs}).Matches() })
	})
}

// matchResource returns the resource of a request, or an equivalent one, for which covers is true.
func (a *Admitter) matchResource(r *request, policy v1.MatchPolicyType, covers func(admission.Attributes) bool) (as Resource, ok bool) {
	if covers(r) {
		return r.resource(), true
	}
	if policy != v1.Equivalent {
		return as, false
	}
	for _, other := range a.cfg.Views.Equivalents(r.GetResource()) {
		if covers(asResource{r, other.GroupVersionResource}) {
			if other.Kind.Kind != r.GetKind().Kind { // a subresource with a kind of its own, such as Scale
				other.Kind = r.GetKind()
			}
			return other, true
		}
	}
	return as, false
}

func (a *Admitter) matchSelectors(h selectors, r *request) bool {
	selected := func(obj runtime.Object) bool {
		m, ok := obj.(metav1.Object)
		return ok && h.objects.Matches(labels.Set(m.GetLabels()))
	}
	return (h.objects.Empty() || selected(r.GetObject()) || selected(r.GetOldObject())) && a.matchNamespace(h, r)
}

func (a *Admitter) matchNamespace(h selectors, r *request) bool {
	name := r.GetNamespace()
	set := r.namespaceLabels
	if isNamespace(r) {
		name = r.GetName()
		if ns, ok := r.GetObject().(*corev1.Namespace); ok && r.GetSubresource() == "" {
			set = labels.Merge(ns.Labels, nil)
		}
	}
	if h.namespaces.Empty() || name == "" && set == nil {
		return true
	}
	if row, ok := a.cfg.Client.cfg.State().Get(state.Key{Kind: object.KindNamespace, Name: name}); ok && set == nil {
		set = object.Labels(row)
	}
	return h.namespaces.Matches(labels.Merge(set, labels.Set{corev1.LabelMetadataName: name}))
}

// prepare returns the call of h for a request, or nil if h does not match it.
func (a *Admitter) prepare(ctx context.Context, h *hook, r *request) (*call, error) {
	as, ok := a.matchRules(h, r)
	if !ok || !a.matchSelectors(h.selectors, r) {
		return nil, nil
	}
	c := &call{hook: h, request: r, as: as}
	if err := a.convertObjects(ctx, c); err != nil {
		return nil, apierrors.NewInternalError(fmt.Errorf("convert the object for webhook %q: %w", h.Name, err))
	}
	if len(h.MatchConditions) == 0 {
		return c, nil
	}
	result := h.conditions().Match(ctx, c.versioned(), nil, conditionAuthorizer(a.cfg.Allowed))
	switch {
	case result.Error != nil:
		return nil, apierrors.NewForbidden(r.GetResource().GroupResource(), r.GetName(), fmt.Errorf("match conditions of webhook %q: %w", h.Name, result.Error))
	case !result.Matches:
		return nil, nil
	}
	return c, nil
}

// convertObjects sets the objects of a call.
func (a *Admitter) convertObjects(ctx context.Context, c *call) (err error) {
	if c.object, err = a.convert(ctx, c, c.request.GetObject()); err == nil {
		c.old, err = a.convert(ctx, c, c.request.GetOldObject())
	}
	return err
}

// versioned returns a call as the input of CEL expressions.
func (c *call) versioned() *admission.VersionedAttributes {
	return &admission.VersionedAttributes{
		Attributes: c.request.Attributes, VersionedKind: c.as.Kind,
		VersionedObject: admission.NewLazyObject(c.object), VersionedOldObject: admission.NewLazyObject(c.old),
	}
}

// convert returns a copy of obj in the version of a call, or nil if obj is nil.
func (a *Admitter) convert(ctx context.Context, c *call, obj runtime.Object) (out runtime.Object, err error) {
	if obj == nil {
		return obj, nil
	}
	own := c.request.resource()
	out = obj.DeepCopyObject()
	out.GetObjectKind().SetGroupVersionKind(own.Kind)
	if c.as.Kind != own.Kind {
		if out, err = a.cfg.Views.Convert(ctx, out, own, c.as); err != nil {
			return nil, err
		}
		out.GetObjectKind().SetGroupVersionKind(c.as.Kind)
	}
	return out, nil
}

type conditionAuthorizer func(authz.User, authz.Attributes) bool

func (allowed conditionAuthorizer) Authorize(_ context.Context, a authorizer.Attributes) (decision authorizer.Decision, reason string, err error) {
	u := a.GetUser()
	if allowed(authz.User{Name: u.GetName(), UID: u.GetUID(), Groups: u.GetGroups(), Extra: u.GetExtra()}, authz.Attributes{
		Verb: a.GetVerb(), Group: a.GetAPIGroup(), Resource: a.GetResource(), Subresource: a.GetSubresource(),
		Namespace: a.GetNamespace(), Name: a.GetName(), Path: a.GetPath(),
	}) {
		return authorizer.DecisionAllow, "", nil
	}
	return authorizer.DecisionNoOpinion, "", nil
}
