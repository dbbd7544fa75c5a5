//go:build lab

package labtest

import (
	"fmt"
	"strings"
	"testing"
	"time"
)

// isolation returns a Deployment with the given when-isolated policy.
func isolation(policy string) string {
	return strings.NewReplacer("writer", policy, "replicas: 1", "replicas: 3", "skein.dev/exclusive: \"true\"", "skein.dev/when-isolated: "+policy).Replace(exclusiveWriter)
}

func TestIsolatedNodeHonorsWhenIsolatedPolicy(t *testing.T) {
	l := startLab(t, 3)
	l.apply(isolation("stop"), "--timeout", "30s")
	l.apply(isolation("keep"), "--timeout", "30s")
	policy := map[string]string{} // by Pod UID
	for _, app := range []string{"stop", "keep"} {
		for _, p := range l.pods("app=" + app) {
			policy[string(p.UID)] = app
		}
	}
	runs := func(node string) map[string]int {
		n := map[string]int{}
		for key := range processes(t, node) {
			uid, _, _ := strings.Cut(key, "/")
			n[policy[uid]]++
		}
		return n
	}
	restarts := l.restarts()
	l.lab("partition", "n1", "n2", "n3") // no side has a quorum, so no Pod is replaced
	cut := time.Now()
	for _, node := range []string{"n1", "n2", "n3"} {
		l.await(30*time.Second, node+" to stop the Pod with policy stop", func() string {
			n := runs(node)
			if n["keep"] != 1 {
				t.Fatalf("%v running on %s %.1f s after the partition, want one Pod with policy keep", n, node, time.Since(cut).Seconds())
			}
			if n["stop"] != 0 {
				return fmt.Sprint(n)
			}
			return ""
		})
	}
	if took := time.Since(cut); took < 8*time.Second || took > 13*time.Second {
		t.Errorf("stopped %v after the partition, want 9 to 11 s", took)
	}
	l.lab("heal")
	l.await(recoveryTimeout, "all Pods to run again", func() string {
		for _, app := range []string{"stop", "keep"} {
			ready := 0
			for _, p := range l.pods("app=" + app) {
				if _, same := policy[string(p.UID)]; same && isReady(&p) {
					ready++
				}
				if term := firstStatus(&p).LastTerminationState.Terminated; app == "stop" && (term == nil || term.Reason != "LeaseLost") {
					return fmt.Sprintf("%s terminated with %+v", p.Name, term)
				}
			}
			if ready != 3 {
				return fmt.Sprintf("%d Pods of %s are ready", ready, app)
			}
		}
		return ""
	})
	for pod, n := range l.restarts() {
		if strings.HasPrefix(pod, "keep") && n != restarts[pod] {
			t.Errorf("%s was restarted", pod)
		}
	}
}
