package manifest

import (
	"errors"
	"strings"
	"testing"
	"time"

	batchv1 "k8s.io/api/batch/v1"
	corev1 "k8s.io/api/core/v1"

	"github.com/skein-dev/skein/agent/object/objecttest"
)

func TestJobErrors(t *testing.T) {
	checkErrors(t, "job_errors.txt", objecttest.Job, []mutation{
		{"restartPolicy: Never", "restartPolicy: Always"},
		{"      restartPolicy: Never\n", ""},
		{"completions: 3\n", "completions: -1\n"},
		{"  completions: 3\n", ""},
		{"completionMode: Indexed", "completionMode: NonIndexed"},
		{"completionMode: Indexed", "completionMode: indexed"},
		{"  backoffLimitPerIndex: 1\n", ""},
		{"maxFailedIndexes: 2", "maxFailedIndexes: 4"},
		{"podReplacementPolicy: Failed", "podReplacementPolicy: TerminatingOrFailed"},
		{"podReplacementPolicy: Failed", "selector: {matchLabels: {app: images}}"},
		{"podReplacementPolicy: Failed", "manualSelector: true"},
		{"podReplacementPolicy: Failed", "manualSelector: true\n  selector: {matchLabels: {app: others}}"},
		{"podReplacementPolicy: Failed", "managedBy: example.com/queue"},
		{"podReplacementPolicy: Failed", "schedule: '* * * * *'"},
		{"action: FailJob", "action: Fail"},
		{"containerName: resize", "containerName: other"},
		{"values: [42]", "values: [0, 1, 1]"},
		{", onExitCodes: {containerName: resize, operator: In, values: [42]}", ""},
		{`succeededIndexes: "0,2"`, `succeededIndexes: "0,3"`},
		{`succeededIndexes: "0,2"`, `succeededIndexes: "2,0"`},
		{"succeededCount: 1", "succeededCount: 3"},
		{"name: resize, labels", "name: " + strings.Repeat("a", 62) + ", labels"},
		{"name: resize, labels", "name: resize.all, labels"},
	})
}

// A change to an immutable Job field is reported in one line, with both values and a hint on
// rerunning the Job.
func TestJobImmutableFields(t *testing.T) {
	old := parseOne(t, objecttest.Job).Object.(*batchv1.Job)
	old.SetUID("u")
	start := objecttest.Before(time.Hour)
	old.Status.StartTime = &start
	row := objecttest.Row(t, old, 1)
	for change, want := range map[string]string{
		"images:v1>images:v2":           `spec.template.spec.containers[0].image: cannot be changed in a Job (current: "images:v1", new: "images:v2")`,
		"[--all]>[--all, -v]":           `spec.template.spec.containers[0].args: cannot be changed in a Job (current: ["--all"], new: ["--all","-v"])`,
		"completions: 3>completions: 4": "spec.completions: cannot be changed in a Job (current: 3, new: 4)",
	} {
		from, to, _ := strings.Cut(change, ">")
		_, _, err := parseOne(t, strings.Replace(objecttest.Job, from, to, 1)).Update(row)
		var manifestErr *Error
		if !errors.As(err, &manifestErr) || !strings.HasSuffix(manifestErr.Error(), want) || !strings.Contains(manifestErr.Hint, `"skein delete job/resize"`) {
			t.Errorf("%s: got %v, want %q", change, err, want)
		}
	}
	for _, change := range []string{"parallelism: 2>parallelism: 1", "ttlSecondsAfterFinished: 3600>suspend: true", "completions: 3\n  parallelism: 2>completions: 5\n  parallelism: 5"} {
		from, to, _ := strings.Cut(change, ">")
		if _, action, err := parseOne(t, strings.Replace(objecttest.Job, from, to, 1)).Update(row); err != nil || action != Configured {
			t.Errorf("Update with %q = %s, %v; want %s", change, action, err, Configured)
		}
	}
}

// A finished Job must not run again after a snapshot is restored.
func TestRestoredJobStaysFinished(t *testing.T) {
	j := parseOne(t, objecttest.Job).Object.(*batchv1.Job)
	j.SetUID("u")
	start, end := objecttest.Before(time.Hour), objecttest.Before(time.Minute)
	j.Status = batchv1.JobStatus{
		StartTime: &start, CompletionTime: &end, Succeeded: 3, CompletedIndexes: "0-2",
		Conditions: []batchv1.JobCondition{{Type: batchv1.JobComplete, Status: corev1.ConditionTrue, LastTransitionTime: end}},
	}
	saved, err := FromSnapshot(objecttest.Row(t, j, 1))
	if err != nil {
		t.Fatal(err)
	}
	next, err := saved.Create("u", objecttest.Now)
	if err != nil {
		t.Fatal(err)
	}
	if got := next.(*batchv1.Job).Status; got.CompletedIndexes != "0-2" || len(got.Conditions) != 1 {
		t.Errorf("restored Job has status %+v, want the saved indexes and condition", got)
	}
}
