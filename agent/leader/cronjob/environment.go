package cronjob

import (
	"errors"
	"strings"

	batchv1 "k8s.io/api/batch/v1"
	corev1 "k8s.io/api/core/v1"

	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/batch"
	"github.com/skein-dev/skein/agent/object/core"
	"github.com/skein-dev/skein/agent/object/kind"
	"github.com/skein-dev/skein/agent/store"
	"github.com/skein-dev/skein/consensus/state"
	logv1 "github.com/skein-dev/skein/proto/log/v1"
)

// environment provides the state that a plan needs besides the CronJob and its Jobs.
type environment interface {
	// isTaken reports whether a Job with this name exists.
	isTaken(namespace, name string) bool
	// hasStarted reports whether any Pod of a Job has run.
	hasStarted(j *batchv1.Job) bool
	// isStuck reports whether a Job is known never to have run and has a Pod that cannot start.
	isStuck(j *batchv1.Job) bool
	// lastLine returns the last line of a finished Job's output.
	lastLine(j *batchv1.Job) string
	// overQuota describes the quota that ops would exceed, or returns "" if there is none.
	overQuota(ops []*logv1.Op) (why string, err error)
}

func (c *Controller) overQuota(ops []*logv1.Op) (why string, err error) {
	_, err = store.CheckCounts(c.Store, ops)
	if refused, ok := errors.AsType[*store.Error](err); ok {
		return refused.Why, nil
	}
	return "", err
}

func (c *Controller) isTaken(namespace, name string) bool {
	_, taken := c.Store.Get(state.Key{Kind: object.KindJob, Namespace: namespace, Name: name})
	return taken
}

func (c *Controller) hasStarted(j *batchv1.Job) bool {
	if s := &j.Status; s.Succeeded > 0 || s.Failed > 0 || s.Ready != nil && *s.Ready > 0 {
		return true
	}
	for _, row := range c.Store.List(object.KindPod, j.Namespace, object.OwnerIndex(string(j.UID))) {
		p, err := object.Decode[corev1.Pod](row)
		if err != nil || core.Started(p) || core.PodFinished(p) {
			return true
		}
	}
	return false
}

// isStuck returns false unless all of the Job's original Pods still exist, because a deleted Pod
// may have run. It recognizes the original Pods by their creation time: they are planned in the
// step that sets startTime. Resuming a Job resets startTime.
func (c *Controller) isStuck(j *batchv1.Job) bool {
	if c.hasStarted(j) || batch.RecordOf(j).Moved > 0 || j.Generation > 1 || batch.JobCondition(j, batchv1.JobSuspended).Type != "" {
		return false
	}
	missing := kind.Deref(j.Spec.Parallelism)
	stuck := false
	if n := j.Spec.Completions; n != nil {
		missing = min(missing, *n)
	}
	for _, row := range c.Store.List(object.KindPod, j.Namespace, object.OwnerIndex(string(j.UID))) {
		p, err := object.Decode[corev1.Pod](row)
		if err != nil || p.DeletionTimestamp != nil || !p.CreationTimestamp.Equal(j.Status.StartTime) {
			return false
		}
		missing--
		stuck = stuck || core.ProblemOf(p).Severity >= core.Unschedulable
	}
	return stuck && missing == 0
}

func (c *Controller) lastLine(j *batchv1.Job) string {
	row, ok := c.Store.Get(state.Key{Kind: object.KindPod, Namespace: j.Namespace, Name: batch.RecordOf(j).LastPod})
	if !ok {
		return ""
	}
	p, err := object.Decode[corev1.Pod](row)
	if err != nil {
		return ""
	}
	for i := range p.Status.ContainerStatuses {
		if t := p.Status.ContainerStatuses[i].State.Terminated; t != nil && t.Message != "" {
			lines := strings.Split(strings.TrimSpace(t.Message), "\n")
			return lines[len(lines)-1]
		}
	}
	return ""
}
