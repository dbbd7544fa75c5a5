package node

import (
	"context"
	"slices"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/skein-dev/skein/agent/node/containerspec"
	"github.com/skein-dev/skein/agent/object/core"
)

const (
	// failureGrace is how long a Pod's syncs must fail before that is reported. Most errors disappear
	// at the next attempt.
	failureGrace = 5 * time.Second
	// failureInterval is how often a lasting failure is reported again.
	failureInterval = time.Minute
)

// A failureReporter reports the errors that keep a Pod's sync from finishing. Such a sync reports no
// status of its own.
type failureReporter struct {
	worker *podWorker
	due    time.Time // when to report next; zero if nothing is failing
}

// observe records the result of a sync.
func (r *failureReporter) observe(ctx context.Context, err error) {
	switch now := time.Now(); {
	case err == nil && !r.worker.hasSandbox: // syncs that only check images succeed between the attempts
	case err == nil || ctx.Err() != nil:
		r.due = time.Time{}
	case r.due.IsZero():
		r.due = now.Add(failureGrace)
	case !now.Before(r.due):
		r.due = now.Add(failureInterval)
		r.report(ctx, err)
	}
}

func (r *failureReporter) report(ctx context.Context, err error) {
	w := r.worker
	pod, _ := w.node.pod(w.uid) // the log has the error
	if pod == nil {
		return
	}
	reason := "FailedSync"
	setsStatus := false
	switch {
	case pod.DeletionTimestamp != nil: // a status must not replace the report that the Pod is gone
		reason = core.ReasonFailedKillPod
		setsStatus = !w.onlyFilesLeft(ctx, err)
	case finished(pod):
		reason = core.ReasonFailedKillPod
	case !w.hasSandbox && len(w.node.statuses(w.uid)) == 0:
		reason = "FailedCreatePodSandBox"
		for _, m := range containerspec.Members(pod) {
			w.waitingReasons[m.Name] = &waitingReason{reason, err.Error()}
		}
		w.report(ctx, pod, nil)
	}
	w.event(pod, corev1.EventTypeWarning, reason, err.Error())
	if setsStatus {
		w.node.reports.Pod(pod, unreadyStatus(pod, reason, err.Error(), w.node.cfg.Now()))
	}
}

// unreadyStatus returns the Pod's stored status with a Ready condition that is false for the given
// reason.
func unreadyStatus(pod *corev1.Pod, reason, message string, now time.Time) corev1.PodStatus {
	status := *pod.Status.DeepCopy()
	ready := corev1.PodCondition{
		Type: corev1.PodReady, Status: corev1.ConditionFalse, Reason: reason, Message: message,
		LastTransitionTime: metav1.Time{Time: now.Truncate(time.Second)},
	}
	i := slices.IndexFunc(status.Conditions, func(c corev1.PodCondition) bool { return c.Type == corev1.PodReady })
	if i < 0 {
		status.Conditions = append(status.Conditions, ready)
		return status
	}
	if old := status.Conditions[i]; old.Status == ready.Status {
		ready.LastTransitionTime = old.LastTransitionTime
	}
	status.Conditions[i] = ready
	return status
}
