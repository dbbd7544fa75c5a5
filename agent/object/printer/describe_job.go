package printer

import (
	"fmt"
	"strings"

	batchv1 "k8s.io/api/batch/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/util/duration"

	"github.com/skein-dev/skein/agent/object/batch"
	"github.com/skein-dev/skein/agent/object/kind"
)

func (d *description) job(j *batchv1.Job) error {
	s := &j.Status
	spec := &j.Spec
	r := batch.RecordOf(j)
	d.put("Status", batch.JobState(j))
	if took, started := batch.Duration(j, d.now); started {
		d.put("Duration", duration.HumanDuration(took))
	}
	d.put("Selector", metav1.FormatLabelSelector(batch.SelectorOf(j)))
	d.put("Pods", fmt.Sprintf("%d active, %d ready, %d succeeded, %d failed, %d moved", s.Active, deref(s.Ready), s.Succeeded, s.Failed, r.Moved))
	d.put("Completions", jobCompletions(spec))
	if batch.IsIndexed(spec) {
		d.put("Completed indexes", kind.OrNone(s.CompletedIndexes))
		if s.FailedIndexes != nil {
			d.put("Failed indexes", kind.OrNone(*s.FailedIndexes))
		}
	}
	d.put("Limits", jobLimits(spec))
	if r.LastPod != "" && (r.LastExit != 0 || r.LastPod != r.LastFailed) { // a Pod can fail without an exit code
		d.put("Last exit code", fmt.Sprintf("%d (pod %s)", r.LastExit, r.LastPod))
	}
	if r.LastFailed != "" {
		d.put("Last failure", "pod "+r.LastFailed+": "+kind.OneLine(r.LastWhy))
	}
	if r.LastMoved != "" {
		d.put("Last move", kind.OneLine(r.LastMoved))
	}
	d.podSpec(&spec.Template.Spec, nil)
	var list []condition
	for _, c := range s.Conditions {
		list = append(list, condition{string(c.Type), string(c.Status), c.Reason, c.Message, c.LastTransitionTime})
	}
	d.conditions(list)
	return d.pods(true)
}

func deref(n *int32) int32 {
	if n == nil {
		return 0
	}
	return *n
}

func jobCompletions(s *batchv1.JobSpec) string {
	text := "not set (done when all Pods have finished and one has succeeded)"
	if s.Completions != nil {
		text = fmt.Sprint(*s.Completions)
	}
	if batch.IsIndexed(s) {
		text += ", Indexed"
	}
	return text + fmt.Sprintf(", up to %d at once", kind.Deref(s.Parallelism))
}

// jobLimits describes the limits at which a Job fails or is deleted.
func jobLimits(s *batchv1.JobSpec) string {
	var out []string
	if n := s.BackoffLimitPerIndex; n != nil {
		out = append(out, fmt.Sprintf("%d failures per index", *n))
	} else if s.BackoffLimit != nil {
		out = append(out, fmt.Sprintf("%d failures", *s.BackoffLimit))
	}
	if n := s.MaxFailedIndexes; n != nil {
		out = append(out, fmt.Sprintf("%d failed indexes", *n))
	}
	if n := s.ActiveDeadlineSeconds; n != nil {
		out = append(out, fmt.Sprintf("%ds of run time", *n))
	}
	if n := s.TTLSecondsAfterFinished; n != nil {
		out = append(out, fmt.Sprintf("deleted %ds after finishing", *n))
	}
	return strings.Join(out, ", ")
}
