package core

import (
	"strings"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/skein-dev/skein/agent/object/kind"
)

// emptyFacts is a kind.Facts with no information.
type emptyFacts struct{ kind.Facts }

func (emptyFacts) Pods(kind.Object) []*corev1.Pod     { return nil }
func (emptyFacts) Held(string) []kind.Held            { return nil }
func (emptyFacts) Leaderless(string) *kind.Leaderless { return nil }

func TestExplainNodeReportsNoExecuteTaint(t *testing.T) {
	for effect, reported := range map[corev1.TaintEffect]bool{corev1.TaintEffectNoExecute: true, corev1.TaintEffectNoSchedule: false} {
		n := &corev1.Node{ObjectMeta: metav1.ObjectMeta{Name: "n2"}}
		n.Spec.Taints = []corev1.Taint{{Key: "dedicated", Value: "x", Effect: effect}}
		e := &kind.Explanation{Object: "node/n2", Now: time.Unix(100, 0)}
		explainNode(e, n, emptyFacts{})
		if text := e.String(); strings.Contains(text, "The node evicts Pods: it has the taint dedicated=x:NoExecute") != reported {
			t.Errorf("%s: want taint reported = %v, got:\n%s", effect, reported, text)
		}
	}
}
