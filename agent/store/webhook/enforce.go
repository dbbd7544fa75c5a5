package webhook

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net/http"
	"slices"

	v1 "k8s.io/api/admissionregistration/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apiserver/pkg/admission"
	"k8s.io/apiserver/pkg/warning"

	"github.com/skein-dev/skein/agent/auth/authz"
	"github.com/skein-dev/skein/agent/object/admissionpolicy"
	"github.com/skein-dev/skein/agent/store/celpolicy"
)

// maxAuditLength limits the characters of one failure or annotation in the audit log.
const maxAuditLength = 1024

// A PolicyError is the refusal of a request by an admission policy.
type PolicyError struct {
	*apierrors.StatusError
	Text string // the message without the name of the object
}

func (e *PolicyError) Unwrap() error { return e.StatusError }

// enforce evaluates the policies that match a request, and returns the first refusal. The other
// policies still add their warnings and audit entries. The messages have the wording of
// kube-apiserver, which the tests of published policies match.
func (a *Admitter) enforce(ctx context.Context, r *request) (refusal error) {
	for _, b := range a.bindings() {
		as, ok := a.matchBinding(b, r)
		if !ok {
			continue
		}
		result, err := a.evaluate(ctx, b, r, as)
		if ctx.Err() != nil { // an interrupted evaluation must not count as an error to ignore
			return apierrors.NewTimeoutError("the request ended during the evaluation of ValidatingAdmissionPolicy '"+b.policy.Name+"'", 0)
		}
		if err != nil && *b.policy.Spec.FailurePolicy != v1.Ignore {
			result.Failures = append(result.Failures, celpolicy.Failure{Message: err.Error(), Denies: true})
		}
		for _, text := range result.Annotations {
			a.audit(ctx, r, b.policy.Name+"/"+text)
		}
		for _, f := range result.Failures {
			if a.act(ctx, b, r, f) && refusal == nil {
				refusal = deny(b, r, f)
			}
		}
	}
	return refusal
}

// evaluate evaluates a policy once for each parameter object of a binding.
func (a *Admitter) evaluate(ctx context.Context, b *binding, r *request, as Resource) (out celpolicy.Result, err error) {
	params, err := a.params(ctx, b, r)
	if err != nil {
		return out, fmt.Errorf("failed to configure binding: %w", err)
	} else if len(params) == 0 {
		return out, nil
	}
	c := &call{request: r, as: as}
	if err := a.convertObjects(ctx, c); err != nil {
		return out, fmt.Errorf("failed to convert object version: %w", err)
	}
	in := &celpolicy.Input{Request: c.versioned(), Resource: as.GroupVersionResource, Authorizer: conditionAuthorizer(a.cfg.Allowed)}
	if in.Namespace, err = a.namespaceOf(ctx, r); err != nil {
		return out, err
	}
	program, err := b.policy.compiled()
	if err != nil {
		return out, err
	}
	for _, in.Params = range params {
		if err := ctx.Err(); err != nil {
			return out, err
		}
		result := program.Evaluate(ctx, in)
		out.Failures = append(out.Failures, result.Failures...)
		out.Annotations = append(out.Annotations, result.Annotations...)
	}
	return out, nil
}

// act warns about a failure or audits it, as its binding requires. It reports whether the failure
// refuses the request.
func (a *Admitter) act(ctx context.Context, b *binding, r *request, f celpolicy.Failure) (denies bool) {
	has := func(action v1.ValidationAction) bool { return slices.Contains(b.Spec.ValidationActions, action) }
	text := fmt.Sprintf("Validation failed for ValidatingAdmissionPolicy '%s' with binding '%s': %s", b.policy.Name, b.Name, f.Message)
	if has(v1.Audit) {
		a.audit(ctx, r, text)
	}

	denies = f.Denies || has(v1.Deny)
	switch {
	case denies && !admissionpolicy.IsActive(b.policy):
		warning.AddWarning(ctx, "", text+" (the request is allowed, because the policy is inactive)")
		return false
	case !denies && has(v1.Warn):
		warning.AddWarning(ctx, "", text)
	}
	return denies
}

func (a *Admitter) audit(ctx context.Context, r *request, text string) {
	if a.cfg.Audit != nil {
		res := r.GetResource()
		about := authz.Action("", res.Group, res.Resource).In(r.GetNamespace(), r.GetName())
		if isNamespace(r) {
			about.Namespace = ""
		}
		a.cfg.Audit(ctx, about, Printable(text, maxAuditLength))
	}
}

func deny(b *binding, r *request, f celpolicy.Failure) error {
	text := fmt.Sprintf("ValidatingAdmissionPolicy '%s' with binding '%s' denied request: %s", b.policy.Name, b.Name, f.Message)
	err := admission.NewForbidden(r, errors.New(text))
	out, ok := errors.AsType[*apierrors.StatusError](err)
	if !ok {
		return err
	}
	status := &out.ErrStatus
	status.Reason = cmp.Or(f.Reason, metav1.StatusReasonInvalid)
	switch status.Reason {
	case metav1.StatusReasonForbidden:
		status.Code = http.StatusForbidden
	case metav1.StatusReasonRequestEntityTooLarge:
		status.Code = http.StatusRequestEntityTooLarge
	default:
		status.Code = http.StatusUnprocessableEntity
	}
	status.Details.Causes = []metav1.StatusCause{{Message: text}} // kubectl prints only the causes of a 422 response
	return &PolicyError{StatusError: out, Text: text}
}
