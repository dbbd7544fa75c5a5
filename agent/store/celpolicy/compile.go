// Package celpolicy compiles and evaluates the expressions of ValidatingAdmissionPolicies.
//
// It uses Kubernetes' compiler, environment and cost limits, which are in the package
// k8s.io/apiserver/pkg/admission/plugin/cel. Kubernetes' admission plugin itself, which contains its
// type checker, is not linked, because it imports the clientset and the generic API server.
package celpolicy

import (
	"fmt"
	"strings"

	celgo "github.com/google/cel-go/cel"
	v1 "k8s.io/api/admissionregistration/v1"
	"k8s.io/apiserver/pkg/admission/plugin/cel"
	"k8s.io/apiserver/pkg/admission/plugin/webhook/matchconditions"
	"k8s.io/apiserver/pkg/cel/environment"

	"github.com/skein-dev/skein/agent/object/schema"
)

// An expression implements cel.NamedExpressionAccessor.
type expression struct {
	name, text string
	types      []*celgo.Type
}

func (e *expression) GetName() string            { return e.name }
func (e *expression) GetExpression() string      { return e.text }
func (e *expression) ReturnTypes() []*celgo.Type { return e.types }

func returning(text string, types ...*celgo.Type) *expression {
	return &expression{text: text, types: types}
}

func variable(v v1.Variable) *expression {
	return &expression{v.Name, v.Expression, []*celgo.Type{celgo.AnyType, celgo.DynType}}
}

// expressions holds the expressions of a policy other than its variables, by index.
type expressions struct {
	conditions, validations, annotations []cel.ExpressionAccessor
	messages                             []cel.ExpressionAccessor // nil entries for validations without one

	declared, inMessages cel.OptionalVariableDeclarations
}

func expressionsOf(spec *v1.ValidatingAdmissionPolicySpec) *expressions {
	e := &expressions{messages: make([]cel.ExpressionAccessor, len(spec.Validations))}
	e.inMessages.HasParams = spec.ParamKind != nil
	e.declared = cel.OptionalVariableDeclarations{HasParams: e.inMessages.HasParams, HasAuthorizer: true}
	for _, c := range spec.MatchConditions {
		e.conditions = append(e.conditions, (*matchconditions.MatchCondition)(&c))
	}
	for i, v := range spec.Validations {
		e.validations = append(e.validations, returning(v.Expression, celgo.BoolType))
		if v.MessageExpression != "" {
			e.messages[i] = returning(v.MessageExpression, celgo.StringType)
		}
	}
	for _, a := range spec.AuditAnnotations {
		e.annotations = append(e.annotations, returning(a.ValueExpression, celgo.StringType, celgo.NullType))
	}
	return e
}

// newCompiler returns a compiler for one policy. It accumulates the policy's variables.
func newCompiler() (*cel.CompositedCompiler, error) {
	compiler, err := cel.NewCompositedCompiler(environment.MustBaseEnvSet(environment.DefaultCompatibilityVersion()))
	if err != nil {
		return nil, fmt.Errorf("create the CEL environment: %w", err)
	}
	return compiler, nil
}

// Check returns a problem for each expression of a policy that does not compile.
func Check(spec *v1.ValidatingAdmissionPolicySpec) ([]schema.Problem, error) {
	compiler, err := newCompiler()
	if err != nil {
		return nil, err
	}
	var p schema.Problems
	report := func(list string, i int, field string, result cel.CompilationResult) {
		if result.Error != nil {
			first, _, _ := strings.Cut(result.Error.Detail, "\n") // the other lines draw the position
			p.Add(schema.Indexed("spec."+list, i)+"."+field, "%s", first)
		}
	}
	check := func(list, field string, all []cel.ExpressionAccessor, declared cel.OptionalVariableDeclarations) {
		for i, e := range all {
			if e != nil {
				report(list, i, field, compiler.CompileCELExpression(e, declared, environment.NewExpressions))
			}
		}
	}
	e := expressionsOf(spec)
	check("matchConditions", "expression", e.conditions, e.declared) // first, because they cannot use variables
	for i, v := range spec.Variables {
		report("variables", i, "expression", compiler.CompileAndStoreVariable(variable(v), e.declared, environment.NewExpressions))
	}
	check("validations", "expression", e.validations, e.declared)
	check("validations", "messageExpression", e.messages, e.inMessages)
	check("auditAnnotations", "valueExpression", e.annotations, e.declared)
	return p.List, nil
}

// A Program is a compiled policy. It is safe for concurrent use.
type Program struct {
	spec                               *v1.ValidatingAdmissionPolicySpec
	conditions                         matchconditions.Matcher
	validations, messages, annotations cel.ConditionEvaluator
}

// Compile compiles a stored, defaulted policy. An expression that does not compile fails when it is
// evaluated.
func Compile(spec *v1.ValidatingAdmissionPolicySpec) (*Program, error) {
	compiler, err := newCompiler()
	if err != nil {
		return nil, err
	}
	const mode = environment.StoredExpressions
	e := expressionsOf(spec)
	for _, v := range spec.Variables {
		compiler.CompileAndStoreVariable(variable(v), e.declared, mode)
	}
	return &Program{
		spec: spec,
		// The names only label Kubernetes' own metrics, which are not exported.
		conditions:  matchconditions.NewMatcher(compiler.CompileCondition(e.conditions, e.declared, mode), spec.FailurePolicy, "policy", "", ""),
		validations: compiler.CompileCondition(e.validations, e.declared, mode),
		messages:    compiler.CompileCondition(e.messages, e.inMessages, mode),
		annotations: compiler.CompileCondition(e.annotations, e.declared, mode),
	}, nil
}
