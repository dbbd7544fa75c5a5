package accounts

import (
	"context"
	"errors"
	"fmt"
	"time"

	authenticationv1 "k8s.io/api/authentication/v1"
	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/apimachinery/pkg/util/validation/field"

	"github.com/skein-dev/skein/agent/api/kube/resource"
	"github.com/skein-dev/skein/agent/auth/authz"
	"github.com/skein-dev/skein/agent/auth/identity"
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/core"
	"github.com/skein-dev/skein/agent/object/podspec"
)

// Resources returns serviceaccounts/token and tokenreviews. otherUser authenticates the tokens that
// do not belong to a ServiceAccount. The leader serves both resources, because a follower may not
// have the newest objects.
func (t *Tokens) Resources(otherUser func(token string) (authz.User, error)) []resource.Resource {
	group := authenticationv1.SchemeGroupVersion
	return []resource.Resource{
		{
			GroupVersionResource: corev1.SchemeGroupVersion.WithResource("serviceaccounts"), Subresource: "token", Namespaced: true,
			Kind: group.WithKind("TokenRequest"), New: func() runtime.Object { return new(authenticationv1.TokenRequest) },
			Computed: &resource.Computed{Leader: true, Create: func(_ context.Context, req resource.Request, obj runtime.Object) (runtime.Object, error) {
				request, ok := obj.(*authenticationv1.TokenRequest)
				if !ok {
					return nil, apierrors.NewBadRequest("the request body is not a TokenRequest")
				}
				return request, t.issue(req, request)
			}},
		},
		{
			GroupVersionResource: group.WithResource("tokenreviews"),
			Kind:                 group.WithKind("TokenReview"), New: func() runtime.Object { return new(authenticationv1.TokenReview) },
			Computed: &resource.Computed{Leader: true, Create: func(_ context.Context, _ resource.Request, obj runtime.Object) (runtime.Object, error) {
				review, ok := obj.(*authenticationv1.TokenReview)
				if !ok || review.Spec.Token == "" {
					return nil, apierrors.NewBadRequest("a TokenReview requires spec.token")
				}
				review.Status = t.review(review.Spec, otherUser)
				return review, nil
			}},
		},
	}
}

// issue completes a TokenRequest.
func (t *Tokens) issue(req resource.Request, request *authenticationv1.TokenRequest) error {
	uid := t.AccountUID(req.Namespace, req.Name)
	if uid == "" {
		return apierrors.NewNotFound(corev1.Resource("serviceaccounts"), req.Name)
	}
	spec := &request.Spec
	seconds := podspec.TokenOf(&corev1.ServiceAccountTokenProjection{ExpirationSeconds: spec.ExpirationSeconds}).Seconds
	if seconds < podspec.MinTokenSeconds || seconds > podspec.MaxTokenSeconds {
		return apierrors.NewInvalid(authenticationv1.SchemeGroupVersion.WithKind("TokenRequest").GroupKind(), req.Name, field.ErrorList{
			field.Invalid(field.NewPath("spec", "expirationSeconds"), seconds, "must be between 10 minutes and 2^32 seconds"),
		})
	}

	spec.ExpirationSeconds = &seconds
	if len(spec.Audiences) == 0 {
		spec.Audiences = []string{identity.AccountIssuerURL}
	}
	account := identity.Account{Namespace: req.Namespace, Account: identity.AccountRef{Name: req.Name, UID: uid}}
	if spec.BoundObjectRef != nil {
		if err := t.bind(&account, spec.BoundObjectRef); err != nil {
			return err
		}
	}
	now := t.server.Cfg.Now()
	ttl := time.Duration(seconds) * time.Second
	request.Name = req.Name
	request.Namespace = req.Namespace
	request.CreationTimestamp = metav1.NewTime(now)
	request.Status = authenticationv1.TokenRequestStatus{}
	if req.DryRun {
		return nil
	}
	issuer, err := t.Issuer()
	if err != nil {
		return err
	}
	request.Status.ExpirationTimestamp = metav1.NewTime(now.Add(ttl))
	request.Status.Token, err = issuer.Sign(account, spec.Audiences, now, ttl)
	return err
}

// bind ties the lifetime of a token to a Pod, a Secret or a Node.
func (t *Tokens) bind(account *identity.Account, ref *authenticationv1.BoundObjectReference) error {
	target := map[string]**identity.AccountRef{object.KindPod: &account.Pod, object.KindSecret: &account.Secret, object.KindNode: &account.Node}[ref.Kind]
	if target == nil || ref.APIVersion != "v1" && ref.APIVersion != "" {
		return apierrors.NewBadRequest(fmt.Sprintf("cannot bind a token to kind %q of version %q: use a Pod, a Secret or a Node", ref.Kind, ref.APIVersion))
	}
	kind, _ := object.KindNamed(ref.Kind)
	namespace := ""
	if kind.Namespaced {
		namespace = account.Namespace
	}
	row, ok := t.get(ref.Kind, namespace, ref.Name)
	if !ok {
		return apierrors.NewNotFound(corev1.Resource(kind.Plural), ref.Name)
	}
	if ref.UID != "" && ref.UID != types.UID(row.UID) {
		return apierrors.NewConflict(corev1.Resource(kind.Plural), ref.Name, errors.New("the UID in boundObjectRef does not match; the object may have been recreated"))
	}
	*target = &identity.AccountRef{Name: ref.Name, UID: row.UID}
	if ref.Kind != object.KindPod {
		return nil
	}
	pod, err := object.Decode[corev1.Pod](row)
	if err != nil {
		return err
	}
	if runsAs := core.AccountOf(&pod.Spec); runsAs != account.Account.Name {
		return apierrors.NewBadRequest(fmt.Sprintf("cannot bind a token of ServiceAccount %q to Pod %q, which runs as %q", account.Account.Name, pod.Name, runsAs))
	}
	account.Node = t.NodeRef(pod.Spec.NodeName)
	return nil
}

// NodeRef returns the reference to a Pod's node, or nil if the Pod is not scheduled.
func (t *Tokens) NodeRef(name string) *identity.AccountRef {
	if name == "" {
		return nil
	}
	ref := &identity.AccountRef{Name: name}
	if row, ok := t.get(object.KindNode, "", name); ok {
		ref.UID = row.UID
	}
	return ref
}

// review authenticates the token in a TokenReview.
func (t *Tokens) review(spec authenticationv1.TokenReviewSpec, otherUser func(string) (authz.User, error)) authenticationv1.TokenReviewStatus {
	var login *Login
	var err error
	if identity.IsAccountToken(spec.Token) {
		login, err = t.Authenticate(spec.Token, spec.Audiences)
	} else { // a user's token is valid only for the cluster's API
		login = new(Login)
		if login.Audiences, err = matchAudiences(apiAudiences[:1], spec.Audiences); err == nil {
			login.User, err = otherUser(spec.Token)
		}
	}
	if err != nil {
		return authenticationv1.TokenReviewStatus{Error: err.Error()}
	}
	user := authenticationv1.UserInfo{Username: login.User.Name, UID: login.User.UID, Groups: login.User.Groups, Extra: map[string]authenticationv1.ExtraValue{}}
	for key, values := range login.User.Extra {
		user.Extra[key] = values
	}
	return authenticationv1.TokenReviewStatus{Authenticated: true, User: user, Audiences: login.Audiences}
}
