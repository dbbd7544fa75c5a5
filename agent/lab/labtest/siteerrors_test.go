//go:build lab

package labtest

import (
	"encoding/json"
	"fmt"
	"net/http"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/skein-dev/skein/agent/internal/delivery"
	"github.com/skein-dev/skein/agent/lab/place"
)

// erringSites serves one Pod as two sites, one of which has opted out of reports. The Pod listens
// only on port 8080, which it does not declare, and stays ready while it fails.
const erringSites = `
apiVersion: apps/v1
kind: Deployment
metadata: {name: shop}
spec:
  selector: {matchLabels: {app: shop}}
  template:
    metadata: {labels: {app: shop}}
    spec: {containers: [{name: shop, image: "skein/demo:v1", ports: [{containerPort: 9090}]}]}
---
{apiVersion: v1, kind: Service, metadata: {name: shop}, spec: {selector: {app: shop}, ports: [{port: 80, targetPort: 8080}]}}
---
{apiVersion: v1, kind: Service, metadata: {name: typo}, spec: {selector: {app: shop}, ports: [{port: 80, targetPort: 8081}]}}
---
apiVersion: networking.k8s.io/v1
kind: Ingress
metadata: {name: shop}
spec:
  rules: [{host: shop.test, http: {paths: [{path: /, pathType: Prefix, backend: {service: {name: shop, port: {number: 80}}}}]}}]
---
apiVersion: networking.k8s.io/v1
kind: Ingress
metadata: {name: staging, annotations: {skein.dev/report-errors: "false"}}
spec:
  rules: [{host: staging.test, http: {paths: [{path: /, pathType: Prefix, backend: {service: {name: shop, port: {number: 80}}}}]}}]
`

// problems returns the summaries of the problems in "skein status", by ID.
func (l *lab) problems() map[string]string {
	l.Helper()
	var status struct {
		Problems []struct{ ID, Summary string }
	}
	l.check(json.Unmarshal([]byte(l.skein("status", "-o", "json")), &status))

	byID := map[string]string{}
	for _, p := range status.Problems {
		byID[p.ID] = p.Summary
	}
	return byID
}

// awaitProblems waits until "skein status" has exactly the problems with the given IDs.
func (l *lab) awaitProblems(timeout time.Duration, ids ...string) (summaries map[string]string) {
	l.Helper()
	l.await(timeout, fmt.Sprintf("the problems %q", ids), func() string {
		summaries = l.problems()
		if len(summaries) == len(ids) && !slices.ContainsFunc(ids, func(id string) bool { return summaries[id] == "" }) {
			return ""
		}
		time.Sleep(time.Second) // the overview is expensive
		return fmt.Sprint(summaries)
	})
	return summaries
}

// addWebhookTarget serves a notification target at an address. It returns a function that lists its messages.
func (l *lab) addWebhookTarget(at place.Place, address string) (messages func() []delivery.Message) {
	l.Helper()
	var mu sync.Mutex
	var received []delivery.Message
	listener, err := at.Listen(":9999")
	l.check(err)
	server := &http.Server{Handler: http.HandlerFunc(func(_ http.ResponseWriter, r *http.Request) {
		mu.Lock()
		defer mu.Unlock()

		var m delivery.Message
		if json.NewDecoder(r.Body).Decode(&m) == nil {
			received = append(received, m)
		}
	})}
	go server.Serve(listener)
	l.Cleanup(func() { server.Close() })
	l.skein("notify", "add", "webhook", "http://"+address+":9999/")

	return func() []delivery.Message {
		mu.Lock()
		defer mu.Unlock()
		return slices.Clone(received)
	}
}

// receiveNotifications adds a webhook target on a node's host. It returns a function that waits for
// a message about a problem, and one that returns all messages.
func (l *lab) receiveNotifications(node string) (await func(status, problem string) delivery.Message, all func() []delivery.Message) {
	l.Helper()
	all = l.addWebhookTarget(l.onHost(node), l.nodes()[node].Status.Addresses[0].Address)

	return func(status, problem string) (found delivery.Message) {
		l.Helper()
		l.await(2*time.Minute, "a notification that "+problem+" is "+status, func() string {
			received := all()
			i := slices.IndexFunc(received, func(m delivery.Message) bool { return m.Status == status && m.Problem == problem })
			if i < 0 {
				return fmt.Sprintf("got %+v", received)
			}
			found = received[i]
			return ""
		})
		return found
	}, all
}

func TestFailingSiteIsReported(t *testing.T) {
	const (
		siteErrors = "default/ingress/shop:errors/shop"
		closedPort = "default/service/typo:selector"
		failFor    = 100 * time.Second
	)
	l := startLab(t, 3)
	l.awaitCluster()
	l.apply(erringSites, "--timeout", "2m")
	awaitNotification, _ := l.receiveNotifications("n2")

	site := &testSite{lab: l, addrs: map[string]string{}}
	var clients []*http.Client
	for node, n := range l.nodes() {
		site.addrs[node] = n.Status.Addresses[0].Address
		client := site.client(node, node)
		clients = append(clients, client)
		l.await(time.Minute, "the site to answer on "+node, func() string {
			if _, err := getBody(client, "http://shop.test/"); err != nil {
				return err.Error()
			}
			return ""
		})
	}

	var visitors sync.WaitGroup
	t.Cleanup(visitors.Wait)
	visitors.Go(func() {
		for i := 0; t.Context().Err() == nil; i++ {
			getBody(clients[i%len(clients)], "http://shop.test/")
			getBody(clients[i%len(clients)], "http://staging.test/")
			time.Sleep(500 * time.Millisecond)
		}
	})

	getBody(clients[0], fmt.Sprintf("http://shop.test/fail?for=%.0f", failFor.Seconds()))
	start := time.Now()
	found := l.awaitProblems(failFor, siteErrors, closedPort)
	t.Logf("after %v: %q", time.Since(start), found)
	if took := time.Since(start); took < 45*time.Second {
		t.Errorf("the site was reported after %v, want about a minute", took)
	}
	contains(l, "the problem", found[siteErrors], "requests for shop.test/ are failing")
	contains(l, "the problem", found[closedPort], "connections to it are refused")
	if text := l.skein("explain", "svc/shop"); strings.Contains(text, "fail") {
		t.Errorf("explain reports a port that the Pod serves:\n%s", text)
	}
	contains(l, "the remedy", awaitNotification("firing", siteErrors).Remedy, "skein logs deployment/shop")

	l.awaitProblems(failFor, closedPort)
	resolved := awaitNotification("resolved", siteErrors)
	lasted := resolved.Ended.Sub(resolved.Since)
	t.Logf("an outage of %v was reported as %v", failFor, lasted)
	if (lasted - failFor).Abs() > 40*time.Second {
		t.Errorf("the resolution reports %v, want about %v", lasted, failFor)
	}
}
