package diagnose_test

import (
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/skein-dev/skein/agent/api/diagnose"
	"github.com/skein-dev/skein/agent/object/storage"
)

// afterFailover returns the overview after the loss of n3, whose Pod is ready on n2.
func afterFailover(t *testing.T, forced bool) *diagnose.Overview {
	s := newMirrorScene()
	s.lost["n3"] = true
	s.state.Mirror.Failover = &storage.MirrorFailover{From: "n3", To: "n2", At: s.now, Forced: forced}
	s.pod.Status.Phase = corev1.PodRunning
	s.pod.Status.Conditions = []corev1.PodCondition{{Type: corev1.PodReady, Status: corev1.ConditionTrue, LastTransitionTime: metav1.NewTime(s.now.Add(time.Second))}}

	w := s.store(t)
	o := overviewOf(t, w)
	if err := w.Server.Diagnoser.DescribeIncidents(o); err != nil || len(o.Notices) != 1 {
		t.Fatalf("got the notices %+v and error %v, want one notice", o.Notices, err)
	}
	return o
}

func TestFailoverBelongsToItsNode(t *testing.T) {
	t.Parallel()
	o := afterFailover(t, false)
	node := problemWithID(o, o.Notices[0].Cause)
	if node.Object != "node/n3" || len(node.Impacts) != 1 || node.Impacts[0].Ongoing {
		t.Fatalf("the cause is %+v, want node n3 with one project that has recovered", node)
	}
	wantPhrases(t, node.Impacts[0].Text, "project default recovered", "db restarted after a failover")
}

func TestLossOfWritesHasItsOwnNotice(t *testing.T) {
	t.Parallel()
	notice := afterFailover(t, true).Notices[0]
	if notice.Cause != "" || notice.Group != "" {
		t.Errorf("the notice %+v may become part of another message", notice)
	}
	wantPhrases(t, notice.Headline, "project default lost its latest writes")
}
