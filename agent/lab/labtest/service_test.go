//go:build lab

package labtest

import (
	"context"
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"strings"
	"sync"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/skein-dev/skein/agent/lab/place"
)

const shop = `
apiVersion: apps/v1
kind: Deployment
metadata: {name: shop}
spec:
  replicas: 4
  selector: {matchLabels: {app: shop}}
  template:
    metadata: {labels: {app: shop}}
    spec:
      containers:
      - name: shop
        image: skein/demo:v1
        ports: [{containerPort: 8080, name: http}]
        readinessProbe: {httpGet: {path: /healthz, port: http}, periodSeconds: 1}
---
apiVersion: v1
kind: Service
metadata: {name: shop}
spec: {type: NodePort, selector: {app: shop}, ports: [{name: http, port: 80, targetPort: http}]}
`

func (l *lab) onHost(node string) place.Place { return place.Node(name, node) }

// inPod returns a Pod's network namespace.
func (l *lab) inPod(p *corev1.Pod) place.Place {
	return place.Pod(name, p.Spec.NodeName, string(p.UID))
}

// getPodName requests addr from the namespace p and returns the name of the demo Pod that responds.
func getPodName(p place.Place, addr string) (string, error) {
	res, err := p.Client(false).Get("http://" + addr + "/")
	if err != nil {
		return "", err
	}
	defer res.Body.Close()
	var body struct{ Pod string }
	err = json.NewDecoder(res.Body).Decode(&body)
	return body.Pod, err
}

func (l *lab) service(serviceName string) (vip string, nodePort int32) {
	l.Helper()
	var s corev1.Service
	l.object(&s, "service", serviceName)
	return s.Spec.ClusterIP, s.Spec.Ports[0].NodePort
}

func TestServiceIsReachableFromNodesAndPods(t *testing.T) {
	l := startLab(t, 3)
	l.apply(shop)
	vip, port := l.service("shop")
	pods := l.pods("app=shop")
	from := map[string]place.Place{"n1": l.onHost("n1"), "n3": l.onHost("n3"), "a backend Pod": l.inPod(&pods[0])}
	for where, p := range from {
		for _, target := range []string{vip + ":80", fmt.Sprintf("10.213.0.2:%d", port)} {
			l.await(5*time.Second, target+" from "+where+" to reach all four Pods", func() string {
				seen := map[string]bool{}
				for range 40 {
					got, err := getPodName(p, target)
					if err != nil {
						return err.Error()
					}
					seen[got] = true
				}
				if len(seen) != 4 {
					return fmt.Sprint(seen)
				}
				return ""
			})
		}
	}
	in := l.inPod(&pods[0])
	for _, tt := range []struct{ name, want string }{
		{"shop.default.svc.cluster.local", vip},
		{strings.ReplaceAll(pods[1].Status.PodIP, ".", "-") + ".default.pod.cluster.local", pods[1].Status.PodIP},
	} {
		got, err := in.Resolver().LookupHost(t.Context(), tt.name)
		if err != nil || len(got) != 1 || got[0] != tt.want {
			t.Errorf("LookupHost(%s) = %v, %v; want %s", tt.name, got, err, tt.want)
		}
	}
	if _, srv, err := in.Resolver().LookupSRV(t.Context(), "http", "tcp", "shop.default.svc.cluster.local"); err != nil || len(srv) != 1 || srv[0].Port != 80 {
		t.Errorf("LookupSRV() = %v, %v; want one record with port 80", srv, err)
	}
	for i := range pods { // by Pod IP, across nodes
		if got, err := getPodName(in, pods[i].Status.PodIP+":8080"); err != nil || got != pods[i].Name {
			t.Errorf("request to Pod %s: got name %q, error %v", pods[i].Name, got, err)
		}
	}
}

func TestServiceIsPublishedOnHost(t *testing.T) {
	l := startLab(t, 2)
	l.apply(shop)
	_, nodePort := l.service("shop")
	host := freePort(t)
	l.skein("expose", "deploy/shop", "--name", "front", "--port", "80", "--publish", fmt.Sprint(host))
	hostNS := place.Place{Path: "/proc/self/ns/net"}
	for desc, target := range map[string]int{"the node port": int(nodePort), "the published port": host} {
		l.await(5*time.Second, desc, func() string {
			got, err := getPodName(hostNS, fmt.Sprintf("127.0.0.1:%d", target))
			if err != nil || !strings.HasPrefix(got, "shop-") {
				return fmt.Sprint(got, err)
			}
			return ""
		})
	}
	l.skein("delete", "svc/front")
	l.await(5*time.Second, "the published port to close", func() string {
		if got, err := getPodName(hostNS, fmt.Sprintf("127.0.0.1:%d", host)); err == nil {
			return got
		}
		return ""
	})
}

// traffic sends requests at a fixed rate until it is stopped.
type traffic struct {
	cancel context.CancelFunc
	done   chan struct{}

	mu          sync.Mutex
	ok, failed  int
	lastFailure time.Time // time of the last failure
	failures    map[string]int
}

func load(p place.Place, url string, rate int) *traffic {
	client := p.Client(false)
	return sendAtRate(rate, func() (*http.Response, error) { return client.Get(url) })
}

// sendAtRate calls send rate times a second. Any status other than 200 is a failure.
func sendAtRate(rate int, send func() (*http.Response, error)) *traffic {
	return sendAtRateFor(rate, 2*time.Minute, send)
}

// sendAtRateFor is like sendAtRate, but stops by itself after limit instead of two minutes.
func sendAtRateFor(rate int, limit time.Duration, send func() (*http.Response, error)) *traffic {
	return callAtRateFor(rate, limit, func() error {
		res, err := send()
		if err != nil {
			return err
		}
		defer res.Body.Close()

		if _, err := io.Copy(io.Discard, res.Body); err != nil {
			return err
		}
		if res.StatusCode != http.StatusOK {
			return fmt.Errorf("status %d", res.StatusCode)
		}
		return nil
	})
}

// callAtRateFor is like sendAtRateFor, for a function that checks its own response.
func callAtRateFor(rate int, limit time.Duration, call func() error) *traffic {
	ctx, cancel := context.WithCancel(context.Background())
	tr := &traffic{cancel: cancel, done: make(chan struct{}), failures: map[string]int{}}
	go func() {
		defer close(tr.done)
		var calls sync.WaitGroup
		defer calls.Wait()
		tick := time.NewTicker(time.Second / time.Duration(rate))
		defer tick.Stop()
		for range int(limit.Seconds()) * rate {
			select {
			case <-ctx.Done():
				return
			case <-tick.C:
			}
			calls.Go(func() {
				err := call()
				tr.mu.Lock()
				defer tr.mu.Unlock()
				tr.ok++
				if err != nil {
					tr.ok--
					tr.failed++
					tr.lastFailure = time.Now()
					tr.failures[err.Error()]++
				}
			})
		}
	}()
	return tr
}

func (tr *traffic) stop() {
	tr.cancel()
	<-tr.done
}

func TestNoRequestsFailDuringPodChurn(t *testing.T) {
	l := startLab(t, 3)
	l.apply(shop)
	vip, _ := l.service("shop")
	load := load(l.onHost("n1"), "http://"+vip+"/", 300)
	defer load.stop()
	for range 3 {
		l.skein("delete", "pod/"+l.pods("app=shop")[0].Name)
	}
	l.skein("scale", "deploy/shop", "--replicas", "2")
	l.skein("scale", "deploy/shop", "--replicas", "5")
	l.skein("node", "drain", "n3")
	l.skein("node", "uncordon", "n3")
	l.skein("restart", "deploy/shop")
	load.stop()
	if load.failed > 0 || load.ok < 300 {
		t.Errorf("%d of %d requests failed: %v", load.failed, load.ok+load.failed, load.failures)
	}
}

func TestServiceSurvivesPowerLoss(t *testing.T) {
	l := startLab(t, 3)
	l.apply(shop)
	vip, _ := l.service("shop")
	_, follower := l.leader()
	load := load(l.onHost("n1"), "http://"+vip+"/", 200)
	defer load.stop()
	victim := follower
	if victim == "n1" {
		victim = "n3"
	}
	killed := time.Now()
	l.lab("kill", victim)
	l.await(20*time.Second, "the Pods to run on other nodes", func() string {
		ready := 0
		for _, p := range l.pods("app=shop") {
			if isReady(&p) && p.Spec.NodeName != victim {
				ready++
			}
		}
		if ready < 4 {
			return fmt.Sprint(ready)
		}
		return ""
	})
	load.stop()
	t.Logf("%d requests, %d failed, the last %v after the power was cut: %v", load.ok+load.failed, load.failed, load.lastFailure.Sub(killed), load.failures)
	if load.ok < 100 {
		t.Error("fewer than 100 requests succeeded")
	}
	// A request in flight to the dead node may take its full 5 s timeout.
	if load.failed > 0 && load.lastFailure.Sub(killed) > 7*time.Second {
		t.Errorf("requests failed up to %v after the power was cut, want at most 7s", load.lastFailure.Sub(killed))
	}
}

func TestNetworkDriftIsRepaired(t *testing.T) {
	l := startLab(t, 2)
	l.apply(shop)
	vip, _ := l.service("shop")
	var localPod *corev1.Pod
	for _, p := range l.pods("app=shop") {
		if p.Spec.NodeName == "n2" {
			localPod = &p
		}
	}
	for desc, command := range map[string]string{
		"the Service table":            "nft delete table ip skein",
		"the routes to the other node": "ip route flush proto 74",
		"the resolver's address":       "ip addr del 169.254.53.53/32 dev lo",
	} {
		l.lab("exec", "n2", "--", "sh", "-c", command)
		l.await(5*time.Second, desc+" to be restored", func() string {
			// A connection that starts before the repair can hang, and must not use up the deadline.
			ctx, cancel := context.WithTimeout(t.Context(), time.Second)
			defer cancel()
			conn, err := l.onHost("n2").Dial(ctx, "tcp", vip+":80")
			if err != nil {
				return err.Error()
			}
			conn.Close()

			for range 8 {
				if _, err := getPodName(l.onHost("n2"), vip+":80"); err != nil {
					return err.Error()
				}
			}
			if got, err := l.inPod(localPod).Resolver().LookupHost(t.Context(), "shop.default.svc.cluster.local"); err != nil || got[0] != vip {
				return fmt.Sprint(got, err)
			}
			return ""
		})
	}
}

func TestDoctorFindsDroppedPackets(t *testing.T) {
	l := startLab(t, 3)
	l.apply(shop)
	l.await(10*time.Second, "doctor net to pass", func() string {
		if got := l.try("doctor", "net"); got.code != 0 {
			return got.out
		}
		return ""
	})
	for _, tt := range []struct{ do, undo []string }{
		{[]string{"exec", "n2", "--", "nft", "add", "table", "ip", "other", ";", "add", "chain", "ip", "other", "c", "{ type filter hook forward priority 0; policy drop; }"}, []string{"exec", "n2", "--", "nft", "delete", "table", "ip", "other"}},
	} {
		l.lab(tt.do[0], tt.do[1:]...)
		l.await(10*time.Second, "doctor net to report n2's Pods as unreachable", func() string {
			if got := l.try("doctor", "net"); got.code != 1 || !strings.Contains(got.out, "on n2 (direct): no response") {
				return got.out
			}
			return ""
		})
		l.lab(tt.undo[0], tt.undo[1:]...)
	}
}

const ingressPolicy = `
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata: {name: fence}
spec:
  podSelector: {matchLabels: {app: shop}}
  ingress:
  - from: [{podSelector: {matchLabels: {role: friend}}}]
    ports: [{port: http}]
---
apiVersion: v1
kind: Pod
metadata: {name: friend, labels: {role: friend}}
spec: {containers: [{name: c, image: skein/demo:v1}]}
---
apiVersion: v1
kind: Pod
metadata: {name: stranger}
spec: {containers: [{name: c, image: skein/demo:v1}]}
`

func TestNetworkPolicyIsEnforcedOnEveryNode(t *testing.T) {
	l := startLab(t, 2)
	l.apply(shop)
	l.apply(ingressPolicy)
	vip, _ := l.service("shop")
	friend, stranger := l.inPod(l.pod("friend")), l.inPod(l.pod("stranger"))
	l.await(5*time.Second, "the policy to allow friend and block stranger", func() string {
		for range 8 {
			if _, err := getPodName(friend, vip+":80"); err != nil {
				return "friend: " + err.Error()
			}
		}
		for _, p := range l.pods("app=shop") {
			ctx, cancel := context.WithTimeout(t.Context(), 300*time.Millisecond)
			conn, err := stranger.Dial(ctx, "tcp", p.Status.PodIP+":8080")
			cancel()
			if err == nil {
				_ = conn.Close()
				return "stranger can reach " + p.Name
			}
		}
		return ""
	})
	l.skein("label", "pod/stranger", "role=friend")
	l.await(5*time.Second, "the relabeled Pod to be allowed", func() string {
		if _, err := getPodName(stranger, vip+":80"); err != nil {
			return err.Error()
		}
		return ""
	})
	l.skein("delete", "netpol/fence")
}
