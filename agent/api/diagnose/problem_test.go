package diagnose

import (
	"testing"

	"github.com/google/go-cmp/cmp"
	batchv1 "k8s.io/api/batch/v1"
	corev1 "k8s.io/api/core/v1"

	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/consensus/state"
)

func TestProblemsPointToRootCause(t *testing.T) {
	t.Parallel()
	web := state.Key{Kind: "Deployment", Namespace: "shop", Name: "web"}
	o := &Overview{Problems: []Problem{
		objectProblem(web, "unavailable", "a").causedBy(nodeDownID("n2"), nodeDownID("n3")),
		objectProblem(web, "unavailable", "b"),
		nodeProblem("n3", "down", "c"),
		nodeProblem("n1", "router", "d").causedBy(nodeDownID("n1")),
	}}
	o.finish()
	var got [][3]string
	for _, p := range o.Problems {
		got = append(got, [3]string{p.ID, p.Cause, p.Remedy})
	}
	want := [][3]string{
		{"shop/deployment/web:unavailable", "node/n3:down", "skein explain deployment/web -n shop"},
		{"shop/deployment/web:unavailable#2", "node/n3:down", "skein explain deployment/web -n shop"},
		{"node/n3:down", "", "skein explain node/n3"},
		{"node/n1:router", "", "skein explain node/n1"},
	}
	if diff := cmp.Diff(want, got); diff != "" {
		t.Errorf("IDs, causes and remedies (-want +got):\n%s", diff)
	}
}

func TestRootCauseHasRemedyThatEndsOutage(t *testing.T) {
	t.Parallel()
	o := &Overview{Problems: []Problem{
		nodeProblem("n3", "down", "a"),
		{ID: "web", Remedy: "explain web", causes: []string{nodeDownID("n3")}},
		{ID: "db", Remedy: "fail over db", causes: []string{nodeDownID("n3")}, waitsForUser: true},
		{ID: "wiki", Remedy: "fail over wiki", causes: []string{nodeDownID("n3")}, waitsForUser: true},
	}}
	o.finish()
	if o.Problems[0].Remedy != "fail over db" {
		t.Errorf("remedy of the node = %q, want that of the first claim", o.Problems[0].Remedy)
	}
}

func TestHasRun(t *testing.T) {
	t.Parallel()
	failed := batchv1.JobStatus{Conditions: []batchv1.JobCondition{{Type: batchv1.JobFailed, Status: corev1.ConditionTrue}}}
	for _, tt := range []struct {
		obj   object.Object
		phase corev1.PodPhase
		want  bool
	}{
		{&batchv1.Job{Status: failed}, corev1.PodFailed, true},
		{&batchv1.Job{}, corev1.PodFailed, false},
		{&batchv1.CronJob{}, corev1.PodFailed, true},
		{&batchv1.CronJob{}, corev1.PodPending, false},
		{&corev1.Node{}, corev1.PodFailed, false},
	} {
		pods := func() []*corev1.Pod { return []*corev1.Pod{{Status: corev1.PodStatus{Phase: tt.phase}}} }
		if got := hasRun(tt.obj, pods); got != tt.want {
			t.Errorf("hasRun(%T with a %s Pod) = %t, want %t", tt.obj, tt.phase, got, tt.want)
		}
	}
}
