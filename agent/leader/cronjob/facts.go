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

// facts is what a plan asks for beside a CronJob and its Jobs.
type facts interface {
	// isTaken tells whether there is a Job of a name.
	isTaken(namespace, name string) bool
	// hasBegun tells whether any Pod of a Job has run.
	hasBegun(j *batchv1.Job) bool
	// isStuck tells whether a Job is known to have run nothing, and has a Pod that cannot start.
	isStuck(j *batchv1.Job) bool
	// lastLine is the last that a Job that has ended wrote.
	lastLine(j *batchv1.Job) string
	// overQuota names the quota that does not allow some changes, "" if all do.
	overQuota(ops []*logv1.Op) (why string, err error)
}

func (c *Controller) overQuota(ops []*logv1.Op) (why string, err error) {
	_, err = store.CheckCounts(c.Store, ops)
	if refused, is := errors.AsType[*store.Error](err); is {
		return refused.Why, nil
	}
	return "", err
}

func (c *Controller) isTaken(namespace, name string) bool {
	_, taken := c.Store.Get(state.Key{Kind: object.KindJob, Namespace: namespace, Name: name})
	return taken
}

func (c *Controller) hasBegun(j *batchv1.Job) bool {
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

// isStuck wants the Job to have all Pods that it was ever given: one that is gone may have run. The
// first are made in the step that writes startTime, which a Job that is resumed gets anew.
func (c *Controller) isStuck(j *batchv1.Job) bool {
	if c.hasBegun(j) || batch.RecordOf(j).Moved > 0 || j.Generation > 1 || batch.JobCondition(j, batchv1.JobSuspended).Type != "" {
		return false
	}
	missing, stuck := kind.Deref(j.Spec.Parallelism), false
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
	row, there := c.Store.Get(state.Key{Kind: object.KindPod, Namespace: j.Namespace, Name: batch.RecordOf(j).LastPod})
	if !there {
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
