package batch

import (
	"strings"
	"testing"
	"time"

	batchv1 "k8s.io/api/batch/v1"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/skein-dev/skein/agent/object/kind"
)

func TestRunsStatusAndExplainAgreeOnWhatBecameOfARun(t *testing.T) {
	noon := time.Date(2026, 12, 21, 12, 0, 0, 0, time.UTC)
	next := noon.Add(time.Minute)
	pending := &corev1.Pod{ObjectMeta: metav1.ObjectMeta{Name: "b-1-x", Labels: map[string]string{batchv1.JobNameLabel: "b-1"}}}
	pending.Status.Conditions = []corev1.PodCondition{{Type: corev1.PodScheduled, Status: corev1.ConditionFalse, Message: "quota team is full"}}
	running, failed := CronRun{At: noon, Job: "b-1"}, CronRun{At: noon, Job: "b-1", State: "Failed", Output: "no such image"}
	missed, exited := CronRun{At: next, Missed: 1, Why: "b-1 had not begun"}, failed
	exited.Exit, exited.Output = 3, "disk full"
	for name, tt := range map[string]struct {
		record          CronRecord
		has             pods
		row, status     string
		explains, never string
	}{
		"it cannot start": {
			record: CronRecord{Runs: []CronRun{missed, running}}, has: pods{all: []*corev1.Pod{pending}},
			row:      "b-1 Pending - - its Pod cannot start: quota team is full",
			status:   `quota team is full; later runs wait for b-1: mend the cause or the CronJob's template, or give it up with "skein delete job/b-1 -n shop"`,
			explains: `"skein delete job/b-1 -n shop"`, never: "Running",
		},
		"it never started, and its Job is gone": {
			record: CronRecord{Runs: []CronRun{missed, failed}},
			row:    "b-1 Failed 0s - no such image", status: "b-1 failed: no such image", explains: "Why b-1 failed: no such image", never: "See more",
		},
		"it failed, and its Job is there": {
			record: CronRecord{Runs: []CronRun{exited}}, has: pods{jobs: []kind.Object{&batchv1.Job{ObjectMeta: metav1.ObjectMeta{Name: "b-1"}}}},
			row: "b-1 Failed 0s 3 disk full", status: "b-1 failed", explains: `with exit code 3: disk full See more with "skein explain job/b-1"`, never: "missed",
		},
		"the next time waits for it": {
			record: CronRecord{Waits: next, Runs: []CronRun{missed, running}},
			row:    "- Waiting - - it starts when b-1 has ended", explains: "Why the run of 2026-12-21 12:01 UTC waits", never: "missed",
		},
	} {
		t.Run(name, func(t *testing.T) {
			c := &batchv1.CronJob{ObjectMeta: metav1.ObjectMeta{Name: "b", Namespace: "shop"}, Spec: batchv1.CronJobSpec{Schedule: "* * * * *"}}
			if tt.record.Runs[len(tt.record.Runs)-1].State == "" {
				c.Status.Active = []corev1.ObjectReference{{Name: "b-1"}}
			}
			tt.record.Schedule = ScheduleText(c)
			SetCronRecord(c, tt.record)
			var rows string
			for _, row := range CronRunRows(c, tt.has.all, next) {
				rows += strings.Join(row, " ") + "\n"
			}
			e := &kind.Explanation{Object: "cronjob/b", Now: next}
			explainCronJob(e, c, tt.has)
			for _, told := range []struct{ by, got, want string }{
				{"runs", rows, tt.row},
				{"status", strings.Join(cronJobHealth(c, func() []*corev1.Pod { return tt.has.all }).Problems, "; "), tt.status},
				{"explain", strings.Join(strings.Fields(e.String()), " "), tt.explains},
			} {
				if !strings.Contains(told.got, told.want) || strings.Contains(told.got, tt.never) {
					t.Errorf("%s says %q, want %q and no %q", told.by, told.got, told.want, tt.never)
				}
			}
		})
	}
}

func TestARunThatAnOlderBuildNotedIsToldByItsCreation(t *testing.T) {
	run := CronRun{At: time.Unix(100, 0), Job: "now", ByHand: true}
	for made, want := range map[int64]bool{100: true, 101: false} {
		j := &batchv1.Job{ObjectMeta: metav1.ObjectMeta{Name: "now", UID: "u", CreationTimestamp: metav1.Unix(made, 0), Annotations: map[string]string{AnnotationInstantiate: "manual"}}}
		if got := run.IsOf(j); got != want {
			t.Errorf("the run of second 100 is that of a Job of second %d: %v, want %v", made, got, want)
		}
	}
}
