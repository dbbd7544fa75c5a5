//go:build lab

package labtest

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"flag"
	"fmt"
	"io"
	"net"
	"net/http"
	"slices"
	"strings"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/skein-dev/skein/agent/lab/place"
	"github.com/skein-dev/skein/agent/object/core"
	"github.com/skein-dev/skein/agent/object/ingress"
)

var ingressRounds = flag.Int("ingress-rounds", 3, "rollouts and drains in TestNoIngressRequestsFailDuringRollouts")

const siteIngress = `
apiVersion: networking.k8s.io/v1
kind: Ingress
metadata:
  name: shop
  annotations: {skein.dev/tls: local, nginx.ingress.kubernetes.io/ssl-redirect: "false"}
spec:
  rules:
  - host: shop.test
    http:
      paths:
      - {path: /, pathType: Prefix, backend: {service: {name: shop, port: {name: http}}}}
      - {path: /client, pathType: Prefix, backend: {service: {name: client, port: {number: 80}}}}
---
{apiVersion: v1, kind: Service, metadata: {name: client}, spec: {selector: {app: shop}, ports: [{port: 80, targetPort: 9000}]}}
`

// A testSite is https://shop.test, with a certificate from the cluster's own CA.
type testSite struct {
	*lab
	addrs map[string]string // by node
	roots *x509.CertPool
}

// startSite deploys shop behind an Ingress, and waits until the site responds on every node.
func (l *lab) startSite() *testSite {
	l.Helper()
	l.apply(shop)
	l.apply(siteIngress)
	s := &testSite{lab: l, addrs: map[string]string{}, roots: x509.NewCertPool()}
	l.await(30*time.Second, "the certificate", func() string {
		var list struct{ Items []ingress.TLSCertificate }
		l.object(&list, "tlscertificates")
		if !slices.ContainsFunc(list.Items, func(c ingress.TLSCertificate) bool { return s.roots.AppendCertsFromPEM([]byte(c.Status.CA)) }) {
			return "no certificate has a CA"
		}
		return ""
	})
	for name, n := range l.nodes() {
		s.addrs[name] = n.Status.Addresses[0].Address
		s.awaitAnswer(name)
	}
	return s
}

// client returns a client on the node from that sends every request to the router on the node to.
func (s *testSite) client(from, to string) *http.Client {
	return s.clientAt(s.onHost(from), s.addrs[to])
}

func (s *testSite) clientAt(from place.Place, addr string) *http.Client {
	transport := &http.Transport{
		TLSClientConfig: &tls.Config{RootCAs: s.roots}, ForceAttemptHTTP2: true, MaxIdleConnsPerHost: 64,
		DialContext: func(ctx context.Context, network, target string) (net.Conn, error) {
			_, port, _ := net.SplitHostPort(target)
			return from.Dial(ctx, network, net.JoinHostPort(addr, port))
		},
	}
	s.Cleanup(transport.CloseIdleConnections)
	return &http.Client{Transport: transport, Timeout: 20 * time.Second}
}

// getBody returns the body of a response with status 200.
func getBody(client *http.Client, url string) (string, error) {
	res, err := client.Get(url)
	if err != nil {
		return "", err
	}
	defer res.Body.Close()
	body, err := io.ReadAll(res.Body)
	if err == nil && res.StatusCode != http.StatusOK {
		err = fmt.Errorf("status %d", res.StatusCode)
	}
	return string(body), err
}

func (s *testSite) awaitAnswer(node string) {
	s.Helper()
	client := s.client(node, node)
	s.await(30*time.Second, "the site to answer on "+node, func() string {
		if _, err := getBody(client, "https://shop.test/"); err != nil {
			return err.Error()
		}
		return ""
	})
}

// expectNoFailures stops the traffic and checks that every request succeeded.
func (s *testSite) expectNoFailures(all ...*traffic) {
	s.Helper()
	for _, tr := range all {
		tr.cancel()
	}
	for _, tr := range all {
		tr.stop()
		s.Logf("%d requests succeeded", tr.ok)
		if tr.failed > 0 || tr.ok == 0 {
			s.Errorf("%d of %d requests failed: %v", tr.failed, tr.ok+tr.failed, tr.failures)
		}
	}
}

func TestIngressAnswersFromEveryNode(t *testing.T) {
	l := startLab(t, 3)
	s := l.startSite()
	for _, p := range l.pods("app=shop") { // the demo program does not report request headers
		listener, err := l.inPod(&p).Listen(":9000")
		if err != nil {
			t.Fatal(err)
		}
		server := &http.Server{Handler: http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			fmt.Fprint(w, r.Header.Get("X-Forwarded-Proto"), " ", r.Header.Get("X-Forwarded-For"))
		})}
		go server.Serve(listener)
		defer server.Close()
	}
	for to, from := range map[string]string{"n1": "n2", "n2": "n3", "n3": "n1"} {
		for _, scheme := range []string{"http", "https"} {
			got, err := getBody(s.client(from, to), scheme+"://shop.test/client")
			if want := scheme + " " + s.addrs[from]; err != nil || got != want {
				t.Errorf("from %s to %s: got %q, %v; want %q", from, to, got, err, want)
			}
		}
	}
	awaitCondition := func(want corev1.ConditionStatus) {
		t.Helper()
		l.await(30*time.Second, "RouterReady on every node", func() string {
			for name, n := range l.nodes() {
				if c := core.NodeCondition(&n, core.NodeRouterReady); c.Status != want {
					return fmt.Sprint(name, c)
				}
			}
			return ""
		})
	}
	awaitCondition(corev1.ConditionTrue)

	// Another lab or program on the host may be using port 443.
	if status := l.do(l.command("skeind", "lab", "status", "--name", name)).out; strings.Contains(status, ":443 forwards to the router") {
		if _, err := getBody(s.clientAt(place.Place{Path: "/proc/self/ns/net"}, "127.0.0.1"), "https://shop.test/"); err != nil {
			t.Errorf("from the host: %v", err)
		}
	} else {
		contains(l, "lab status", status, ":443 does not forward to the router")
	}

	l.skein("delete", "ingress/shop")
	awaitCondition("")
	l.await(30*time.Second, "port 80 to close", func() string {
		if conn, err := l.onHost("n1").Dial(t.Context(), "tcp", s.addrs["n2"]+":80"); err == nil {
			conn.Close()
			return "the port is open"
		}
		return ""
	})
}

func TestNoIngressRequestsFailDuringRollouts(t *testing.T) {
	startLab(t, 3).startSite().rollOutUnderLoad(*ingressRounds)
}

// rollOutUnderLoad restarts the site and drains a node in each round, and expects no request to fail.
func (s *testSite) rollOutUnderLoad(rounds int) {
	nodes := []string{"n1", "n2", "n3"}
	for round := range rounds {
		gets := s.sendGets(nodes[round%3])
		posts := s.sendPosts(nodes[(round+1)%3])
		s.skein("restart", "deploy/shop")
		s.skein("node", "drain", nodes[round%3])
		s.skein("node", "uncordon", nodes[round%3])
		s.expectNoFailures(gets, posts)
	}
}

func (s *testSite) sendGets(node string) *traffic {
	client := s.client("n1", node)
	return sendAtRate(100, func() (*http.Response, error) { return client.Get("https://shop.test/") })
}

// sendPosts sends requests that the router must not retry.
func (s *testSite) sendPosts(node string) *traffic {
	client := s.client("n1", node)
	return sendAtRate(100, func() (*http.Response, error) {
		res, err := client.Post("http://shop.test/", "text/plain", strings.NewReader("order"))
		if err == nil && res.StatusCode == http.StatusMethodNotAllowed { // the demo program's response to a POST
			res.StatusCode = http.StatusOK
		}
		return res, err
	})
}

func TestIngressRetriesAfterNodeLoss(t *testing.T) {
	l := startLab(t, 3)
	l.awaitVoters(3)
	s := l.startSite()
	leader, victim := l.leader()
	if spread(l.pods("app=shop"))[victim] == 0 {
		t.Fatalf("no Pod runs on %s", victim)
	}
	client := s.client(leader, leader)
	gets := sendAtRate(200, func() (*http.Response, error) { return client.Get("https://shop.test/") })
	defer gets.stop()
	l.lab("kill", victim)
	l.await(30*time.Second, "the Pods to run on other nodes", func() string {
		ready := spread(l.pods("app=shop"))
		total := 0
		delete(ready, victim)
		for _, n := range ready {
			total += n
		}
		if total < 4 {
			return fmt.Sprint(ready)
		}
		return ""
	})
	s.expectNoFailures(gets)
}

func TestIngressServesWithoutQuorum(t *testing.T) {
	l := startLab(t, 3)
	l.awaitVoters(3)
	s := l.startSite()
	l.lab("stop", "n2")
	l.lab("stop", "n3")
	client := s.client("n1", "n1")
	gets := sendAtRate(50, func() (*http.Response, error) { return client.Get("https://shop.test/") })
	defer gets.stop()
	crash := func() {
		l.lab("stop", "n1")
		l.lab("start", "n1")
		time.Sleep(5 * time.Second) // the agent waits 3 s for a leader before it configures the router
	}
	crash() // probably before the Ingress was saved in the local state

	l.lab("start", "n2")
	l.await(30*time.Second, "a leader", func() string {
		if got := l.try("label", "deploy/shop", "seen=yes"); got.code != 0 {
			return got.err + "."
		}
		return ""
	})
	time.Sleep(3 * time.Second) // n1 saves its local state
	l.lab("stop", "n2")
	time.Sleep(3 * time.Second)
	crash()
	s.expectNoFailures(gets)
	for node := range s.addrs {
		if _, err := getBody(s.client("n1", node), "https://shop.test/"); err != nil {
			t.Errorf("new connection to %s: %v", node, err)
		}
	}

	l.killUnpredicted("the other agents are stopped", "n1")
	l.lab("heal") // the other agents stay stopped
	s.awaitAnswer("n1")
}
