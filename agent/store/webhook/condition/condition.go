// Package condition compiles the match conditions of webhooks, which are CEL expressions.
package condition

import (
	"sync"

	v1 "k8s.io/api/admissionregistration/v1"
	"k8s.io/apiserver/pkg/admission/plugin/cel"
	"k8s.io/apiserver/pkg/admission/plugin/webhook/matchconditions"
	"k8s.io/apiserver/pkg/cel/environment"

	"github.com/skein-dev/skein/agent/object/admissionregistration"
	"github.com/skein-dev/skein/agent/object/schema"
)

var compiler = sync.OnceValue(func() cel.Compiler {
	return cel.NewCompiler(environment.MustBaseEnvSet(environment.DefaultCompatibilityVersion()))
})

func compile(c v1.MatchCondition, env environment.Type) cel.CompilationResult {
	return compiler().CompileCELExpression((*matchconditions.MatchCondition)(&c), cel.OptionalVariableDeclarations{HasAuthorizer: true}, env)
}

// Check returns a problem for each match condition of a configuration that does not compile.
func Check(hooks []admissionregistration.Webhook) []schema.Problem {
	var p schema.Problems
	for i := range hooks {
		for j, c := range hooks[i].MatchConditions {
			if err := compile(c, environment.NewExpressions).Error; err != nil {
				p.Add(schema.Indexed(schema.Indexed("webhooks", i)+".matchConditions", j)+".expression", "%s", err.Detail)
			}
		}
	}
	return p.List
}

// Matcher compiles the match conditions of a stored webhook. The matcher applies the webhook's
// failure policy to evaluation errors.
func Matcher(h *admissionregistration.Webhook) matchconditions.Matcher {
	compiled := make([]cel.CompilationResult, len(h.MatchConditions))
	for i, c := range h.MatchConditions {
		compiled[i] = compile(c, environment.StoredExpressions)
	}
	// The names only label Kubernetes' own metrics, which are not exported.
	return matchconditions.NewMatcher(cel.NewCondition(compiled), h.FailurePolicy, "webhook", "", "")
}
