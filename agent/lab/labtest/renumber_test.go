//go:build lab

package labtest

import (
	"fmt"
	"strings"
	"testing"
	"time"
)

func TestClusterSurvivesRenumbering(t *testing.T) {
	l := startLab(t, 4) // one node is a non-voter
	runWeb(l, "4")
	l.skein("label", "deploy/web", "kept=yes")
	l.lab("renumber")
	start := time.Now()
	for i := range 4 {
		l.awaitNode(60*time.Second, fmt.Sprintf("n%d", i+1), "True AgentReady")
	}
	t.Logf("all nodes were ready %.2f s after their agents responded", time.Since(start).Seconds())
	l.skein("label", "deploy/web", "seen=after")
	contains(l, "the Deployment", l.skein("get", "deploy", "web", "-o", "yaml"), "kept: \"yes\"", "seen: after")
	l.await(20*time.Second, "every Node to report its new address", func() string {
		text := l.skein("get", "nodes", "-o", "yaml")
		for i := range 4 {
			if !strings.Contains(text, fmt.Sprintf("10.213.0.%d:7373", 101+i)) {
				return text
			}
		}
		return ""
	})
	l.await(30*time.Second, "four ready Pods", func() string {
		total := 0
		for _, n := range spread(l.pods("app=web")) {
			total += n
		}
		if total != 4 {
			return fmt.Sprintf("%d are ready", total)
		}
		return ""
	})
}
