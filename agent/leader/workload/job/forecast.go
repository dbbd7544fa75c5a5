package job

import (
	batchv1 "k8s.io/api/batch/v1"
	corev1 "k8s.io/api/core/v1"

	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/batch"
	"github.com/skein-dev/skein/consensus/state"
)

// FailsWithout reports whether the next step of a Job, planned without one of its Pods, fails the Job.
func (c *Controller) FailsWithout(key, pod state.Key) bool {
	next, err := c.Plan(key, map[state.Key]bool{pod: true}, c.Now())
	if err != nil || next == nil {
		return false // the Job has changed
	}
	for _, op := range next.Ops {
		if op.GetPut() != nil && state.KeyOf(op.GetKey()) == key {
			job, err := object.Decode[batchv1.Job](&state.Row{Key: key, Body: op.GetPut().GetBody()})
			return err == nil && batch.JobCondition(job, batchv1.JobFailureTarget).Status == corev1.ConditionTrue
		}
	}
	return false
}
