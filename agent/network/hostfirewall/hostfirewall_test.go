//go:build kernel

package hostfirewall

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"net/netip"
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"strings"
	"testing"
	"time"

	"golang.org/x/sys/unix"
	corev1 "k8s.io/api/core/v1"

	"github.com/skein-dev/skein/agent/object/core"
	"github.com/skein-dev/skein/consensus/state"
	"github.com/skein-dev/skein/internal/network/packetfilter"
	"github.com/skein-dev/skein/internal/project/composenet"
	"github.com/skein-dev/skein/runtime/firewall"
)

// TestMain runs the tests in a network namespace of their own, because a Keeper uses several threads.
func TestMain(m *testing.M) {
	const marker = "SKEIN_TEST_ISOLATED"
	if os.Getenv(marker) == fmt.Sprint(os.Getppid()) {
		os.Exit(m.Run())
	}

	cmd := exec.Command(os.Args[0], os.Args[1:]...)
	cmd.Env = append(os.Environ(), fmt.Sprint(marker, "=", os.Getpid()))
	cmd.Stdout = os.Stdout
	cmd.Stderr = os.Stderr
	cmd.SysProcAttr = &unix.SysProcAttr{Cloneflags: unix.CLONE_NEWNET}
	if err := cmd.Run(); err != nil {
		fmt.Println(err)
		os.Exit(1)
	}
}

// A machine is a network namespace that is connected to the tests' own, which is the node.
type machine struct{ tasks chan func() }

// connect creates a machine behind a link of the node. It has address 2 of a /24, and the node has address 1.
func connect(t *testing.T, link, network string) *machine {
	m := &machine{tasks: make(chan func())}
	go func() {
		runtime.LockOSThread() // never unlocked: the thread exits with the test
		for task := range m.tasks {
			task()
		}
	}()
	t.Cleanup(func() { close(m.tasks) })

	var thread int
	var err error
	m.do(func() {
		thread = unix.Gettid()
		err = unix.Unshare(unix.CLONE_NEWNET)
	})
	if err != nil {
		t.Fatal(err)
	}
	sh(t, fmt.Sprintf("ip link add %s up type veth peer eth0 netns %d; ip address add %s.1/24 dev %[1]s", link, thread, network))
	t.Cleanup(func() { sh(t, "ip link delete "+link) })

	var listener net.Listener
	m.do(func() {
		script := fmt.Sprintf("ip link set eth0 up; ip address add %s.2/24 dev eth0; ip route add default via %[1]s.1", network)
		err = exec.Command("sh", "-ec", script).Run()
		if err == nil {
			listener, err = net.Listen("tcp4", ":8080")
		}
	})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { listener.Close() })
	return m
}

func (m *machine) do(task func()) {
	done := make(chan struct{})
	m.tasks <- func() {
		defer close(done)
		task()
	}
	<-done
}

func (m *machine) reaches(address string) bool {
	var err error
	m.do(func() {
		var conn net.Conn
		if conn, err = net.DialTimeout("tcp", address, 400*time.Millisecond); err == nil {
			conn.Close()
		}
	})
	return err == nil
}

func sh(t *testing.T, script string) string {
	t.Helper()
	out, err := exec.Command("sh", "-ec", script).CombinedOutput()
	if err != nil {
		t.Fatalf("%s: %v\n%s", script, err, out)
	}
	return string(out)
}

// The node translates its port 8081 to the Pod, and 8082 to the container.
const (
	podPort       = "203.0.113.1:8081"
	containerPort = "203.0.113.1:8082"
)

type testNode struct {
	*testing.T
	visitor, neighbor, pod, container *machine
	cfg                               Config
}

func newNode(t *testing.T) *testNode {
	t.Setenv("XTABLES_LOCKFILE", t.TempDir()+"/lock")
	t.Cleanup(func() {
		sh(t, "nft flush ruleset; iptables-legacy -P FORWARD ACCEPT; iptables-legacy -F; iptables-legacy -X")
	})
	n := &testNode{
		T: t, visitor: connect(t, "public", "203.0.113"), neighbor: connect(t, "lan", "192.168.1"),
		pod: connect(t, "sk-p1", "10.64.0"), container: connect(t, "docker0", "172.17.0"),
		cfg: Config{
			Node: "n1", Pods: netip.MustParsePrefix("10.64.0.0/12"), Manage: true, Store: state.New(),
			File: filepath.Join(t.TempDir(), "ports"), Now: time.Now, Logger: slog.New(slog.DiscardHandler),
		},
	}
	sh(t, `ip link set lo up; echo 1 >/proc/sys/net/ipv4/ip_forward; nft 'table ip skein { chain c {
		type nat hook prerouting priority dstnat; tcp dport 8081 dnat to 10.64.0.2:8080; tcp dport 8082 dnat to 172.17.0.2:8080; }; }'`)
	return n
}

func (n *testNode) start() *Keeper {
	ctx, cancel := context.WithCancel(n.Context())
	k := New(ctx, n.cfg)
	done := make(chan error)
	go func() { done <- k.Run(ctx) }()
	n.Cleanup(func() {
		cancel()
		if err := <-done; err != nil {
			n.Error(err)
		}
	})
	return k
}

func (n *testNode) expect(name string, from *machine, address string, want bool) {
	n.Helper()
	if got := from.reaches(address); got != want {
		n.Errorf("%s reaches %s: %t, want %t\n%s", name, address, got, want, sh(n.T, "iptables-save; iptables-legacy-save"))
	}
}

func (n *testNode) await(what string, done func() bool) {
	n.Helper()
	for deadline := time.Now().Add(20 * time.Second); !done(); time.Sleep(20 * time.Millisecond) {
		if time.Now().After(deadline) {
			n.Fatalf("timed out waiting for %s\n%s", what, sh(n.T, "iptables-save; iptables-legacy-save"))
		}
	}
}

func conditionOf(k *Keeper) corev1.NodeCondition {
	var node corev1.Node
	k.AddTo(&node.Status)
	return core.NodeCondition(&node, core.NodeFirewallApplies)
}

const (
	startDocker = `iptables -N DOCKER; iptables -N DOCKER-USER || true; iptables -P FORWARD DROP
		iptables -I FORWARD -i docker0 -j ACCEPT; iptables -I FORWARD -o docker0 -j DOCKER; iptables -I FORWARD -j DOCKER-USER
		iptables -A DOCKER -d 172.17.0.2 -p tcp --dport 8080 -j ACCEPT
		`
	onlyLAN = "iptables -I DOCKER-USER ! -s 192.168.1.0/24 -p tcp -m conntrack --ctorigdstport 8081 --ctdir ORIGINAL -j DROP\n"
)

func TestVisitorsPassTheOwnersRules(t *testing.T) {
	for _, program := range []string{"iptables", "iptables-legacy"} {
		t.Run(program, func(t *testing.T) {
			n := newNode(t)
			run := func(script string) string { return sh(t, strings.ReplaceAll(script, "iptables", program)) }
			isFirst := func() bool { return strings.Contains(run("iptables -S FORWARD 1"), packetfilter.SkeinForward) }
			n.start()
			if rules := sh(t, "iptables-save; iptables-legacy-save"); strings.Contains(rules, "SKEIN") {
				t.Errorf("a host without rules has got:\n%s", rules)
			}

			run(startDocker + onlyLAN + "iptables -A DOCKER-USER -s 10.0.0.0/8 -j DROP")
			n.await("skein's chain to cover Docker's bridge", func() bool { // a sync may have seen only some of the rules
				return isFirst() && strings.Contains(run("iptables -S "+packetfilter.SkeinForward), "docker0")
			})
			n.expect("the visitor", n.visitor, podPort, false)
			n.expect("the neighbor", n.neighbor, podPort, true)
			n.expect("the Pod", n.pod, "203.0.113.2:8080", true)
			n.expect("the Pod", n.pod, containerPort, true)
			n.expect("the Pod", n.pod, "172.17.0.2:8080", false)

			// A reload without Docker leaves the owner's chain unattached, and ends with a catch-all.
			run("iptables -F FORWARD; iptables -A FORWARD -j REJECT")
			n.await("the repair", isFirst)
			n.expect("the visitor", n.visitor, podPort, false)
			n.expect("the neighbor", n.neighbor, podPort, true)

			run("iptables -F DOCKER-USER")
			n.expect("the visitor", n.visitor, podPort, true)
		})
	}
}

func TestRulesAreStableAndRemovable(t *testing.T) {
	for _, program := range []string{"iptables", "iptables-legacy"} {
		t.Run(program, func(t *testing.T) {
			n := newNode(t)
			sh(t, strings.ReplaceAll(startDocker, "iptables", program))
			before := sh(t, program+" -S")

			n.restrict()
			if k := New(t.Context(), n.cfg); k.sync(t.Context()) || k.failures > 0 {
				t.Errorf("a second sync has changed the rules, or has failed:\n%s", sh(t, program+" -S"))
			}
			if sh(t, program+" -S") == before {
				t.Error("New has added no rules")
			}

			if err := firewall.Remove(t.Context()); err != nil {
				t.Fatal(err)
			}
			if after := sh(t, program+" -S"); after != before {
				t.Errorf("the rules are\n%swant\n%s", after, before)
			}
		})
	}
}

// restrict records, as an earlier agent would have, that the firewall restricted the Pod's port.
func (n *testNode) restrict() {
	if err := os.WriteFile(n.cfg.File, []byte(`[{"protocol": "tcp", "port": 8081, "namespace": "blog", "target": 8080}]`), 0o600); err != nil {
		n.Fatal(err)
	}
}

func TestRestrictedPortIsClosedUntilItsRulesAreLoaded(t *testing.T) {
	n := newNode(t)
	n.restrict()
	k := n.start()
	n.expect("the visitor", n.visitor, podPort, false)
	if got := conditionOf(k).Message; !strings.Contains(got, "skein keeps them closed: 8081/tcp (blog)") {
		t.Errorf("the condition's message is %q", got)
	}

	sh(t, startDocker)
	n.expect("the visitor", n.visitor, podPort, false)

	port := composenet.Port{Number: 8081, Protocol: "TCP"}
	if k.Protects(port) {
		t.Error("the port counts as protected without its rules")
	}

	sh(t, onlyLAN)
	n.await("the problem to end", func() bool { return conditionOf(k).Reason == "" })
	if !k.Protects(port) {
		t.Error("the port does not count as protected")
	}
	n.expect("the visitor", n.visitor, podPort, false)
	n.expect("the neighbor", n.neighbor, podPort, true)

	sh(t, "iptables -F DOCKER-USER")
	n.await("the problem to return", func() bool { return conditionOf(k).Reason == core.ReasonRestrictionMissing })
	sh(t, "iptables -A DOCKER-USER -p tcp --dport 8080 -j ACCEPT")
	n.await("the owner's rule to open the port", func() bool { return conditionOf(k).Reason == "" })
	n.expect("the visitor", n.visitor, podPort, true)
}

func TestPortOnTheHostNetworkIsClosedUntilItsRulesAreLoaded(t *testing.T) {
	const address = "203.0.113.1:8123"
	n := newNode(t)
	listener, err := net.Listen("tcp", ":8123")
	if err != nil {
		t.Fatal(err)
	}
	defer listener.Close()

	n.cfg.Manage = false
	if err := os.WriteFile(n.cfg.File, []byte(`[{"protocol": "tcp", "port": 8123, "namespace": "home", "direct": true}]`), 0o600); err != nil {
		t.Fatal(err)
	}
	k := n.start()
	n.expect("the visitor", n.visitor, address, false)
	n.expect("the Pod", n.pod, address, true)
	if got := conditionOf(k).Message; !strings.Contains(got, "skein keeps them closed: 8123/tcp (home)") {
		t.Errorf("the condition's message is %q", got)
	}

	sh(t, "iptables -A INPUT -s 192.168.1.0/24 -j ACCEPT; iptables -P INPUT DROP")
	n.await("the problem to end", func() bool { return conditionOf(k).Reason == "" })
	n.expect("the visitor", n.visitor, address, false)
	n.expect("the neighbor", n.neighbor, address, true)

	sh(t, "nft flush ruleset")
	n.await("the problem to return", func() bool { return conditionOf(k).Reason == core.ReasonRestrictionMissing })
	n.expect("the visitor", n.visitor, address, false)

	sh(t, "iptables -A INPUT -p tcp --dport 8123 -j ACCEPT")
	n.await("the owner's rule to open the port", func() bool { return conditionOf(k).Reason == "" })
	n.expect("the visitor", n.visitor, address, true)
}

func TestOldRulesAreKeptAndReported(t *testing.T) {
	n := newNode(t)
	sh(t, startDocker+onlyLAN+"iptables -I DOCKER-USER -s 10.64.0.0/12 -j ACCEPT; iptables -I DOCKER-USER -d 10.64.0.0/12 -j ACCEPT")
	before := sh(t, "iptables -S")
	n.cfg.Manage = false

	k := New(t.Context(), n.cfg)
	k.published = []publishedPort{
		{Port: firewall.Port{Protocol: "tcp", Number: 80}, Namespace: "proxy", Target: 80},
		{Port: firewall.Port{Protocol: "tcp", Number: 8081}, Namespace: "blog", Target: 8080},
	}
	k.sync(t.Context())

	if got := conditionOf(k).Message; !strings.Contains(got, "clients: 8081/tcp (blog);") || !strings.Contains(got, "--apply-firewall") {
		t.Errorf("the condition's message is %q", got)
	}
	if after := sh(t, "iptables -S"); after != before {
		t.Errorf("the rules have changed to:\n%s", after)
	}
}

func TestLocalAPIAnswersOnlyTheHostAndItsPods(t *testing.T) {
	n := newNode(t)
	for _, network := range []string{"tcp4", "tcp6"} {
		listener, err := net.Listen(network, ":7373")
		if err != nil {
			t.Fatal(err)
		}
		defer listener.Close()
	}

	var err error
	sh(t, "ip address add fd00::1/64 dev public nodad")
	n.visitor.do(func() { err = exec.Command("ip", "address", "add", "fd00::2/64", "dev", "eth0", "nodad").Run() })
	if err != nil {
		t.Fatal(err)
	}
	n.await("the open API to answer over IPv6", func() bool { return n.visitor.reaches("[fd00::1]:7373") })

	const api = "203.0.113.1:7373"
	n.cfg.LocalAPI = 7373
	n.start()
	n.expect("the visitor", n.visitor, api, false)
	n.expect("the visitor", n.visitor, "[fd00::1]:7373", false)
	n.expect("the Pod", n.pod, api, true)
	conn, err := net.DialTimeout("tcp", api, time.Second)
	if err != nil {
		t.Fatalf("the host does not reach its API: %v", err)
	}
	conn.Close()

	// The kernel would answer a datagram that passes with an ICMP error.
	n.visitor.do(func() { conn, err = net.Dial("udp", api) })
	if err != nil {
		t.Fatal(err)
	}
	defer conn.Close()
	conn.Write([]byte("x"))
	conn.SetReadDeadline(time.Now().Add(300 * time.Millisecond))
	if _, err := conn.Read(make([]byte, 1)); !errors.Is(err, os.ErrDeadlineExceeded) {
		t.Errorf("a datagram was not dropped: %v", err)
	}

	sh(t, "nft flush ruleset")
	n.await("the repair", func() bool { return strings.Contains(sh(t, "nft list tables"), "skein-api") })
	n.expect("the visitor", n.visitor, api, false)
}

func TestNFTablesAdviceKeepsTheOwnersRules(t *testing.T) {
	n := newNode(t)
	sh(t, `nft 'table inet filter { chain forward { type filter hook forward priority 0; policy drop; iifname public meta l4proto tcp ct status dnat ct original proto-dst 8081 drop; }; }'`)
	host, err := firewall.Detect("skein")
	if err != nil {
		t.Fatal(err)
	}
	sh(t, strings.Join(host.AllowForwarding(n.cfg.Pods).Commands, " && "))
	n.expect("the visitor", n.visitor, podPort, false)
	n.expect("the neighbor", n.neighbor, podPort, true)
	n.expect("the Pod", n.pod, "203.0.113.2:8080", true)

	// The trace agrees with the kernel.
	filters, err := packetfilter.ReadNFTables(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	for link, want := range map[string]bool{"public": false, "lan": true} {
		packet := packetfilter.Entrance{Link: link}.Visit(packetfilter.Anywhere, "tcp", 8081, "sk-p1", n.cfg.Pods, 8080)
		if got := filters[0].Trace(packet); got != map[bool]packetfilter.Verdict{true: packetfilter.Passes, false: packetfilter.Blocked}[want] {
			t.Errorf("the verdict at %s is %d", link, got)
		}
	}
}
