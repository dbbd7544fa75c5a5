package batch

import (
	"cmp"

	batchv1 "k8s.io/api/batch/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/skein-dev/skein/agent/object/schema"
)

// immutableJob refuses what Kubernetes refuses: a Job runs what it was made with.
func immutableJob(next, old *batchv1.Job, p *schema.Problems) {
	n, o := next.Spec, old.Spec
	if o.Suspend != nil && *o.Suspend && old.Status.StartTime == nil { // it may still be placed otherwise
		n.Template.Labels, n.Template.Annotations, n.Template.Spec.NodeSelector = o.Template.Labels, o.Template.Annotations, o.Template.Spec.NodeSelector
		n.Template.Spec.Affinity, n.Template.Spec.Tolerations = o.Template.Spec.Affinity, o.Template.Spec.Tolerations
	}
	if IsIndexed(&o) && n.Completions != nil && *n.Completions == *n.Parallelism {
		n.Completions = o.Completions // both are changed together
	}
	// What may change.
	n.Parallelism, n.Suspend, n.ActiveDeadlineSeconds, n.TTLSecondsAfterFinished = o.Parallelism, o.Suspend, o.ActiveDeadlineSeconds, o.TTLSecondsAfterFinished
	n.BackoffLimit, n.MaxFailedIndexes, n.PodReplacementPolicy = o.BackoffLimit, o.MaxFailedIndexes, o.PodReplacementPolicy
	changes, err := schema.Changes("spec", &o, &n)
	if err != nil {
		p.Add("spec", "%v", err)
		return
	}
	if len(changes) == 0 {
		return
	}
	c, more := changes[0], ""
	if n := len(changes) - 1; n > 0 {
		more = ", and " + others(n)
	}
	p.Hint(c.Path, "\"skein delete "+jobArgs(next.Namespace, next.Name)+"\", then apply it again: it runs anew", "is %s, and a Job cannot change it to %s%s",
		schema.Clip(cmp.Or(c.Was, "not set")), schema.Clip(cmp.Or(c.Is, "nothing")), more)
}

// jobArgs names a Job as a command takes it.
func jobArgs(namespace, name string) string {
	if namespace != metav1.NamespaceDefault {
		name += " -n " + namespace
	}
	return "job/" + name
}

func others(n int) string {
	if n == 1 {
		return "one other field differs"
	}
	return "others differ, too"
}
