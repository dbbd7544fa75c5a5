package batch

import (
	"math"
	"slices"
	"strconv"

	batchv1 "k8s.io/api/batch/v1"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/labels"
	"k8s.io/apimachinery/pkg/util/validation"

	"github.com/skein-dev/skein/agent/object/schema"
)

// Limits, as in Kubernetes.
const (
	maxIndexes   = 100_000 // for Jobs that count failures per index
	maxRules     = 20
	maxExitCodes = 255
)

func validateJob(p *schema.Problems, j *batchv1.Job) {
	s := &j.Spec
	maxLen := validation.LabelValueMaxLength // the name is used as a Pod label value
	if IsIndexed(s) && s.Completions != nil {
		maxLen -= 1 + len(strconv.Itoa(max(0, int(*s.Completions)-1))) // name-index is the Pod's host name
		if problems := validation.IsDNS1123Label(j.Name); len(problems) > 0 && len(j.Name) <= maxLen {
			p.Add("metadata.name", "%q: cannot contain a dot, because an Indexed Job's name is used in Pod host names", schema.Clip(j.Name))
		}
	}
	if len(j.Name) > maxLen {
		p.Add("metadata.name", "has %d characters; the limit for this Job is %d", len(j.Name), maxLen)
	}
	ValidateJobSpec(p, s, "spec")
}

// ValidateJobSpec validates a defaulted Job spec at path. The Pod spec is validated separately, as
// the kind's template.
func ValidateJobSpec(p *schema.Problems, s *batchv1.JobSpec, path string) {
	p.Between(path+".parallelism", int64(*s.Parallelism), 0, schema.MaxReplicas)
	if s.Completions != nil && !p.Between(path+".completions", int64(*s.Completions), 0, math.MaxInt32) {
		return // the remaining checks depend on it
	}
	p.Between(path+".backoffLimit", int64(*s.BackoffLimit), 0, math.MaxInt32)
	if d := s.ActiveDeadlineSeconds; d != nil {
		p.Between(path+".activeDeadlineSeconds", *d, 0, math.MaxInt32)
	}
	if ttl := s.TTLSecondsAfterFinished; ttl != nil {
		p.Between(path+".ttlSecondsAfterFinished", int64(*ttl), 0, math.MaxInt32)
	}
	p.OneOf(path+".completionMode", string(*s.CompletionMode), string(batchv1.NonIndexedCompletion), string(batchv1.IndexedCompletion))
	p.OneOf(path+".podReplacementPolicy", string(*s.PodReplacementPolicy), string(batchv1.Failed), string(batchv1.TerminatingOrFailed))
	validateIndexed(p, s, path)
	validateJobSelector(p, s, path)
	validateFailurePolicy(p, s, path+".podFailurePolicy")
	validateSuccessPolicy(p, s, path+".successPolicy")
	if policy := s.Template.Spec.RestartPolicy; policy == corev1.RestartPolicyAlways {
		p.Hint(path+".template.spec.restartPolicy", "set restartPolicy: Never, or OnFailure to restart containers in the same Pod",
			"must be Never or OnFailure, because a Job's Pods run to completion")
	}
}

func validateIndexed(p *schema.Problems, s *batchv1.JobSpec, path string) {
	if IsIndexed(s) {
		if s.Completions == nil {
			p.Hint(path+".completions", "set it to the number of indexes", "is required for an Indexed Job")
		} else if *s.Completions > maxIndexes && (s.BackoffLimitPerIndex != nil || *s.Parallelism > maxIndexes) {
			p.Add(path+".completions", "%d: must be at most %d when backoffLimitPerIndex is set or parallelism exceeds that limit", *s.Completions, maxIndexes)
		}
	} else {
		const hint, text = "set completionMode: Indexed", "is only valid for Indexed Jobs"
		if s.BackoffLimitPerIndex != nil {
			p.Hint(path+".backoffLimitPerIndex", hint, text)
		}
		if s.SuccessPolicy != nil {
			p.Hint(path+".successPolicy", hint, text)
		}
	}
	if n := s.BackoffLimitPerIndex; n != nil {
		p.Between(path+".backoffLimitPerIndex", int64(*n), 0, math.MaxInt32)
	}
	if n := s.MaxFailedIndexes; n != nil {
		if s.BackoffLimitPerIndex == nil {
			p.Hint(path+".maxFailedIndexes", "set backoffLimitPerIndex", "requires backoffLimitPerIndex")
		}
		limit := int64(maxIndexes)
		if s.Completions != nil {
			limit = min(limit, int64(*s.Completions))
		}
		p.Between(path+".maxFailedIndexes", int64(*n), 0, limit)
	}
}

func validateJobSelector(p *schema.Problems, s *batchv1.JobSpec, path string) {
	manual := s.ManualSelector != nil && *s.ManualSelector
	switch {
	case !manual && s.Selector == nil:
		return
	case !manual:
		p.Hint(path+".selector", "remove it, or set manualSelector: true", "is generated automatically")
		return
	case s.Selector == nil || len(s.Selector.MatchLabels)+len(s.Selector.MatchExpressions) == 0:
		p.Hint(path+".selector", "set selector.matchLabels to the template's labels, or remove manualSelector", "is required and cannot be empty")
		return
	}
	before := len(p.List)
	p.LabelSelector(s.Selector, path+".selector")
	match, err := metav1.LabelSelectorAsSelector(s.Selector)
	if err == nil && len(p.List) == before && !match.Matches(labels.Set(s.Template.Labels)) {
		p.Hint(path+".template.metadata.labels", "the selector is "+match.String(), "do not match the selector")
	}
}

func validateFailurePolicy(p *schema.Problems, s *batchv1.JobSpec, path string) {
	policy := s.PodFailurePolicy
	if policy == nil {
		return
	}
	if s.Template.Spec.RestartPolicy == corev1.RestartPolicyOnFailure {
		p.Hint(path, "set restartPolicy: Never in the template", "cannot be combined with restartPolicy: OnFailure, which restarts containers instead of failing the Pod")
	}
	if *s.PodReplacementPolicy != batchv1.Failed {
		p.Hint(path, "remove podReplacementPolicy", "cannot be combined with podReplacementPolicy: %s", *s.PodReplacementPolicy)
	}
	if len(policy.Rules) > maxRules {
		p.Add(path+".rules", "must have at most %d rules", maxRules)
		return
	}
	for i := range policy.Rules {
		validateFailureRule(p, s, &policy.Rules[i], schema.Indexed(path+".rules", i))
	}
}

func validateFailureRule(p *schema.Problems, s *batchv1.JobSpec, r *batchv1.PodFailurePolicyRule, rulePath string) {
	p.OneOf(rulePath+".action", string(r.Action), string(batchv1.PodFailurePolicyActionFailJob), string(batchv1.PodFailurePolicyActionFailIndex),
		string(batchv1.PodFailurePolicyActionIgnore), string(batchv1.PodFailurePolicyActionCount))
	if r.Action == batchv1.PodFailurePolicyActionFailIndex && s.BackoffLimitPerIndex == nil {
		p.Hint(rulePath+".action", "set backoffLimitPerIndex", "FailIndex requires backoffLimitPerIndex")
	}
	if (r.OnExitCodes == nil) == (len(r.OnPodConditions) == 0) {
		p.Add(rulePath, "must set exactly one of onExitCodes and onPodConditions")
	}
	for i, c := range r.OnPodConditions {
		itemPath := schema.Indexed(rulePath+".onPodConditions", i)
		p.Each(itemPath+".type", string(c.Type), validation.IsQualifiedName(string(c.Type)))
		p.OneOf(itemPath+".status", string(c.Status), string(corev1.ConditionTrue), string(corev1.ConditionFalse), string(corev1.ConditionUnknown))
	}
	codes := r.OnExitCodes
	if codes == nil {
		return
	}
	rulePath += ".onExitCodes"
	p.OneOf(rulePath+".operator", string(codes.Operator), string(batchv1.PodFailurePolicyOnExitCodesOpIn), string(batchv1.PodFailurePolicyOnExitCodesOpNotIn))
	if n := len(codes.Values); n == 0 || n > maxExitCodes {
		p.Add(rulePath+".values", "must have 1 to %d exit codes", maxExitCodes)
	}
	for i, code := range codes.Values {
		itemPath := schema.Indexed(rulePath+".values", i)
		switch {
		case code == 0 && codes.Operator == batchv1.PodFailurePolicyOnExitCodesOpIn:
			p.Add(itemPath, "exit code 0 is not a failure")
		case slices.Contains(codes.Values[:i], code):
			p.Add(itemPath, "duplicate exit code %d", code)
		}
	}
	if name := codes.ContainerName; name != nil {
		named := func(c corev1.Container) bool { return c.Name == *name }
		if t := &s.Template.Spec; !slices.ContainsFunc(t.Containers, named) && !slices.ContainsFunc(t.InitContainers, named) {
			p.Add(rulePath+".containerName", "%q: the template has no such container", schema.Clip(*name))
		}
	}
}

func validateSuccessPolicy(p *schema.Problems, s *batchv1.JobSpec, path string) {
	policy := s.SuccessPolicy
	if policy == nil {
		return
	}
	if n := len(policy.Rules); n == 0 || n > maxRules {
		p.Add(path+".rules", "must have 1 to %d rules", maxRules)
		return
	}
	completions := math.MaxInt32
	if s.Completions != nil {
		completions = int(*s.Completions)
	}
	for i, r := range policy.Rules {
		rulePath := schema.Indexed(path+".rules", i)
		limit := completions
		if r.SucceededIndexes == nil && r.SucceededCount == nil {
			p.Add(rulePath, "must set succeededIndexes, succeededCount or both")
		}
		if text := r.SucceededIndexes; text != nil {
			set, err := ParseIndexes(*text)
			switch {
			case err != nil:
				p.Add(rulePath+".succeededIndexes", "%v", err)
				continue
			case set.Len() == 0 || set[len(set)-1].last >= completions:
				p.Add(rulePath+".succeededIndexes", "%q: indexes must be between 0 and %d", schema.Clip(*text), completions-1)
				continue
			}
			limit = set.Len()
		}
		if r.SucceededCount != nil {
			p.Between(rulePath+".succeededCount", int64(*r.SucceededCount), 1, int64(limit))
		}
	}
}
