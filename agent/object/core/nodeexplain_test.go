package core

import (
	"strings"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/skein-dev/skein/agent/object/kind"
)

// calm knows of nothing beside a node.
type calm struct{ kind.Facts }

func (calm) Pods(kind.Object) []*corev1.Pod     { return nil }
func (calm) Held(string) []kind.Held            { return nil }
func (calm) Leaderless(string) *kind.Leaderless { return nil }

func TestANodeNamesTheTaintThatEmptiesIt(t *testing.T) {
	for effect, told := range map[corev1.TaintEffect]bool{corev1.TaintEffectNoExecute: true, corev1.TaintEffectNoSchedule: false} {
		n := &corev1.Node{ObjectMeta: metav1.ObjectMeta{Name: "n2"}}
		n.Spec.Taints = []corev1.Taint{{Key: "dedicated", Value: "x", Effect: effect}}
		e := &kind.Explanation{Object: "node/n2", Now: time.Unix(100, 0)}
		explainNode(e, n, calm{})
		if text := e.String(); strings.Contains(text, "Why Pods leave it: taint dedicated=x:NoExecute") != told {
			t.Errorf("%s: want it told: %v, got:\n%s", effect, told, text)
		}
	}
}
