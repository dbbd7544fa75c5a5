//go:build lab

package labtest

import (
	"context"
	"fmt"
	"net"
	"os"
	"os/exec"
	"strings"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/skein-dev/skein/agent/lab/place"
	"github.com/skein-dev/skein/agent/object"
)

// client creates an extra host with the given address on the lab's network.
func (l *lab) client(addr string) place.Place {
	l.Helper()
	ns := l.clientNamespace()
	switchNS := "skein-" + name + "-switch"
	script := `ip -n MIDDLE link add client type veth peer name eth0 netns NS
ip -n MIDDLE link set client master br0 up
ip -n NS link set lo up
ip -n NS addr add ADDR/24 dev eth0
ip -n NS link set eth0 up`
	script = strings.NewReplacer("NS", ns, "MIDDLE", switchNS, "ADDR", addr).Replace(script)
	if out, err := exec.Command("sh", "-ec", script).CombinedOutput(); err != nil {
		l.Fatalf("connect client namespace: %v\n%s", err, out)
	}
	return place.Place{Path: "/run/netns/" + ns}
}

// clientNamespace creates a network namespace for the duration of the test, and returns its name.
// "ip netns add" would mount over the directory, and so race with the labs of other tests.
func (l *lab) clientNamespace() string {
	l.Helper()
	ns := "skein-" + name + "-client"
	l.Cleanup(func() { _ = exec.Command("ip", "netns", "del", ns).Run() }) // also deletes the namespace's link
	if out, err := exec.Command("sh", "-ec", `touch "$0"; unshare --net="$0" true`, "/run/netns/"+ns).CombinedOutput(); err != nil {
		l.Fatalf("create client namespace: %v\n%s", err, out)
	}
	return ns
}

// externalIPs returns the load balancer addresses of a Service.
func (l *lab) externalIPs(service string) []string {
	l.Helper()
	var s corev1.Service
	l.object(&s, "service", service)
	var out []string
	for _, ingress := range s.Status.LoadBalancer.Ingress {
		out = append(out, ingress.IP)
	}
	return out
}

const front = `{apiVersion: v1, kind: Service, metadata: {name: front}, spec: {type: LoadBalancer, selector: {app: shop}, ports: [{port: 80, targetPort: 8080}]}}`

func TestLoadBalancerIsReachableOnEveryNode(t *testing.T) {
	l := startLab(t, 3)
	l.apply(shop)
	l.apply(front)
	out := l.client("10.213.0.240")
	l.await(5*time.Second, "three addresses", func() string {
		if addr := l.externalIPs("front"); len(addr) != 3 {
			return fmt.Sprint(addr)
		}
		return ""
	})
	for _, addr := range l.externalIPs("front") {
		var open []net.Conn
		for range 40 {
			conn, err := out.Dial(t.Context(), "tcp", addr+":80")
			if err != nil {
				t.Fatalf("dial %s: %v", addr, err)
			}
			open = append(open, conn)
		}
		// The connections to the previous address may still be closing.
		l.await(10*time.Second, "the Pods to count the connections to "+addr, func() string {
			seen := l.connectionsByPod("F000D50A")
			sum := 0
			for _, n := range seen {
				sum += n
			}
			if len(seen) != 4 || sum != len(open) {
				return fmt.Sprintf("made %d, but the Pods count these from the client's address: %v", len(open), seen)
			}
			return ""
		})
		for _, conn := range open {
			_ = conn.Close()
		}
	}
	contains(l, "a second Service with the same port", l.try("expose", "deploy/shop", "--name", "other", "--port", "80", "--type", "LoadBalancer").err, "is waiting for an address: service default/front uses port 80/TCP")
	l.expectError(1, "the agent uses it", "expose", "deploy/shop", "--name", "third", "--port", "7373", "--type", "LoadBalancer")
}

const pool = `{apiVersion: skein.dev/v1, kind: AddressPool, metadata: {name: public}, spec: {addresses: [10.213.0.230-231]}}`

// The test measures the time from the power loss of the node that holds the address to the next
// successful connection.
func TestFloatingAddressFailsOver(t *testing.T) {
	l := startLab(t, 3)
	l.apply(shop)
	l.apply(pool)
	l.apply(front)
	out := l.client("10.213.0.240")
	const addr = "10.213.0.230"
	l.await(5*time.Second, "the Service to respond at "+addr, func() string {
		if _, err := getPodName(out, addr); err != nil {
			return err.Error()
		}
		return ""
	})
	for round := range 3 {
		node := l.holder(addr)
		cut := l.predictPowerCut(node)
		gap := make(chan time.Duration)
		go func() { gap <- longestGap(out, addr+":80", 10*time.Second) }()
		time.Sleep(500 * time.Millisecond) // let some connections succeed first
		cut.kill()
		took := <-gap
		t.Logf("round %d: %s lost power, %s took over the address; unavailable for %v", round, node, l.holder(addr), took)
		if took > 5*time.Second {
			t.Errorf("the address was unavailable for %v, want at most 5s", took)
		}
		l.lab("heal")
		l.awaitNode(30*time.Second, node, "True AgentReady")
		if now := l.holder(addr); now == node {
			t.Errorf("the address moved back to %s", node)
		}
	}
	node := l.holder(addr) // stop only its agent; the kernel must expire the address
	l.lab("stop", node)
	l.await(10*time.Second, "another node to take over the address", func() string {
		if l.holder(addr) == node {
			return "still held by " + node
		}
		if _, err := getPodName(out, addr); err != nil {
			return err.Error()
		}
		return ""
	})
	l.await(3*time.Second, "the kernel to remove the address", func() string {
		addrs, err := exec.Command("ip", "-n", "skein-"+name+"-"+node, "-o", "addr").CombinedOutput()
		if err != nil || strings.Contains(string(addrs), addr) {
			return fmt.Sprintf("%v\n%s", err, addrs)
		}
		return ""
	})
	l.lab("start", node)
}

// holder returns the node that an address is assigned to.
func (l *lab) holder(addr string) string {
	l.Helper()
	var p object.AddressPool
	l.object(&p, "addresspool", "public")
	for _, u := range p.Status.Uses {
		if u.Address.String() == addr {
			return u.Node
		}
	}
	return ""
}

// longestGap connects repeatedly for the given duration, and returns the longest time without a
// successful connection.
func longestGap(from place.Place, addr string, duration time.Duration) (longest time.Duration) {
	start := time.Now()
	for last := start; time.Since(start) < duration; {
		conn, err := dialBriefly(from, addr)
		longest = max(longest, time.Since(last))
		if err == nil {
			_ = conn.Close()
			last = time.Now()
			time.Sleep(10 * time.Millisecond)
		}
	}
	return longest
}

// dialBriefly dials with a timeout of 100 ms.
func dialBriefly(from place.Place, addr string) (net.Conn, error) {
	ctx, cancel := context.WithTimeout(context.Background(), 100*time.Millisecond)
	defer cancel()
	return from.Dial(ctx, "tcp", addr)
}

// connectionsByPod counts each Pod's open connections from client. client is an address in the
// format of /proc/net/tcp6.
func (l *lab) connectionsByPod(client string) map[string]int {
	l.Helper()
	out := map[string]int{}
	for _, p := range l.pods("app=shop") {
		err := l.inPod(&p).Do(func() error {
			text, err := os.ReadFile("/proc/thread-self/net/tcp6")
			for line := range strings.Lines(string(text)) {
				// The file also lists connections that are closing. State 01 is ESTABLISHED.
				if f := strings.Fields(line); strings.Contains(f[2], client+":") && f[3] == "01" {
					out[p.Name]++
				}
			}
			return err
		})
		if err != nil {
			l.Fatal(err)
		}
	}
	return out
}
