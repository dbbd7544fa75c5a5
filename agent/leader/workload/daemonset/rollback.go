package daemonset

import (
	"encoding/json"
	"fmt"
	"slices"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/skein-dev/skein/agent/leader/cache"
	"github.com/skein-dev/skein/agent/leader/workload"
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/apps"
	"github.com/skein-dev/skein/agent/object/core"
)

// Revisions fail by the same rules as for Deployments.
const (
	// readyTimeout is how long a Pod of a new revision may take to become available.
	readyTimeout = 10 * time.Minute
	// steadyPeriod is how long a Pod must stay ready before its earlier crashes are ignored.
	steadyPeriod = 2 * time.Minute
	// maxCrashes is the number of container restarts or Pod failures at which a new revision fails.
	maxCrashes = 2
)

// chooseRevision selects the revision to run. This is the revision that matches the template or, if
// that revision has failed, the last healthy revision.
func (u *update) chooseRevision() error {
	desired := u.revisions.Desired
	u.running = desired
	if u.revisions.Reverted { // the user reverted to this revision, so evaluate it again
		desired.Status.Failure = nil
		delete(desired.Annotations, annotationDownBefore)
		if stable := u.revisions.Stable(); stable != nil {
			desired.Status.Healthy = nil
		}
	}
	var target object.RollbackTarget
	if text := u.set.Annotations[object.AnnotationRollbackTarget]; text != "" {
		_ = json.Unmarshal([]byte(text), &target) // a malformed annotation is ignored
	}
	if fallback := u.revisions.Named(target.Revision); target.Wanted == desired.Hash() && fallback != nil {
		u.running = fallback
		return nil
	}
	delete(u.set.Annotations, object.AnnotationRollbackTarget)
	delete(u.set.Annotations, object.AnnotationRestarted)
	failure, err := u.detectFailure()
	if failure == nil || err != nil {
		return err
	}
	judged, err := object.ReleaseJudges(u.Store, u.set)
	if judged || err != nil {
		return err
	}

	fallback := u.revisions.Stable()
	if desired.Status.Failure == nil {
		where := "in pod " + failure.Pod
		if failure.Pod == "" {
			where = "on node " + failure.Node
		}
		desired.Status.Failure = failure
		desired.Changed = true
		u.out.AddEvent(u.out.About, corev1.EventTypeWarning, "RevisionFailed", "revision %d failed: %s %s", desired.Spec.Number, failure.Reason, where)
	}
	if fallback == nil || !apps.RollsBack(u.set) {
		return nil
	}
	u.hazard, err = u.recordHazard(fallback)
	if u.hazard != "" || err != nil {
		return err
	}
	desired.Status.Healthy = nil
	desired.Changed = true
	text, err := json.Marshal(object.RollbackTarget{Wanted: desired.Hash(), Revision: fallback.Name, By: object.ByRollback})
	if err != nil {
		return fmt.Errorf("encode rollback target: %w", err)
	}
	if u.set.Annotations == nil {
		u.set.Annotations = map[string]string{}
	}
	u.set.Annotations[object.AnnotationRollbackTarget] = string(text)
	u.running = fallback
	u.out.AddEvent(u.out.About, corev1.EventTypeWarning, object.ReasonRolledBack, "%s", u.rolledBackText())
	return nil
}

// recordHazard returns why the desired revision, which has failed, must not be rolled back, or "".
func (u *update) recordHazard(fallback *workload.Revision) (string, error) {
	desired := u.revisions.Desired
	if known := desired.Status.Failure.Hazard; known != "" {
		return known, nil
	}

	rollback := workload.Rollback{Workload: u.set, Fallback: fallback.Revision, Pods: func(rev *object.Revision) []*cache.Pod {
		return slices.DeleteFunc(u.pods(), func(p *cache.Pod) bool { return revisionOf(p) != rev.Name })
	}}
	for _, rev := range u.revisions.All {
		if rev != desired && rev.Spec.Number > fallback.Spec.Number {
			rollback.Later = append(rollback.Later, rev.Revision)
		}
	}
	rollback.Later = append(rollback.Later, desired.Revision)

	hazard, err := rollback.Hazard(u.Store)
	if hazard == "" {
		return "", err
	}
	desired.Status.Failure.Hazard = hazard
	desired.Changed = true
	u.out.AddEvent(u.out.About, corev1.EventTypeWarning, "RevisionFailed", "revision %d is not rolled back because %s", desired.Spec.Number, hazard)
	return hazard, nil
}

// detectFailure returns why the desired revision is failing, or nil.
func (u *update) detectFailure() (*object.RevisionFailure, error) {
	desired := u.revisions.Desired
	if pull := workload.RejectedPull(u.pods(), desired.Name); pull != nil && desired.Status.Healthy == nil {
		return workload.NewPullFailure(pull, u.now), nil
	}
	p, timedOut := u.failingPod()
	if p == nil {
		return nil, nil
	}
	failure, err := workload.NewFailure(u.Store, p, u.now)
	if err == nil && timedOut {
		failure.Message = "not available after " + readyTimeout.String() + ": " + failure.Message
	}
	return failure, err
}

// failingPod returns a Pod that causes the desired revision to fail, or nil. Until the revision has
// been available on all nodes, one failing Pod fails the revision. During the trial period that
// follows, one failing Pod is tolerated.
func (u *update) failingPod() (found *cache.Pod, timedOut bool) {
	desired := u.revisions.Desired
	if u.set.Spec.UpdateStrategy.Type == "OnDelete" {
		return nil, false
	}
	if desired.Status.Healthy == nil {
		return u.failingAmong(u.pods(), 0)
	}
	healthyFor := u.healthyFor()
	if healthyFor >= workload.TrialPeriod {
		return nil, false
	}

	found, recheck := u.trials.Check(u.Cache, workload.Trial{
		Revision: string(desired.UID), HealthyAt: time.Now().Add(-healthyFor), Pods: u.pods(),
		Owns: func(p *cache.Pod) bool { return p.Owner == u.row.UID },
		Failing: func(pods []*cache.Pod) *cache.Pod {
			p, _ := u.failingAmong(pods, 1) // a healthy revision has no timeout
			return p
		},
	})
	if recheck > 0 {
		u.out.RequeueIn(recheck)
	}
	return found, false
}

// failingAmong returns a failing Pod of the desired revision if pods has more than allowed of them.
// Nodes whose previous Pod was also broken are ignored, because the node may be the cause.
func (u *update) failingAmong(pods []*cache.Pod, allowed int) (found *cache.Pod, timedOut bool) {
	desired := u.revisions.Desired
	bad := 0
	for _, p := range pods {
		n := u.Cache.Nodes[p.Node]
		if p.Deleting || revisionOf(p) != desired.Name || p.Number != desired.Spec.Number || n != nil && n.Ready != corev1.ConditionTrue || isDownBefore(desired.Revision, p.Node) {
			continue
		}
		steady := p.Ready && time.Since(p.Since) >= steadyPeriod
		crashing := !steady && p.Restarts >= maxCrashes || p.Phase == corev1.PodFailed && u.backoffs[slot{u.row.Key, p.Node}].Times >= maxCrashes
		slow := desired.Status.Healthy == nil && !p.Ready && time.Since(p.CreatedAt) >= readyTimeout
		if !crashing && !slow && (p.Problem == nil || p.Problem.Severity != core.Fatal) {
			if !p.Ready && desired.Status.Healthy == nil {
				u.out.RequeueIn(readyTimeout - time.Since(p.CreatedAt))
			}
			continue
		}

		bad++
		if found == nil {
			found = p
			timedOut = slow && !crashing
		}
	}
	if bad <= allowed {
		return nil, false
	}
	return found, timedOut
}

// healthyFor returns how long the desired revision has been healthy. It returns the longer of two
// durations: the time since this leader first saw the revision healthy, and the time since the
// stored timestamp.
func (u *update) healthyFor() time.Duration {
	desired := u.revisions.Desired
	since, known := u.healthySince[string(desired.UID)]
	if !known {
		since = time.Now()
		u.healthySince[string(desired.UID)] = since
	}
	return max(time.Since(since), u.now.Sub(desired.Status.Healthy.Time))
}

// rolledBackText explains why the running revision differs from the template.
func (u *update) rolledBackText() string {
	desired := u.revisions.Desired
	text := fmt.Sprintf("revision %d was rolled back to revision %d", desired.Spec.Number, u.running.Spec.Number)
	if f := desired.Status.Failure; f != nil && f.Pod == "" {
		text += ": " + f.Message
	} else if f != nil {
		text += ": pod " + f.Pod + " on " + f.Node + ": " + f.Message
	}
	return text
}
