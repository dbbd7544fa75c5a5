package batch

import (
	"cmp"

	batchv1 "k8s.io/api/batch/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/skein-dev/skein/agent/object/podspec"
	"github.com/skein-dev/skein/agent/object/schema"
)

// immutableJob rejects the same changes to a Job as Kubernetes does.
func immutableJob(next, old *batchv1.Job, p *schema.Problems) {
	n, o := next.Spec, old.Spec
	if o.Suspend != nil && *o.Suspend && old.Status.StartTime == nil { // scheduling fields may change until the Job starts
		n.Template.Labels = o.Template.Labels
		n.Template.Annotations = o.Template.Annotations
		n.Template.Spec.NodeSelector = o.Template.Spec.NodeSelector
		n.Template.Spec.Affinity = o.Template.Spec.Affinity
		n.Template.Spec.Tolerations = o.Template.Spec.Tolerations
	}
	if IsIndexed(&o) && n.Completions != nil && *n.Completions == *n.Parallelism {
		n.Completions = o.Completions // allowed if it changes together with parallelism
	}
	// Mutable fields.
	podspec.ClearIgnored(&n.Template.ObjectMeta, &n.Template.Spec)
	podspec.ClearIgnored(&o.Template.ObjectMeta, &o.Template.Spec)
	n.Parallelism = o.Parallelism
	n.Suspend = o.Suspend
	n.ActiveDeadlineSeconds = o.ActiveDeadlineSeconds
	n.TTLSecondsAfterFinished = o.TTLSecondsAfterFinished
	n.BackoffLimit = o.BackoffLimit
	n.MaxFailedIndexes = o.MaxFailedIndexes
	n.PodReplacementPolicy = o.PodReplacementPolicy
	changes, err := schema.Changes("spec", &o, &n)
	if err != nil {
		p.Add("spec", "%v", err)
		return
	}
	if len(changes) == 0 {
		return
	}
	c := changes[0]
	more := ""
	if n := len(changes) - 1; n > 0 {
		more = ", and " + otherFieldsText(n)
	}
	p.Hint(c.Path, `run "skein delete `+jobArgs(next.Namespace, next.Name)+`" and apply the Job again to rerun it from the beginning`,
		"cannot be changed in a Job (current: %s, new: %s)%s",
		schema.Clip(cmp.Or(c.Old, "unset")), schema.Clip(cmp.Or(c.New, "unset")), more)
}

// jobArgs returns the command-line arguments that identify a Job.
func jobArgs(namespace, name string) string {
	if namespace != metav1.NamespaceDefault {
		name += " -n " + namespace
	}
	return "job/" + name
}

func otherFieldsText(n int) string {
	if n == 1 {
		return "one other field also differs"
	}
	return "other fields also differ"
}
