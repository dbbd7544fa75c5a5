package celpolicy

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	celgo "github.com/google/cel-go/cel"
	v1 "k8s.io/api/admissionregistration/v1"
	kubeschema "k8s.io/apimachinery/pkg/runtime/schema"
	"k8s.io/apimachinery/pkg/util/version"
	"k8s.io/apiserver/pkg/admission/plugin/cel"
	apiservercel "k8s.io/apiserver/pkg/cel"
	"k8s.io/apiserver/pkg/cel/environment"
	"k8s.io/apiserver/pkg/cel/library"

	"github.com/skein-dev/skein/agent/object/crd"
	"github.com/skein-dev/skein/agent/object/schema"
)

// maxCheckedKinds limits the kinds against which one policy is checked, as in Kubernetes.
const maxCheckedKinds = 10

// TypeCheck compiles the validations of a policy with the types of the kinds that it names, and
// returns a warning for each expression that fails. The warnings have Kubernetes' wording.
func TypeCheck(spec *v1.ValidatingAdmissionPolicySpec, definitions *crd.Registry) (warnings []v1.ExpressionWarning, err error) {
	types := &typeLoader{definitions: definitions}
	inputs := map[string]*apiservercel.DeclType{cel.RequestVarName: cel.BuildRequestType(), cel.NamespaceVarName: cel.BuildNamespaceType()}
	if k := spec.ParamKind; k != nil {
		if inputs[cel.ParamsVarName], err = types.load(kubeschema.FromAPIVersionAndKind(k.APIVersion, k.Kind)); err != nil {
			return nil, err
		}
	}
	var texts []string // of the warnings' fields
	for i, v := range spec.Validations {
		path := schema.Indexed("spec.validations", i)
		texts = append(texts, v.Expression)
		warnings = append(warnings, v1.ExpressionWarning{FieldRef: path + ".expression"})
		if v.MessageExpression != "" {
			texts = append(texts, v.MessageExpression)
			warnings = append(warnings, v1.ExpressionWarning{FieldRef: path + ".messageExpression"})
		}
	}
	failures := make([][]string, len(texts))
	for _, kind := range namedKinds(spec.MatchConstraints, types) {
		object, err := types.load(kind)
		if err != nil {
			return nil, err
		}
		inputs[cel.ObjectVarName] = object
		inputs[cel.OldObjectVarName] = object
		env, err := typedEnv(inputs, spec.Variables)
		if err != nil {
			return nil, fmt.Errorf("create the CEL environment for %s: %w", kind.Kind, err)
		}
		for i, text := range texts {
			if _, issues := env.Compile(text); issues.Err() != nil {
				failures[i] = append(failures[i], kind.String()+": "+issues.String()+"\n")
			}
		}
	}
	for i := range warnings {
		warnings[i].Warning = strings.Join(failures[i], "\n")
	}
	return slices.DeleteFunc(warnings, func(w v1.ExpressionWarning) bool { return w.Warning == "" }), nil
}

// namedKinds returns the sorted kinds that the rules name without a wildcard.
func namedKinds(match *v1.MatchResources, types *typeLoader) (out []kubeschema.GroupVersionKind) {
	if match == nil {
		return nil
	}
	for plural, kind := range types.kinds() {
		if slices.ContainsFunc(match.ResourceRules, func(r v1.NamedRuleWithOperations) bool {
			return slices.Contains(r.Resources, plural) && slices.Contains(r.APIGroups, kind.Group) && slices.Contains(r.APIVersions, kind.Version)
		}) {
			out = append(out, kind)
		}
	}
	slices.SortFunc(out, func(a, b kubeschema.GroupVersionKind) int {
		return cmp.Or(cmp.Compare(a.Group, b.Group), cmp.Compare(a.Version, b.Version), cmp.Compare(a.Kind, b.Kind))
	})
	return out[:min(len(out), maxCheckedKinds)]
}

// typedEnv returns an environment with the given inputs and a policy's variables. An input whose
// type is nil can have any value.
func typedEnv(inputs map[string]*apiservercel.DeclType, variables []v1.Variable) (*celgo.Env, error) {
	declared := environment.VersionedOptions{IntroducedVersion: version.MajorMinor(1, 0), EnvOptions: []celgo.EnvOption{
		celgo.Variable(cel.AuthorizerVarName, library.AuthorizerType),
		celgo.Variable(cel.RequestResourceAuthorizerVarName, library.ResourceCheckType),
	}}
	for name, t := range inputs {
		celType := celgo.DynType
		if t != nil {
			celType = t.CelType()
			declared.DeclTypes = append(declared.DeclTypes, t)
		}
		declared.EnvOptions = append(declared.EnvOptions, celgo.Variable(name, celType))
	}
	set, err := environment.MustBaseEnvSet(environment.DefaultCompatibilityVersion()).Extend(declared)
	if err != nil {
		return nil, err
	}
	composed, err := cel.NewCompositedCompilerForTypeChecking(set)
	if err != nil {
		return nil, err
	}
	env, err := composed.Env(environment.StoredExpressions)
	if err != nil {
		return nil, err
	}
	composed.Compiler = typeInferrer{env}
	for _, v := range variables { // each becomes visible in env
		composed.CompileAndStoreVariable(variable(v), cel.OptionalVariableDeclarations{}, environment.StoredExpressions)
	}
	return env, nil
}

// A typeInferrer is a cel.Compiler that only determines the type of an expression.
type typeInferrer struct{ env *celgo.Env }

func (t typeInferrer) CompileCELExpression(e cel.ExpressionAccessor, _ cel.OptionalVariableDeclarations, _ environment.Type) cel.CompilationResult {
	if ast, issues := t.env.Compile(e.GetExpression()); issues.Err() == nil {
		return cel.CompilationResult{OutputType: ast.OutputType()}
	}
	return cel.CompilationResult{OutputType: celgo.DynType}
}
