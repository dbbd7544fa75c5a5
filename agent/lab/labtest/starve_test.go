//go:build lab

package labtest

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
)

// TestRecoveryFromStarvation has nodes that are not voters. The benchmark "overload" measures the
// recovery of larger clusters.
func TestRecoveryFromStarvation(t *testing.T) {
	const size = 8
	l := startLab(t, size)
	l.skein("run", "web", "--image", "skein/demo:v1", "--replicas", fmt.Sprint(size), "--port", "8080")
	containers := func() map[string]string {
		ids := map[string]string{}
		for _, p := range l.pods("app=web") {
			for _, s := range p.Status.ContainerStatuses {
				ids[p.Name] = s.ContainerID
			}
		}
		return ids
	}
	before := containers()

	l.lab("starve")
	l.await(2*time.Minute, "writes to fail", func() string {
		if l.try("label", "node/n1", fmt.Sprint("at=", time.Now().Unix()), "--overwrite").code == 0 {
			return "the cluster still accepts writes"
		}
		return ""
	})
	l.lab("heal")

	l.await(2*time.Minute, "a healthy cluster", func() string {
		if r := l.try("status", "--check"); r.code != 0 {
			return r.out + r.err
		}
		return ""
	})
	l.skein("label", "node/n1", "at=end", "--overwrite")
	if diff := cmp.Diff(before, containers()); diff != "" || len(before) != size {
		t.Errorf("%d containers, with these changes (-before +after):\n%s", len(before), diff)
	}
}

func TestStatusWarnsOfStarvedNode(t *testing.T) {
	const warning = "node n3 is short of CPU"
	l := startLab(t, 3)
	awaitWarning := func(want bool) {
		t.Helper()
		l.await(2*time.Minute, fmt.Sprintf("the presence of %q to be %v", warning, want), func() string {
			if r := l.try("status"); r.code != 0 || strings.Contains(r.out, warning) != want {
				return r.out + r.err
			}
			return ""
		})
	}
	l.lab("starve", "--cpu", "0.6%", "n3") // with much less, the node is lost
	awaitWarning(true)
	l.lab("heal")
	awaitWarning(false)
}
