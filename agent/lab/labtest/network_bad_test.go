//go:build lab

package labtest

import (
	"fmt"
	"math/rand/v2"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"time"
)

// An agent is killed at any point of what it does to wire Pods and to take them off the
// network.
func TestAnAgentKilledWhileItWiresPodsLeavesTheNetworkWhole(t *testing.T) {
	l := raise(t, 2)
	l.apply(shop)
	vip, _ := l.service("shop")
	pid, killed := 0, 0
	for round := range 12 {
		l.skein("scale", "deploy/shop", "--replicas", fmt.Sprint(2+6*(round%2)), "--no-wait")
		l.await(30*time.Second, "n2 has an agent", func() string {
			if pid = l.agentPID("n2"); pid == 0 || pid == killed || syscall.Kill(pid, 0) != nil {
				return "it has none"
			}
			return ""
		})
		time.Sleep(time.Duration(rand.IntN(300)) * time.Millisecond) // when it dies is chance
		if err := syscall.Kill(pid, syscall.SIGKILL); err != nil {
			t.Error(err)
		}
		killed = pid
	}
	l.skein("scale", "deploy/shop", "--replicas", "6", "--timeout", "60s")
	inside := func(args ...string) string {
		got := l.do(l.command("skeind", append([]string{"lab", "exec", "--name", name, "n2", "--"}, args...)...))
		if got.code != 0 {
			t.Fatalf("%v: %s", args, got.err)
		}
		return got.out
	}
	l.await(20*time.Second, "the network is whole", func() string {
		seen := map[string]string{}
		here := 0
		for _, p := range l.pods("app=shop") {
			if p.DeletionTimestamp != nil {
				return p.Name + " is still there"
			}
			if other := seen[p.Status.PodIP]; other != "" {
				t.Fatalf("%s and %s both have %s", other, p.Name, p.Status.PodIP)
			}
			seen[p.Status.PodIP] = p.Name
			if got, err := who(l.machine("n1"), p.Status.PodIP+":8080"); err != nil || got != p.Name {
				return fmt.Sprintf("%s answers as %q, %v", p.Name, got, err)
			}
			if p.Spec.NodeName == "n2" {
				here++
			}
		}
		const probes = 2 // namespaces of the self-test
		links := strings.Count(inside("ip", "-o", "link"), ": sk-p") - probes
		routes := strings.Count(inside("ip", "route"), "dev sk-p") - probes
		pinned, err := os.ReadDir(filepath.Join(l.dir, "n2", "data", "run", "ns"))
		if err != nil {
			t.Fatal(err)
		}
		if links != here || routes != here || len(pinned) != here {
			return fmt.Sprintf("n2 has %d Pods, %d links, %d routes, %d pinned namespaces", here, links, routes, len(pinned))
		}
		if got := l.try("doctor", "net"); got.code != 0 {
			return got.out
		}
		return ""
	})
	for range 20 {
		if _, err := who(l.machine("n1"), vip+":80"); err != nil {
			t.Errorf("its Service does not answer: %v", err)
		}
	}
}

// A link loses a third of all packets, and then carries them one way alone.
func TestHalfDeadLinksStopNobodyForLong(t *testing.T) {
	l := raise(t, 3)
	l.apply(shop)
	vip, _ := l.service("shop")
	leader, _ := l.leader()
	bad := l.other(leader)
	answered := func(times int) func() string {
		return func() string {
			for i := range times {
				if _, err := who(l.machine(leader), vip+":80"); err != nil {
					return fmt.Sprintf("request %d: %v", i+1, err)
				}
			}
			return ""
		}
	}
	l.lab("slow", bad, "--loss", "30%")
	l.await(30*time.Second, "requests are answered beside a bad link", answered(10)) // TCP mends what is lost
	l.lab("heal")
	whole := func() string {
		if got := l.try("doctor", "net"); got.code != 0 {
			return got.out
		}
		return answered(20)()
	}
	l.await(30*time.Second, "all is well again", whole)
	// What it says is heard, and it hears nothing.
	deaf := "add table ip deaf; add chain ip deaf in { type filter hook prerouting priority -400; }; add rule ip deaf in iifname eth0 drop"
	l.lab("exec", bad, "--", "nft", deaf)
	l.await(30*time.Second, "requests are answered beside a machine that hears nothing", answered(20))
	l.lab("exec", bad, "--", "nft", "delete", "table", "ip", "deaf")
	l.await(60*time.Second, "all is well again", whole)
}
