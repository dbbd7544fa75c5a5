//go:build lab

package labtest

import (
	"context"
	"errors"
	"fmt"
	"net"
	"net/http"
	"os"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/skein-dev/skein/agent/lab/place"
	"github.com/skein-dev/skein/agent/object"
)

// closedProject has two services on different nodes. web exits unless its first request to db succeeds.
// The arguments are the version that web responds with, and the port of its health check.
const closedProject = `
name: shop
x-skein: {trial: {settle: 1s}}
services:
  db:
    image: box:1
    restart: always
    command: [sh, -c, 'echo db >/data/index.html; httpd -f -p 80 -h /data']
    volumes: [data:/data]
    stop_grace_period: 1s
    healthcheck: {test: 'wget -qO- http://127.0.0.1/', interval: 1s}
    deploy: {placement: {constraints: [node.hostname != n2]}}
  web:
    image: box:1
    restart: always
    command: [sh, -ec, 'wget -qO- http://db/; mkdir -p /www; printf %d >/www/index.html; httpd -f -p 80 -h /www']
    depends_on: {db: {condition: service_healthy}}
    ports: ["8090:80", "127.0.0.1:8091:80"]
    labels: {skein.dev/host: shop.test, skein.dev/tls: "off"}
    stop_grace_period: 1s
    healthcheck: {test: 'wget -qO- http://127.0.0.1:%d/', interval: 1s, retries: 200}
    deploy: {placement: {constraints: [node.hostname == n2]}}
volumes:
  data: {x-skein: {mirrored: true, size: 64M}}
`

const neighborProject = `
name: neighbor
services:
  mail:
    image: box:1
    restart: always
    command: [sh, -c, 'mkdir -p /www; echo mail >/www/index.html; httpd -f -p 80 -h /www']
`

func TestTrialClosesEveryPath(t *testing.T) {
	l := startLab(t, 3)
	l.pushShellImage("box:1")
	project := func(text string) string { return l.writeProjectFiles(map[string]string{"compose.yaml": text}) }
	l.show("apply", "-f", project(neighborProject))
	l.show("apply", "-f", project(fmt.Sprintf(closedProject, 1, 80)), "--timeout", mirrorTimeout.String())
	mail := l.awaitRunningPod("neighbor", "mail", "")
	old := l.awaitRunningPod("shop", "web", "")

	// Version 2 stays unhealthy, and the project closed, until the test answers its health check.
	const healthPort = 9000
	next := project(fmt.Sprintf(closedProject, 2, healthPort))
	trial := make(chan result, 1)
	go func() { trial <- l.try("apply", "-f", next, "--trial", "--timeout", "4m") }()
	web := l.awaitRunningPod("shop", "web", old.Name)
	l.expectClosed(web, mail)

	var service corev1.Service
	l.object(&service, "svc/web", "-n", "shop")
	n1 := l.nodes()["n1"].Status.Addresses[0].Address
	var healthy atomic.Bool
	visit := func(path string, client *http.Client) {
		body, err := getBody(client, "http://shop.test/")
		if err != nil || body != "2" || !healthy.Load() {
			t.Errorf("%s: got %q, %v (healthy: %t), want version 2 after the verdict", path, body, err, healthy.Load())
		}
	}

	var clients sync.WaitGroup
	for path, client := range map[string]*http.Client{
		"router on the Pod's node": clientVia(l.onHost("n3"), web.Status.HostIP+":80"),
		"router on another node":   clientVia(l.onHost("n3"), n1+":80"),
		"port on the Pod's node":   clientVia(l.onHost("n3"), web.Status.HostIP+":8090"),
		"port on another node":     clientVia(l.onHost("n3"), n1+":8090"),
		"port on loopback":         clientVia(l.onHost("n1"), "127.0.0.1:8090"),
		"host port on loopback":    clientVia(l.onHost("n2"), "127.0.0.1:8091"),
		"Service":                  clientVia(l.inPod(mail), service.Spec.ClusterIP+":80"),
	} {
		clients.Go(func() { visit(path, client) })
	}
	defer clients.Wait()
	time.Sleep(2 * time.Second)

	// The refused connections have made this run a rehearsal. Clients also wait for the second run.
	l.answerHealthChecks(web, healthPort)
	web = l.awaitRunningPod("shop", "web", web.Name)
	if _, err := getBody(clientVia(l.inPod(web), mail.Status.PodIP+":80"), "http://mail/"); err != nil {
		t.Errorf("outgoing request in the second run: %v", err)
	}
	clients.Go(func() { visit("Pod address", clientVia(l.inPod(mail), web.Status.PodIP+":80")) })
	time.Sleep(2 * time.Second)

	healthy.Store(true)
	l.answerHealthChecks(web, healthPort)

	if got := <-trial; got.code != 0 {
		t.Fatalf("the trial exited with %d:\n%s%s", got.code, got.out, got.err)
	}
	clients.Wait()
	if _, err := getBody(clientVia(l.inPod(web), mail.Status.PodIP+":80"), "http://mail/"); err != nil {
		t.Errorf("outgoing request after the trial: %v", err)
	}
}

func (l *lab) answerHealthChecks(pod *corev1.Pod, port int) {
	l.Helper()
	listener, err := l.inPod(pod).Listen(fmt.Sprintf("127.0.0.1:%d", port))
	l.check(err)
	health := &http.Server{Handler: http.HandlerFunc(func(http.ResponseWriter, *http.Request) {}), ReadHeaderTimeout: time.Minute}
	l.Cleanup(func() { _ = health.Close() })
	go func() { _ = health.Serve(listener) }()
}

// expectClosed checks that web reaches its database and nothing else, and that nothing reaches web.
func (l *lab) expectClosed(web, neighbor *corev1.Pod) {
	l.Helper()
	inside := l.inPod(web)
	db, err := inside.Resolver().LookupHost(l.Context(), "db.shop.svc.cluster.local.")
	l.check(err)
	_, err = getBody(clientVia(inside, db[0]+":80"), "http://db/")
	l.check(err)

	dial := func(from place.Place, addr string, timeout time.Duration) error {
		ctx, cancel := context.WithTimeout(l.Context(), timeout)
		defer cancel()
		conn, err := from.Dial(ctx, "tcp", addr)
		if err != nil {
			return err
		}
		return conn.Close()
	}

	var api corev1.Service
	l.object(&api, "svc/kubernetes")
	targets := []string{neighbor.Status.PodIP + ":80", api.Spec.ClusterIP + ":443"}
	for _, node := range l.nodes() {
		targets = append(targets, node.Status.Addresses[0].Address+":80", node.Annotations[object.AnnotationAdvertise])
	}
	for _, addr := range targets {
		if err := dial(l.inPod(neighbor), addr, 20*time.Second); err != nil {
			l.Errorf("from another project to %s: %v", addr, err)
		}
		if err := dial(inside, addr, 20*time.Second); !errors.Is(err, syscall.ECONNREFUSED) {
			l.Errorf("from the closed project to %s: got %v, want it refused", addr, err)
		}
	}

	for _, from := range []place.Place{l.onHost("n1"), l.onHost("n2"), l.inPod(neighbor)} {
		if err := dial(from, web.Status.PodIP+":80", 300*time.Millisecond); !os.IsTimeout(err) {
			l.Errorf("from %v to the closed Pod: got %v, want a timeout", from, err)
		}
	}
}

// awaitRunningPod returns a running Pod of a service, other than the one named except.
func (l *lab) awaitRunningPod(project, service, except string) (pod *corev1.Pod) {
	l.Helper()
	l.await(2*time.Minute, "a running Pod of "+service, func() string {
		var list corev1.PodList
		l.object(&list, "pods", "-n", project, "-l", "app="+service)
		for i := range list.Items {
			pod = &list.Items[i]
			if pod.Name != except && pod.Status.Phase == corev1.PodRunning {
				return ""
			}
		}
		return "none is running"
	})
	return pod
}

// clientVia returns a client that sends each request from a namespace to one address.
func clientVia(from place.Place, addr string) *http.Client {
	dial := func(ctx context.Context, network, _ string) (net.Conn, error) { return from.Dial(ctx, network, addr) }
	return &http.Client{Timeout: 90 * time.Second, Transport: &http.Transport{DialContext: dial, DisableKeepAlives: true}}
}
