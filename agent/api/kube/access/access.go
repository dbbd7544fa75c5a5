// Package access serves the reviews with which Kubernetes clients ask who they are and what a user
// may do.
package access

import (
	"context"

	authenticationv1 "k8s.io/api/authentication/v1"
	authorizationv1 "k8s.io/api/authorization/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/runtime/schema"
	"k8s.io/apimachinery/pkg/util/validation/field"

	"github.com/skein-dev/skein/agent/api/backend"
	"github.com/skein-dev/skein/agent/api/kube/resource"
	"github.com/skein-dev/skein/agent/auth/authz"
)

// Resources returns the review resources.
func Resources(s *backend.Server) []resource.Resource {
	r := reviewer{s}
	version := authorizationv1.SchemeGroupVersion
	local := review(version, "localsubjectaccessreviews", "LocalSubjectAccessReview", r.local)
	local.Namespaced = true
	return []resource.Resource{
		local,
		review(version, "selfsubjectaccessreviews", "SelfSubjectAccessReview", r.self),
		review(version, "selfsubjectrulesreviews", "SelfSubjectRulesReview", r.rules),
		review(version, "subjectaccessreviews", "SubjectAccessReview", r.subject),
		review(authenticationv1.SchemeGroupVersion, "selfsubjectreviews", "SelfSubjectReview", r.whoAmI),
	}
}

// review describes a resource whose only verb is create. answer fills in the status.
func review[T any, P interface {
	*T
	runtime.Object
}](version schema.GroupVersion, plural, kind string, answer func(ctx context.Context, namespace string, obj P) error) resource.Resource {
	return resource.Resource{
		GroupVersionResource: version.WithResource(plural), Kind: version.WithKind(kind),
		New: func() runtime.Object { return P(new(T)) },
		Computed: &resource.Computed{Create: func(ctx context.Context, req resource.Request, obj runtime.Object) (runtime.Object, error) {
			typed, ok := obj.(P)
			if !ok {
				return nil, apierrors.NewBadRequest("the body is not a " + kind)
			}
			return obj, answer(ctx, req.Namespace, typed)
		}},
	}
}

type reviewer struct{ *backend.Server }

func (r reviewer) self(ctx context.Context, _ string, review *authorizationv1.SelfSubjectAccessReview) error {
	spec := authorizationv1.SubjectAccessReviewSpec{ResourceAttributes: review.Spec.ResourceAttributes, NonResourceAttributes: review.Spec.NonResourceAttributes}
	if errs := validateAction(&spec); len(errs) > 0 {
		return invalid("SelfSubjectAccessReview", errs)
	}
	review.Status = r.decide(backend.CallerFrom(ctx).User, &spec)
	return nil
}

func (r reviewer) subject(_ context.Context, _ string, review *authorizationv1.SubjectAccessReview) error {
	if errs := validateSpec(&review.Spec); len(errs) > 0 {
		return invalid("SubjectAccessReview", errs)
	}
	review.Status = r.decide(authz.User{Name: review.Spec.User, Groups: review.Spec.Groups}, &review.Spec)
	return nil
}

func (r reviewer) local(_ context.Context, namespace string, review *authorizationv1.LocalSubjectAccessReview) error {
	errs := validateSpec(&review.Spec)
	spec := field.NewPath("spec")
	if a := review.Spec.ResourceAttributes; a != nil && a.Namespace != namespace {
		errs = append(errs, field.Invalid(spec.Child("resourceAttributes", "namespace"), a.Namespace, "must match metadata.namespace"))
	}
	if review.Spec.NonResourceAttributes != nil {
		errs = append(errs, field.Invalid(spec.Child("nonResourceAttributes"), review.Spec.NonResourceAttributes, "disallowed on this kind of request"))
	}
	if len(errs) > 0 {
		return invalid("LocalSubjectAccessReview", errs)
	}
	review.Status = r.decide(authz.User{Name: review.Spec.User, Groups: review.Spec.Groups}, &review.Spec)
	return nil
}

func (r reviewer) decide(user authz.User, spec *authorizationv1.SubjectAccessReviewSpec) (status authorizationv1.SubjectAccessReviewStatus) {
	var action authz.Attributes
	if a := spec.ResourceAttributes; a != nil {
		action = authz.Attributes{Verb: a.Verb, Group: a.Group, Resource: a.Resource, Subresource: a.Subresource, Namespace: a.Namespace, Name: a.Name}
	} else {
		action = authz.Attributes{Verb: spec.NonResourceAttributes.Verb, Path: spec.NonResourceAttributes.Path}
	}
	status.Allowed, status.Reason = r.Store.Authorizer().Explain(user, action)
	return status
}

func validateAction(spec *authorizationv1.SubjectAccessReviewSpec) field.ErrorList {
	path := field.NewPath("spec")
	switch {
	case spec.ResourceAttributes != nil && spec.NonResourceAttributes != nil:
		return field.ErrorList{field.Invalid(path.Child("nonResourceAttributes"), spec.NonResourceAttributes, "cannot be specified in combination with resourceAttributes")}
	case spec.ResourceAttributes == nil && spec.NonResourceAttributes == nil:
		return field.ErrorList{field.Invalid(path.Child("resourceAttributes"), spec.ResourceAttributes, "exactly one of nonResourceAttributes or resourceAttributes must be specified")}
	}
	return nil
}

func validateSpec(spec *authorizationv1.SubjectAccessReviewSpec) field.ErrorList {
	errs := validateAction(spec)
	if spec.User == "" && len(spec.Groups) == 0 {
		errs = append(errs, field.Invalid(field.NewPath("spec", "user"), spec.User, "at least one of user or group must be specified"))
	}
	return errs
}

func invalid(kind string, errs field.ErrorList) error {
	return apierrors.NewInvalid(schema.GroupKind{Group: authorizationv1.GroupName, Kind: kind}, "", errs)
}

func (r reviewer) rules(ctx context.Context, _ string, review *authorizationv1.SelfSubjectRulesReview) error {
	if review.Spec.Namespace == "" {
		return apierrors.NewBadRequest("no namespace on request")
	}
	status := authorizationv1.SubjectRulesReviewStatus{ResourceRules: []authorizationv1.ResourceRule{}, NonResourceRules: []authorizationv1.NonResourceRule{}}
	for _, rule := range r.Store.Authorizer().Rules(backend.CallerFrom(ctx).User, review.Spec.Namespace) {
		if len(rule.NonResourceURLs) > 0 {
			status.NonResourceRules = append(status.NonResourceRules, authorizationv1.NonResourceRule{Verbs: rule.Verbs, NonResourceURLs: rule.NonResourceURLs})
		} else {
			status.ResourceRules = append(status.ResourceRules, authorizationv1.ResourceRule{
				Verbs: rule.Verbs, APIGroups: rule.APIGroups, Resources: rule.Resources, ResourceNames: rule.ResourceNames,
			})
		}
	}
	review.Status = status
	return nil
}

func (r reviewer) whoAmI(ctx context.Context, _ string, review *authenticationv1.SelfSubjectReview) error {
	user := backend.CallerFrom(ctx).User
	info := authenticationv1.UserInfo{Username: user.Name, UID: user.UID, Groups: user.Groups, Extra: map[string]authenticationv1.ExtraValue{}}
	for key, values := range user.Extra {
		info.Extra[key] = values
	}
	review.CreationTimestamp = metav1.NewTime(r.Cfg.Now())
	review.Status.UserInfo = info
	return nil
}
