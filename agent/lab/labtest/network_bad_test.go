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

// The agent is killed at random points while it sets up and tears down Pod networks.
func TestPodNetworkSurvivesAgentCrashes(t *testing.T) {
	l := startLab(t, 2)
	l.apply(shop)
	vip, _ := l.service("shop")
	pid := 0
	killed := 0
	for round := range 12 {
		l.skein("scale", "deploy/shop", "--replicas", fmt.Sprint(2+6*(round%2)), "--no-wait")
		l.await(30*time.Second, "the agent of n2 to start", func() string {
			pid = l.agentPID("n2")
			if pid == 0 || pid == killed || syscall.Kill(pid, 0) != nil {
				return "not running"
			}
			return ""
		})
		time.Sleep(time.Duration(rand.IntN(300)) * time.Millisecond) // kill it at a random point
		if err := syscall.Kill(pid, syscall.SIGKILL); err != nil {
			t.Error(err)
		}
		killed = pid
	}
	l.skein("scale", "deploy/shop", "--replicas", "6", "--timeout", "60s")
	onN2 := func(args ...string) string {
		got := l.do(l.command("skeind", append([]string{"lab", "exec", "--name", name, "n2", "--"}, args...)...))
		if got.code != 0 {
			t.Fatalf("%v: %s", args, got.err)
		}
		return got.out
	}
	l.await(20*time.Second, "the network to be consistent", func() string {
		seen := map[string]string{}
		localPods := 0
		for _, p := range l.pods("app=shop") {
			if p.DeletionTimestamp != nil {
				return p.Name + " still exists"
			}
			if other := seen[p.Status.PodIP]; other != "" {
				t.Fatalf("%s and %s both have %s", other, p.Name, p.Status.PodIP)
			}
			seen[p.Status.PodIP] = p.Name
			if got, err := getPodName(l.onHost("n1"), p.Status.PodIP+":8080"); err != nil || got != p.Name {
				return fmt.Sprintf("request to Pod %s: got name %q, error %v", p.Name, got, err)
			}
			if p.Spec.NodeName == "n2" {
				localPods++
			}
		}
		const probes = 2 // the self-test's namespaces
		links := strings.Count(onN2("ip", "-o", "link"), ": sk-p") - probes
		routes := strings.Count(onN2("ip", "route"), "dev sk-p") - probes
		pinned, err := os.ReadDir(filepath.Join(l.dir, "n2", "data", "run", "ns"))
		if err != nil {
			t.Fatal(err)
		}
		if links != localPods || routes != localPods || len(pinned) != localPods {
			return fmt.Sprintf("n2 has %d Pods, %d links, %d routes, %d pinned namespaces", localPods, links, routes, len(pinned))
		}
		if got := l.try("doctor", "net"); got.code != 0 {
			return got.out
		}
		return ""
	})
	for range 20 {
		if _, err := getPodName(l.onHost("n1"), vip+":80"); err != nil {
			t.Errorf("request to the Service: %v", err)
		}
	}
}

// A link first drops 30% of packets, and then works in only one direction.
func TestServiceSurvivesDegradedLinks(t *testing.T) {
	l := startLab(t, 3)
	l.apply(shop)
	vip, _ := l.service("shop")
	leader, _ := l.leader()
	bad := l.other(leader)
	requestsSucceed := func(times int) func() string {
		return func() string {
			for i := range times {
				if _, err := getPodName(l.onHost(leader), vip+":80"); err != nil {
					return fmt.Sprintf("request %d: %v", i+1, err)
				}
			}
			return ""
		}
	}
	l.lab("slow", bad, "--loss", "30%")
	l.await(30*time.Second, "requests to succeed despite a lossy link", requestsSucceed(10)) // TCP retransmits lost packets
	l.lab("heal")
	healthy := func() string {
		if got := l.try("doctor", "net"); got.code != 0 {
			return got.out
		}
		return requestsSucceed(20)()
	}
	l.await(30*time.Second, "the network to recover", healthy)
	// The node can send, but receives nothing.
	dropInbound := "add table ip deaf; add chain ip deaf in { type filter hook prerouting priority -400; }; add rule ip deaf in iifname eth0 drop"
	l.lab("exec", bad, "--", "nft", dropInbound)
	l.await(30*time.Second, "requests to succeed despite a one-way link", requestsSucceed(20))
	l.lab("exec", bad, "--", "nft", "delete", "table", "ip", "deaf")
	l.await(60*time.Second, "the network to recover", healthy)
}
