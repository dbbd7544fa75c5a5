package report

import (
	"context"
	"log/slog"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

// reportTimes receives the time of each report.
type reportTimes chan time.Time

func (c reportTimes) Report(context.Context, *skeinv1.ReportRequest) error {
	c <- time.Now()
	return nil
}

func TestRoutineUpdatesAreDelayedDuringBacklog(t *testing.T) {
	isReady := corev1.PodStatus{Phase: corev1.PodRunning, Conditions: []corev1.PodCondition{{Type: corev1.PodReady, Status: corev1.ConditionTrue}}}
	fresh := &corev1.Pod{ObjectMeta: metav1.ObjectMeta{UID: "fresh"}}
	serving := &corev1.Pod{ObjectMeta: metav1.ObjectMeta{UID: "serving"}, Status: isReady}
	jobPod := &corev1.Pod{ObjectMeta: metav1.ObjectMeta{UID: "job", OwnerReferences: []metav1.OwnerReference{{Kind: "Job", Controller: new(true)}}}}
	setPhase := func(pod *corev1.Pod, phase corev1.PodPhase) func(*Queue, *atomic.Bool) {
		return func(q *Queue, _ *atomic.Bool) { q.Pod(pod, corev1.PodStatus{Phase: phase}) }
	}
	for name, tt := range map[string]struct {
		then  func(*Queue, *atomic.Bool)
		waits bool
	}{
		"nothing else":         {func(*Queue, *atomic.Bool) {}, true},
		"a Pod is pending":     {setPhase(&corev1.Pod{}, corev1.PodPending), true},
		"a Job's Pod succeeds": {setPhase(jobPod, corev1.PodSucceeded), true},
		"a Job's Pod fails":    {setPhase(jobPod, corev1.PodFailed), false},
		"a Pod turns unready":  {setPhase(serving, corev1.PodRunning), false},
		"a serving Pod exits":  {setPhase(serving, corev1.PodSucceeded), false},
		"a Pod is gone":        {func(q *Queue, _ *atomic.Bool) { q.Gone(serving) }, false},
		"the node changes":     {func(q *Queue, _ *atomic.Bool) { q.Node(&corev1.NodeStatus{}, nil) }, false},
		"a warning":            {func(q *Queue, _ *atomic.Bool) { q.NodeEvent("n1", corev1.EventTypeWarning, "", "") }, false},
		"the backlog ends":     {func(_ *Queue, backlog *atomic.Bool) { backlog.Store(false) }, false},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				var backlog atomic.Bool
				backlog.Store(true)
				times := make(reportTimes, 10)
				q := New(times, backlog.Load, slog.New(slog.DiscardHandler))
				go func() { _ = q.Run(t.Context()) }() // never fails
				q.Gone(&corev1.Pod{ObjectMeta: metav1.ObjectMeta{UID: "old"}})
				first := <-times
				q.Pod(fresh, isReady)
				time.Sleep(2 * minInterval)
				tt.then(q, &backlog)
				earliest := 2 * minInterval
				latest := 3 * minInterval
				if tt.waits {
					earliest = backlogInterval
					latest = backlogInterval + minInterval
				}
				if got := (<-times).Sub(first); got < earliest || got > latest {
					t.Errorf("next report after %v, want %v to %v", got, earliest, latest)
				}
			})
		})
	}
}
