//go:build lab && hosts

package labtest

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"net"
	"net/http"
	"os"
	"path/filepath"
	"sync/atomic"
	"time"

	corev1 "k8s.io/api/core/v1"
)

// webCompose has a health check, because a Pod without one gets requests before it listens.
const webCompose = `
name: site
services:
  web:
    image: skein/demo:v1
    ports: ["8090:8080"]
    healthcheck: {test: [CMD, demo, get, "http://127.0.0.1:8080/healthz"]}
    deploy: {replicas: %d}
`

// webSpread counts the Compose service's ready Pods on each node.
func (l *hostLab) webSpread() map[string]int {
	l.Helper()
	var list corev1.PodList
	l.object(&list, "pods", "--namespace", "site")
	return spread(list.Items)
}

// applyWeb applies a Compose file whose service has a published port.
func (l *hostLab) applyWeb(replicas int) {
	l.Helper()
	file := filepath.Join(l.dir, "workstation", "compose.yaml")
	if err := os.WriteFile(file, fmt.Appendf(nil, webCompose, replicas), 0o600); err != nil {
		l.Fatal(err)
	}
	l.skein("apply", "-f", file)
}

func webURL(host string) string { return "http://" + publicAddress(host) + ":8090/" }

// awaitWeb waits until the workstation reaches the Compose service through each host.
func (l *hostLab) awaitWeb(hosts ...string) {
	l.Helper()
	for _, host := range hosts {
		l.await(time.Minute, "a response from "+host, func() string {
			if _, err := getBody(workstation().Client(false), webURL(host)); err != nil {
				return err.Error()
			}
			return ""
		})
	}
}

// A request is sent repeatedly from the workstation.
type request struct {
	client *http.Client
	url    string
}

// webRequests returns a request to the Compose service through each host.
func webRequests(hosts ...string) (all []request) {
	for _, host := range hosts {
		all = append(all, request{workstation().Client(false), webURL(host)})
	}
	return all
}

// webRequestsFromOwnPorts is like webRequests, but never uses a source port twice. Release 0.3.0
// drops a connection whose port the client has recently used for the same Pod through another node.
func webRequestsFromOwnPorts(hosts ...string) (all []request) {
	var used atomic.Int32
	dial := func(ctx context.Context, network, addr string) (conn net.Conn, err error) {
		dialer := net.Dialer{LocalAddr: &net.TCPAddr{Port: 2000 + int(used.Add(1))%30000}} // below the ephemeral range
		err = workstation().Do(func() (err error) {
			conn, err = dialer.DialContext(ctx, network, addr)
			return err
		})
		return conn, err
	}
	client := &http.Client{Timeout: 5 * time.Second, Transport: &http.Transport{DialContext: dial, DisableKeepAlives: true}}
	for _, host := range hosts {
		all = append(all, request{client, webURL(host)})
	}
	return all
}

// siteRequests returns a request through each host's router. These reuse their connections.
func siteRequests(s *testSite, hosts ...string) (all []request) {
	for _, host := range hosts {
		all = append(all, request{s.clientAt(workstation(), publicAddress(host)), "https://shop.test/"})
	}
	return all
}

// requestsToAny returns requests to the Compose service and to the site, as if their names resolved
// to all hosts. Each request opens a connection to the first host that accepts it, and fails if
// that connection does.
func requestsToAny(s *testSite, hosts ...string) (all []request) {
	for _, url := range []string{"http://shop.test:8090/", "https://shop.test/"} {
		var turn atomic.Int64
		dial := func(ctx context.Context, network, target string) (net.Conn, error) {
			_, port, _ := net.SplitHostPort(target)
			first := int(turn.Add(1))
			var errs []error
			for i := range hosts {
				attempt, cancel := context.WithTimeout(ctx, 2*time.Second)
				conn, err := workstation().Dial(attempt, network, net.JoinHostPort(publicAddress(hosts[(first+i)%len(hosts)]), port))
				cancel()
				if err == nil {
					return conn, nil
				}
				errs = append(errs, err)
			}
			return nil, errors.Join(errs...)
		}
		transport := &http.Transport{DialContext: dial, DisableKeepAlives: true, TLSClientConfig: &tls.Config{RootCAs: s.roots}}
		all = append(all, request{&http.Client{Transport: transport, Timeout: 20 * time.Second}, url})
	}
	return all
}

// withoutFailedRequests sends each request 20 times a second while run runs, and checks that all
// succeed.
func (l *hostLab) withoutFailedRequests(requests []request, run func()) {
	l.Helper()
	var all []*traffic
	for _, r := range requests {
		tr := sendAtRateFor(20, 15*time.Minute, func() (*http.Response, error) { return r.client.Get(r.url) })
		defer tr.stop()
		all = append(all, tr)
	}
	run()
	for i, tr := range all {
		select {
		case <-tr.done:
			l.Errorf("the requests to %s ended too early", requests[i].url)
		default:
		}
		tr.stop()
		l.Logf("%s: %d requests succeeded", requests[i].url, tr.ok)
		if tr.failed > 0 || tr.ok == 0 {
			l.Errorf("%s: %d requests failed, the last at %s: %v", requests[i].url, tr.failed, tr.lastFailure.Format(time.StampMilli), tr.failures)
		}
	}
}
