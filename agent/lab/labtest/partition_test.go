//go:build lab

package labtest

import (
	"fmt"
	"testing"
	"time"
)

func TestPartitionedNodePodsAreReplaced(t *testing.T) {
	for name, pick := range map[string]func(leader, follower string) string{
		"a follower": func(_, follower string) string { return follower },
		"the leader": func(leader, _ string) string { return leader },
	} {
		t.Run(name, func(t *testing.T) {
			l := startLab(t, 3)
			runWeb(l, "6")
			isolated := pick(l.leader())
			majority := ""
			want := map[string]int{}
			for _, n := range []string{"n1", "n2", "n3"} {
				if n != isolated {
					majority += "," + n
					want[n] = 3
				}
			}
			start := time.Now()
			l.lab("partition", majority[1:], isolated)
			l.await(recoveryTimeout, "a write to succeed", func() string {
				if got := l.try("label", "--overwrite", "deploy/web", "cut="+isolated); got.code != 0 {
					return got.err + "."
				}
				return ""
			})
			wrote := time.Since(start)
			l.awaitSpread(recoveryTimeout, "app=web", want)
			t.Logf("%s was partitioned: a write succeeded after %.2f s, all Pods were ready on other nodes after %.2f s",
				name, wrote.Seconds(), time.Since(start).Seconds())
			if got := processes(t, isolated); len(got) != 2 {
				t.Errorf("the isolated node runs %v, want its two containers", got)
			}
			if leader, _ := l.leader(); leader == isolated {
				t.Errorf("%s is still the leader", isolated)
			}
			l.lab("heal")
			l.awaitNode(recoveryTimeout, isolated, "True AgentReady")
			l.await(recoveryTimeout, "the replaced containers to stop", func() string {
				if got := processes(t, isolated); len(got) > 0 {
					return fmt.Sprint(got)
				}
				return ""
			})
			l.awaitSpread(time.Second, "app=web", want)
			contains(l, "status", l.skein("status"), "6 of 6")
		})
	}
}
