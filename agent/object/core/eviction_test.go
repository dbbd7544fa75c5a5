package core

import (
	"testing"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
)

func evicted(message string, at int64) *corev1.Pod {
	p := &corev1.Pod{}
	SetEviction(p, corev1.PodCondition{Reason: ReasonDrain, Message: message, LastTransitionTime: metav1.Unix(at, 0)})
	return p
}

func TestEvictionBlockRoundTrip(t *testing.T) {
	const why = "node n2 is drained"
	for _, want := range []EvictionBlock{BlockByBudgets([]string{"web"}, false), BlockByBudgets([]string{"web"}, true), BlockByRoom("3 nodes are full")} {
		current := evicted(why, 1)
		SetEvictionBlock(current, want)
		if got, block, ok := EvictionOf(current); !ok || got != why || block != want {
			t.Errorf("got %q, %+v, want %+v", got, block, want)
		}
	}
}

func TestEvictionBlockEndsWithEviction(t *testing.T) {
	p := evicted("node n2 is drained", 1)
	SetEvictionBlock(p, BlockByRoom("3 nodes are full"))
	// An older leader, which ignores the block condition, replaces the eviction mark.
	for i := range p.Status.Conditions {
		if c := &p.Status.Conditions[i]; c.Type == corev1.DisruptionTarget {
			c.LastTransitionTime = metav1.Unix(2, 0)
		}
	}
	if _, block, ok := EvictionOf(p); !ok || block != (EvictionBlock{}) {
		t.Errorf("got block %+v, want none", block)
	}

	SetEviction(p, corev1.PodCondition{})
	if len(p.Status.Conditions) > 0 {
		t.Errorf("got conditions %+v, want none", p.Status.Conditions)
	}

	SetEvictionBlock(p, BlockByRoom("x"))
	if len(p.Status.Conditions) > 0 {
		t.Error("block was set on a Pod that is not being evicted")
	}
}
