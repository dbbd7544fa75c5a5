package batch

import (
	"strings"
	"testing"
	"time"

	batchv1 "k8s.io/api/batch/v1"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/skein-dev/skein/agent/object/core"
	"github.com/skein-dev/skein/agent/object/kind"
)

type fakeFacts struct {
	kind.Facts
	all  []*corev1.Pod
	jobs []kind.Object
}

func (p fakeFacts) Pods(kind.Object) []*corev1.Pod          { return p.all }
func (p fakeFacts) Owned(kind.Object, string) []kind.Object { return p.jobs }
func (fakeFacts) All(string) []kind.Object                  { return nil }

func TestExplainJobNamesLostNode(t *testing.T) {
	now := metav1.Time{Time: time.Unix(100, 0)}
	p := &corev1.Pod{ObjectMeta: metav1.ObjectMeta{Name: "long-x", DeletionTimestamp: &now}, Spec: corev1.PodSpec{NodeName: "n2"}}
	p.Status.Reason = core.ReasonLeaseHeld
	p.Status.Message = "its replacement waits until 12:00:12"
	e := &kind.Explanation{Object: "job/long", Now: now.Time}
	explainJob(e, &batchv1.Job{ObjectMeta: metav1.ObjectMeta{Name: "long"}, Spec: batchv1.JobSpec{Completions: new(int32(1))}}, fakeFacts{all: []*corev1.Pod{p}})
	text := strings.Join(strings.Fields(e.String()), " ")
	for _, want := range []string{"pod/long-x was on n2, which is lost", p.Status.Message} {
		if !strings.Contains(text, want) {
			t.Errorf("missing %q in: %s", want, text)
		}
	}
}

func TestExplainJobWaitsForStoppingPod(t *testing.T) {
	now := metav1.Unix(100, 0)
	p := &corev1.Pod{ObjectMeta: metav1.ObjectMeta{Name: "long-x", DeletionTimestamp: &now}, Spec: corev1.PodSpec{NodeName: "n2"}}
	for policy, waits := range map[batchv1.PodReplacementPolicy]bool{batchv1.Failed: true, batchv1.TerminatingOrFailed: false} {
		e := &kind.Explanation{Object: "job/long", Now: now.Time}
		explainJob(e, &batchv1.Job{Spec: batchv1.JobSpec{PodReplacementPolicy: &policy}}, fakeFacts{all: []*corev1.Pod{p}})
		text := strings.Join(strings.Fields(e.String()), " ")
		if strings.Contains(text, "pod/long-x is still stopping on n2") != waits || strings.Contains(text, "The next Pod starts after") != waits {
			t.Errorf("policy %s: want stopping Pod reported = %v, got: %s", policy, waits, text)
		}
	}
}
