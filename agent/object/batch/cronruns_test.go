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

// The table of runs, "skein status" and "skein explain" must describe a run consistently.
func TestRunsStatusAndExplainAgree(t *testing.T) {
	noon := time.Date(2026, 12, 21, 12, 0, 0, 0, time.UTC)
	next := noon.Add(time.Minute)
	pending := &corev1.Pod{ObjectMeta: metav1.ObjectMeta{Name: "b-1-x", Labels: map[string]string{batchv1.JobNameLabel: "b-1"}}}
	pending.Status.Conditions = []corev1.PodCondition{{Type: corev1.PodScheduled, Status: corev1.ConditionFalse, Message: "quota team is full"}}
	running := CronRun{At: noon, Job: "b-1"}
	failed := CronRun{At: noon, Job: "b-1", State: "Failed", Output: "no such image"}
	missed := CronRun{At: next, Missed: 1, Why: "b-1 had not started"}
	exited := failed
	exited.Exit = 3
	exited.Output = "disk full"
	for name, tt := range map[string]struct {
		record          CronRecord
		facts           fakeFacts
		row, status     string
		explains, never string
	}{
		"cannot start": {
			record: CronRecord{Runs: []CronRun{missed, running}}, facts: fakeFacts{all: []*corev1.Pod{pending}},
			row:      "b-1 Pending - - its Pod cannot start: quota team is full",
			status:   `quota team is full; later runs are waiting for b-1: fix the cause or the CronJob's template, or cancel the run with "skein delete job/b-1 -n shop"`,
			explains: `"skein delete job/b-1 -n shop"`, never: "Running",
		},
		"never started, Job deleted": {
			record: CronRecord{Runs: []CronRun{missed, failed}},
			row:    "b-1 Failed 0s - no such image", status: "b-1 failed: no such image", explains: "Job b-1 failed: no such image", never: "for details",
		},
		"failed, Job exists": {
			record: CronRecord{Runs: []CronRun{exited}}, facts: fakeFacts{jobs: []kind.Object{&batchv1.Job{ObjectMeta: metav1.ObjectMeta{Name: "b-1"}}}},
			row: "b-1 Failed 0s 3 disk full", status: "b-1 failed", explains: `with exit code 3: disk full Run "skein explain job/b-1" for details`, never: "missed",
		},
		"blocks the next run": {
			record: CronRecord{Waits: next, Runs: []CronRun{missed, running}},
			row:    "- Waiting - - it starts once b-1 has finished", explains: "The run for 2026-12-21 12:01 UTC is waiting", never: "missed",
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
			for _, row := range CronRunRows(c, tt.facts.all, next) {
				rows += strings.Join(row, " ") + "\n"
			}
			e := &kind.Explanation{Object: "cronjob/b", Now: next}
			explainCronJob(e, c, tt.facts)
			for _, output := range []struct{ name, got, want string }{
				{"runs", rows, tt.row},
				{"status", strings.Join(cronJobHealth(c, func() []*corev1.Pod { return tt.facts.all }).Problems, "; "), tt.status},
				{"explain", strings.Join(strings.Fields(e.String()), " "), tt.explains},
			} {
				if !strings.Contains(output.got, output.want) || strings.Contains(output.got, tt.never) {
					t.Errorf("%s = %q, want %q and not %q", output.name, output.got, output.want, tt.never)
				}
			}
		})
	}
}

func TestRunWithoutUIDMatchesByCreationTime(t *testing.T) {
	run := CronRun{At: time.Unix(100, 0), Job: "now", ByHand: true}
	for created, want := range map[int64]bool{100: true, 101: false} {
		j := &batchv1.Job{ObjectMeta: metav1.ObjectMeta{Name: "now", UID: "u", CreationTimestamp: metav1.Unix(created, 0), Annotations: map[string]string{AnnotationInstantiate: "manual"}}}
		if got := run.Matches(j); got != want {
			t.Errorf("run at 100 matches Job created at %d: got %v, want %v", created, got, want)
		}
	}
}
