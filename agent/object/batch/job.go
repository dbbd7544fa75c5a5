// Package batch describes the kinds of the Kubernetes batch group, whose Pods run to completion.
package batch

import (
	"fmt"
	"maps"
	"math"
	"slices"
	"time"

	batchv1 "k8s.io/api/batch/v1"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/util/duration"

	"github.com/skein-dev/skein/agent/object/kind"
	"github.com/skein-dev/skein/agent/object/podspec"
	"github.com/skein-dev/skein/agent/object/schema"
)

// JobKind describes Jobs.
func JobKind() *kind.Kind {
	return kind.New(kind.Kind{
		Name: "Job", APIVersion: "batch/v1", Namespaced: true, Manifest: true,
		Restore: kind.RestoreLast, Deletion: kind.DeleteOwned, Writer: kind.RoleEdit, Awaits: kind.Yes, OnDrain: kind.DrainReplaces,
		Without: "Index Scale Runs WarnOnUpdate", Selectable: []string{"status.successful"},
		Fields: slices.Concat(JobSpecFields("spec"), []schema.Rule{schema.ClusterSets("status")}),
		Pods:   kind.PodTraits{Serve: kind.No, RollOut: kind.No, Adopted: kind.No, NamedOnce: kind.Yes},
	}, kind.Parts[batchv1.Job]{
		Columns: jobColumns, Default: func(j *batchv1.Job) { DefaultJobSpec(&j.Spec) }, Validate: validateJob, Immutable: immutableJob,
		Spec:   func(j *batchv1.Job) any { return &j.Spec },
		Status: func(next, old *batchv1.Job) { next.Status = old.Status },
		PodTemplate: func(j *batchv1.Job) kind.PodTemplate {
			return kind.PodTemplate{Path: "spec.template", Meta: &j.Spec.Template.ObjectMeta, Spec: &j.Spec.Template.Spec}
		},
		Health: jobHealth, Progress: jobProgress, Explain: explainJob, RestoreStatus: restoreJobStatus,
		Selector: SelectorOf, Inherit: InheritLabels, WarnOnCreate: warnExpired,
		Ended:   func(j *batchv1.Job) bool { return FinishedCondition(j).Type != "" },
		Suspend: func(j *batchv1.Job) **bool { return &j.Spec.Suspend },
	})
}

// JobSpecFields returns the field rules for a Job spec at path.
func JobSpecFields(path string) []schema.Rule {
	return slices.Concat(schema.Within(path, jobSpecRules), podspec.TemplateFields(path+".template"))
}

var jobSpecRules = slices.Concat([]schema.Rule{
	schema.Accept(
		"parallelism", "completions", "completionMode", "suspend", "activeDeadlineSeconds", "ttlSecondsAfterFinished",
		"backoffLimit", "backoffLimitPerIndex", "maxFailedIndexes", "podReplacementPolicy", "manualSelector",
		"podFailurePolicy.rules.action", "podFailurePolicy.rules.onExitCodes.containerName",
		"podFailurePolicy.rules.onExitCodes.operator", "podFailurePolicy.rules.onExitCodes.values",
		"podFailurePolicy.rules.onPodConditions.type", "podFailurePolicy.rules.onPodConditions.status",
		"successPolicy.rules.succeededIndexes", "successPolicy.rules.succeededCount",
	),
	schema.AcceptOnly("managedBy", []string{batchv1.JobControllerName}, "external Job controllers are not supported"),
	schema.Refuse("Pods are scheduled individually", "scheduling"),
}, schema.LabelSelectorRules("selector"))

// DefaultJobSpec sets the unset fields of a Job spec to their defaults.
func DefaultJobSpec(s *batchv1.JobSpec) {
	if s.Completions == nil && s.Parallelism == nil {
		schema.SetDefault(&s.Completions, 1)
	}
	schema.SetDefault(&s.Parallelism, 1)
	if s.BackoffLimitPerIndex != nil {
		schema.SetDefault(&s.BackoffLimit, math.MaxInt32)
	}
	schema.SetDefault(&s.BackoffLimit, 6)
	schema.SetDefault(&s.CompletionMode, batchv1.NonIndexedCompletion)
	schema.SetDefault(&s.Suspend, false)
	schema.SetDefault(&s.PodReplacementPolicy, batchv1.Failed)
	if p := s.PodFailurePolicy; p != nil {
		for i := range p.Rules {
			for j := range p.Rules[i].OnPodConditions {
				if c := &p.Rules[i].OnPodConditions[j]; c.Status == "" {
					c.Status = corev1.ConditionTrue
				}
			}
		}
	}
	podspec.Default(&s.Template.Spec)
}

// InheritLabels copies the Pod labels to a new Job that has no labels, as Kubernetes does.
func InheritLabels(j *batchv1.Job) {
	if len(j.Labels) > 0 {
		return
	}
	j.Labels = map[string]string{}
	maps.Copy(j.Labels, j.Spec.Template.Labels)
	if manual := j.Spec.ManualSelector; manual == nil || !*manual {
		j.Labels[batchv1.JobNameLabel] = j.Name
		j.Labels["job-name"] = j.Name
	}
}

var jobColumns = []kind.ColumnOf[batchv1.Job]{
	kind.NameColumn[batchv1.Job](),
	{Name: "Status", Cell: func(j *batchv1.Job, _ *kind.TableOptions) string { return JobState(j) }},
	{Name: "Completions", Cell: func(j *batchv1.Job, _ *kind.TableOptions) string { return formatCompletions(j) }},
	{Name: "Duration", Cell: func(j *batchv1.Job, opt *kind.TableOptions) string {
		if d, started := Duration(j, opt.Now); started {
			return duration.HumanDuration(d)
		}
		return ""
	}},
	kind.AgeColumn[batchv1.Job](),
	{Name: "Containers", Wide: true, Cell: func(j *batchv1.Job, _ *kind.TableOptions) string {
		return kind.Containers(&j.Spec.Template.Spec, func(c *corev1.Container) string { return c.Name })
	}},
	{Name: "Images", Wide: true, Cell: func(j *batchv1.Job, _ *kind.TableOptions) string { return kind.Images(&j.Spec.Template.Spec) }},
	{Name: "Selector", Wide: true, Cell: func(j *batchv1.Job, _ *kind.TableOptions) string { return metav1.FormatLabelSelector(SelectorOf(j)) }},
}

// SelectorOf returns the selector for a Job's Pods: spec.selector if it is set, or else the
// selector that Kubernetes would generate.
func SelectorOf(j *batchv1.Job) *metav1.LabelSelector {
	if j.Spec.Selector != nil {
		return j.Spec.Selector
	}
	return &metav1.LabelSelector{MatchLabels: map[string]string{batchv1.ControllerUidLabel: string(j.UID)}}
}

// formatCompletions formats the succeeded and desired Pod counts as kubectl does.
func formatCompletions(j *batchv1.Job) string {
	switch n := kind.Deref(j.Spec.Parallelism); {
	case j.Spec.Completions != nil:
		return fmt.Sprintf("%d/%d", j.Status.Succeeded, *j.Spec.Completions)
	case n > 1:
		return fmt.Sprintf("%d/1 of %d", j.Status.Succeeded, n)
	}
	return fmt.Sprintf("%d/1", j.Status.Succeeded)
}

// Duration returns how long a Job has been running, or how long it ran if it has finished. started
// is false if the Job has not started.
func Duration(j *batchv1.Job, now time.Time) (d time.Duration, started bool) {
	if j.Status.StartTime == nil {
		return 0, false
	}
	if at := FinishedAt(j); !at.IsZero() {
		now = at
	}
	return max(0, now.Sub(j.Status.StartTime.Time)), true
}
