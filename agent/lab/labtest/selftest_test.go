//go:build lab

package labtest

import (
	"encoding/json"
	"fmt"
	"net"
	"strings"
	"syscall"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/skein-dev/skein/agent/object/core"
)

// selfTestDeadline is how soon status must reflect a network fault or its repair.
const selfTestDeadline = 30 * time.Second

// networkProblems returns the problems in "skein status" that come from the network self-test.
func (l *lab) networkProblems() []string {
	l.Helper()
	var status struct{ Troubles []string }
	if err := json.Unmarshal([]byte(l.skein("status", "-o", "json")), &status); err != nil {
		l.Fatal(err)
	}
	var out []string
	for _, line := range status.Troubles {
		if strings.Contains(line, "network self-test") {
			out = append(out, line)
		}
	}
	return out
}

// awaitAdvice waits until status reports a problem on node that contains want, and returns the
// suggested command.
func (l *lab) awaitAdvice(node, want string) (command string) {
	l.Helper()
	took := l.await(selfTestDeadline, "status to report "+want, func() string {
		problems := l.networkProblems()
		for _, line := range problems {
			if strings.HasPrefix(line, "node "+node+" ") && strings.Contains(line, want) {
				_, command, _ = strings.Cut(line, "Run as root on "+node+": ")
				return ""
			}
		}
		return fmt.Sprint(problems)
	})
	l.Logf("%q was in status after %v", want, took)
	if got := l.try("doctor", "net"); got.code != 1 || !strings.Contains(got.out, want) {
		l.Errorf("doctor net exited with %d, want 1 and %q in:\n%s", got.code, want, got.out)
	}
	return command
}

// awaitSelfTest waits until every node has passed the self-test, and doctor net agrees.
func (l *lab) awaitSelfTest() {
	l.Helper()
	l.await(selfTestDeadline, "the self-test to pass", func() string {
		for _, n := range l.nodes() {
			if c := core.NodeCondition(&n, corev1.NodeNetworkUnavailable); c.Status != corev1.ConditionFalse {
				return fmt.Sprintf("%s: %+v", n.Name, c)
			}
		}
		if got := l.try("doctor", "net"); got.code != 0 {
			return got.out
		}
		return ""
	})
}

// checkConnectivity connects from Pods and nodes to the Pods, the Service and the nodes.
func (l *lab) checkConnectivity(podMTU int) {
	l.Helper()
	vip, nodePort := l.service("shop")
	from, to := podsOnDifferentNodes(l.T, l.pods("app=shop"))
	targets := []string{to.Status.PodIP + ":8080"}
	for range 8 { // so that some connections get an endpoint on another node
		targets = append(targets, vip+":80", fmt.Sprintf("%s:%d", to.Status.HostIP, nodePort), fmt.Sprintf("%s:%d", from.Status.HostIP, nodePort))
	}
	for _, target := range targets {
		if _, err := getPodName(l.inPod(from), target); err != nil {
			l.Fatalf("Pod to %s: %v", target, err)
		}
		if _, err := getPodName(l.onHost(from.Spec.NodeName), target); err != nil {
			l.Fatalf("node to %s: %v", target, err)
		}
	}
	err := l.inPod(from).Do(func() error {
		link, err := net.InterfaceByName("eth0")
		if err == nil && link.MTU != podMTU {
			err = fmt.Errorf("the Pod's MTU is %d, want %d", link.MTU, podMTU)
		}
		return err
	})
	if err != nil {
		l.Error(err)
	}
}

func TestFilteringSwitchCausesFallbackToVXLAN(t *testing.T) {
	l := startLab(t, 3)
	l.apply(shop)
	l.awaitSelfTest()
	l.lab("filter", "on")
	l.awaitSelfTest()
	l.checkConnectivity(1450)
	l.awaitEvents("FellBackToVXLAN")

	// Once direct routing works again, only the stored decision can make a node keep using the
	// tunnel.
	l.lab("filter", "off")
	node, _, _ := strings.Cut(strings.TrimPrefix(l.skein("doctor", "net"), "note: "), " has fallen back")
	pid := l.agentPID(node)
	if pid == 0 {
		t.Fatalf("doctor net names no node that has fallen back: %s", node)
	}
	if err := syscall.Kill(pid, syscall.SIGKILL); err != nil {
		t.Fatal(err)
	}
	l.await(recoveryTimeout, "the agent to restart", func() string {
		if now := l.agentPID(node); now == 0 || now == pid || l.try("doctor", "net").code != 0 {
			return "not yet"
		}
		return ""
	})
	contains(l, "doctor net", l.skein("doctor", "net"), node+" has fallen back")
}

func TestExplicitDirectModeIsReportedAndKept(t *testing.T) {
	l := startLab(t, 2, "--pod-network", "direct", "--filter")
	l.awaitAdvice("n1", "--pod-network direct")
	l.lab("filter", "off")
	l.awaitSelfTest()
}

func TestHostFirewallsAreReportedWithTheirCommands(t *testing.T) {
	l := startLab(t, 3)
	l.apply(shop)
	l.awaitSelfTest()
	l.lab("firewall", "n1", "ufw,docker")
	l.lab("firewall", "n2", "firewalld")
	l.lab("firewall", "n3", "docker")
	contains(l, "advice", l.awaitAdvice("n1", "(ufw) blocks their DNS queries"), "SKEIN_MANAGE_FIREWALL=true", "port 53")
	contains(l, "advice", l.awaitAdvice("n2", "(firewalld) blocks forwarded packets"), "--zone=trusted")
	contains(l, "advice", l.awaitAdvice("n3", "(Docker) blocks forwarded packets"), "SKEIN_MANAGE_FIREWALL=true") // it needs systemd
	l.lab("firewall", "n3", "none")
	l.lab("exec", "n2", "--", "nft", "insert rule inet firewalld filter_INPUT_ZONES ip saddr 10.64.0.0/12 goto filter_IN_trusted; "+
		"insert rule inet firewalld filter_FORWARD_ZONES ip saddr 10.64.0.0/12 goto filter_FWD_trusted")
	contains(l, "advice", l.awaitAdvice("n2", "(firewalld) blocks clients"), "--add-egress-zone=trusted")
	l.lab("exec", "n2", "--", "nft", "insert rule inet firewalld filter_FWD_public ip daddr 10.64.0.0/12 accept")
	l.lab("firewall", "n1", "none")
	l.awaitSelfTest()
	l.checkConnectivity(1500)
}

func TestNodesBehindNAT(t *testing.T) {
	l := startLab(t, 3, "--nat", "--filter")
	l.apply(shop)
	l.awaitSelfTest()
	l.checkConnectivity(1450)

	l.lab("exec", "n2", "--", "iptables", "-A", "INPUT", "-p", "udp", "--dport", "4789", "-j", "DROP")
	l.lab("exec", "n2", "--", "sh", "-c", l.awaitAdvice("n2", "Open UDP port 4789"))
	l.awaitSelfTest()

	l.lab("blackhole", "all", "1400")
	command := l.awaitAdvice("n1", "the path MTU is 1400")
	for node := range l.nodes() {
		l.lab("exec", node, "--", "sh", "-c", command)
	}
	l.awaitSelfTest()
	l.checkConnectivity(1350)
}

func TestSelfTestIgnoresPoliciesAndLostNodes(t *testing.T) {
	l := startLab(t, 3)
	l.apply(`{apiVersion: networking.k8s.io/v1, kind: NetworkPolicy, metadata: {name: deny}, spec: {podSelector: {}, policyTypes: [Ingress, Egress]}}`)
	l.awaitSelfTest()
	_, follower := l.leader()
	l.lab("kill", follower)
	l.awaitNode(recoveryTimeout, follower, "Unknown NodeLost")
	l.lab("heal")
	l.awaitSelfTest()
	for _, reason := range []string{"FellBackToVXLAN", core.ReasonPeerUnreachable, core.ReasonDNSBlocked, core.ReasonForwardingBlocked} {
		if events := l.skein("events"); strings.Contains(events, reason) {
			t.Errorf("false alarm %s:\n%s", reason, events)
		}
	}
}
