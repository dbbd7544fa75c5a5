package celpolicy

import (
	"cmp"
	"context"
	"fmt"
	"strings"

	"github.com/google/cel-go/common/types"
	v1 "k8s.io/api/admissionregistration/v1"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/runtime/schema"
	"k8s.io/apiserver/pkg/admission"
	"k8s.io/apiserver/pkg/admission/plugin/cel"
	limits "k8s.io/apiserver/pkg/apis/cel"
	"k8s.io/apiserver/pkg/authorization/authorizer"
	"k8s.io/utils/ptr"
)

// Input holds the values of a policy's variables.
type Input struct {
	Request    *admission.VersionedAttributes
	Resource   schema.GroupVersionResource // under which the policy matched
	Params     runtime.Object              // may be nil
	Namespace  *corev1.Namespace           // nil for a cluster-scoped object
	Authorizer authorizer.UnconditionalAuthorizer
}

// A Failure is a validation that is false, or an error under the failure policy Fail.
type Failure struct {
	Message string
	Reason  metav1.StatusReason // may be empty
	// Denies means that the request is denied whatever the actions of the binding are.
	Denies bool
}

// A Result is the outcome of one evaluation.
type Result struct {
	Failures    []Failure
	Annotations []string // for the audit log, in the form KEY=VALUE
}

// Evaluate evaluates the policy for one request and one parameter object.
func (p *Program) Evaluate(ctx context.Context, in *Input) Result {
	out, err := p.evaluate(ctx, in)
	if err != nil {
		return Result{Failures: p.failed(Failure{Message: err.Error()})}
	}
	return out
}

// failed applies the failure policy to an error.
func (p *Program) failed(f Failure) []Failure {
	if *p.spec.FailurePolicy == v1.Ignore {
		return nil
	}
	return []Failure{f}
}

// evaluate returns an error if the evaluation as a whole fails, for example at the cost limit.
func (p *Program) evaluate(ctx context.Context, in *Input) (out Result, err error) {
	if len(p.spec.MatchConditions) > 0 {
		if match := p.conditions.Match(ctx, in.Request, in.Params, in.Authorizer); match.Error != nil || !match.Matches {
			return out, match.Error
		}
	}
	request := cel.CreateAdmissionRequest(in.Request.Attributes, metav1.GroupVersionResource(in.Resource), metav1.GroupVersionKind(in.Request.VersionedKind))
	namespace := cel.CreateNamespaceObject(in.Namespace)
	params := cel.OptionalVariableBindings{VersionedParams: in.Params}

	results, budget, err := p.validations.ForInput(ctx, in.Request, request,
		cel.OptionalVariableBindings{VersionedParams: in.Params, Authorizer: in.Authorizer}, namespace, limits.RuntimeCELCostBudget)
	if err != nil {
		return out, err
	}
	messages, _, err := p.messages.ForInput(ctx, in.Request, request, params, namespace, budget)
	if err != nil {
		return out, fmt.Errorf("failed messageExpression: %w", err)
	}
	for i, result := range results {
		v := &p.spec.Validations[i]
		if result.Error != nil {
			out.Failures = append(out.Failures, p.failed(Failure{Message: result.Error.Error()})...)
		} else if result.EvalResult != types.True {
			out.Failures = append(out.Failures, Failure{Message: message(v, messages[i]), Reason: ptr.Deref(v.Reason, "")})
		}
	}

	if results, _, err = p.annotations.ForInput(ctx, in.Request, request, params, in.Namespace, limits.RuntimeCELCostBudget); err != nil {
		return out, err
	}
	for i, result := range results {
		if result.Error != nil {
			out.Failures = append(out.Failures, p.failed(Failure{Message: result.Error.Error(), Denies: true})...)
		} else if value := textOf(result); value != "" {
			out.Annotations = append(out.Annotations, p.spec.AuditAnnotations[i].Key+"="+value)
		}
	}
	return out, nil
}

// textOf returns the trimmed value of an expression, or "" if it has none or is not a string.
func textOf(result cel.EvaluationResult) string {
	text, _ := result.EvalResult.(types.String)
	return strings.TrimSpace(string(text))
}

// message describes a validation that is false. computed is the result of its messageExpression.
func message(v *v1.Validation, computed cel.EvaluationResult) string {
	if text := textOf(computed); text != "" && len(text) <= limits.MaxEvaluatedMessageExpressionSizeBytes && !strings.Contains(text, "\n") {
		return text
	}
	return cmp.Or(strings.TrimSpace(v.Message), "failed expression: "+strings.TrimSpace(v.Expression))
}
