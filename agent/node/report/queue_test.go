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

// reportTimes tells when reports come.
type reportTimes chan time.Time

func (c reportTimes) Report(context.Context, *skeinv1.ReportRequest) error {
	c <- time.Now()
	return nil
}

func TestOnlyGoodNewsWaitsAndOnlyWhilePodsWaitToStart(t *testing.T) {
	isReady := corev1.PodStatus{Phase: corev1.PodRunning, Conditions: []corev1.PodCondition{{Type: corev1.PodReady, Status: corev1.ConditionTrue}}}
	fresh := &corev1.Pod{ObjectMeta: metav1.ObjectMeta{UID: "fresh"}}
	serving := &corev1.Pod{ObjectMeta: metav1.ObjectMeta{UID: "serving"}, Status: isReady}
	ofJob := &corev1.Pod{ObjectMeta: metav1.ObjectMeta{UID: "job", OwnerReferences: []metav1.OwnerReference{{Kind: "Job", Controller: new(true)}}}}
	in := func(pod *corev1.Pod, phase corev1.PodPhase) func(*Queue, *atomic.Bool) {
		return func(q *Queue, _ *atomic.Bool) { q.Pod(pod, corev1.PodStatus{Phase: phase}) }
	}
	for name, tt := range map[string]struct {
		then  func(*Queue, *atomic.Bool)
		waits bool
	}{
		"nothing else":           {func(*Queue, *atomic.Bool) {}, true},
		"a Pod is pending":       {in(&corev1.Pod{}, corev1.PodPending), true},
		"a Job's Pod succeeds":   {in(ofJob, corev1.PodSucceeded), true},
		"a Job's Pod fails":      {in(ofJob, corev1.PodFailed), false},
		"a Pod turns unready":    {in(serving, corev1.PodRunning), false},
		"a Pod that serves ends": {in(serving, corev1.PodSucceeded), false},
		"a Pod is gone":          {func(q *Queue, _ *atomic.Bool) { q.Gone(serving) }, false},
		"the node changes":       {func(q *Queue, _ *atomic.Bool) { q.Node(&corev1.NodeStatus{}, nil) }, false},
		"a warning":              {func(q *Queue, _ *atomic.Bool) { q.NodeEvent("n1", corev1.EventTypeWarning, "", "") }, false},
		"the backlog ends":       {func(_ *Queue, backlog *atomic.Bool) { backlog.Store(false) }, false},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				var backlog atomic.Bool
				backlog.Store(true)
				times := make(reportTimes, 10)
				q := New(times, backlog.Load, slog.New(slog.DiscardHandler))
				go func() { _ = q.Run(t.Context()) }() // it never fails
				q.Gone(&corev1.Pod{ObjectMeta: metav1.ObjectMeta{UID: "old"}})
				first := <-times
				q.Pod(fresh, isReady)
				time.Sleep(2 * reportEvery)
				tt.then(q, &backlog)
				least, most := 2*reportEvery, 3*reportEvery
				if tt.waits {
					least, most = reportBacklog, reportBacklog+reportEvery
				}
				if got := (<-times).Sub(first); got < least || got > most {
					t.Errorf("the next report comes after %v, want %v to %v", got, least, most)
				}
			})
		})
	}
}
