package node

import (
	"strings"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
)

func TestRefusedCallsCauseFewUpdatesAndExpire(t *testing.T) {
	t.Parallel()
	now := time.Unix(1e9, 0)
	pod := &corev1.Pod{}
	var r refusedCalls
	if c := r.condition(pod, now); c != nil {
		t.Fatalf("without a call: %+v", c)
	}

	updates := 0
	for _, call := range []string{"GET /a", "GET /a", "GET /\x1b", "GET /c", "GET /d", "POST /e", "POST /f"} {
		if r.add(call, now) {
			updates++
		}
	}
	c := r.condition(pod, now)
	if updates != 4 || c.Reason == "" || !strings.HasSuffix(c.Message, "refused GET /a, GET /?, GET /c, POST /e") {
		t.Errorf("%d updates: %+v", updates, c)
	}

	pod.Status.Conditions = []corev1.PodCondition{*c}
	var nextAgent refusedCalls
	if nextAgent.condition(pod, now.Add(25*time.Hour)) == nil || nextAgent.condition(pod, now.Add(refusalMemory)) != nil {
		t.Error("the condition must outlast the agent and a day, and then expire")
	}
	if !r.add("GET /a", now.Add(25*time.Hour)) || r.condition(pod, now.Add(refusalMemory)) == nil {
		t.Error("a nightly call does not renew the condition")
	}
}
