//go:build lab

package labtest

import (
	"fmt"
	"io"
	"net/http"
	"strings"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
)

func TestScaleToZero(t *testing.T) {
	l := startLab(t, 3)
	s := l.startSite()
	l.skein("patch", "svc/shop", "-p", `{"spec":{"type":"NodePort"}}`)
	var service corev1.Service
	l.object(&service, "svc/shop")
	clusterIP := fmt.Sprintf("%s:%d", service.Spec.ClusterIP, service.Spec.Ports[0].Port)
	nodePort := fmt.Sprintf("%s:%d", s.addrs["n3"], service.Spec.Ports[0].NodePort)
	awaitSleep := func() {
		t.Helper()
		l.await(time.Minute, "the Deployment to sleep", func() string {
			if table := l.skein("get", "deploy/shop"); !strings.Contains(table, "Sleeping") || len(l.pods("app=shop")) > 0 {
				return table
			}
			return ""
		})
	}
	l.skein("autoscale", "deploy/shop", "--min", "0", "--idle-timeout", "2s")
	awaitSleep()
	l.skein("status")
	l.skein("rollout", "status", "deploy/shop")
	for _, target := range []string{"deploy/shop", "svc/shop", "https://shop.test"} {
		if got := l.try("explain", target).out; !strings.Contains(got, "is sleeping") {
			t.Errorf("explain %s:\n%s", target, got)
		}
	}

	direct := l.onHost("n2").Client(false)
	routed := s.client("n2", "n3")
	direct.Timeout = routed.Timeout
	for i, url := range []string{"https://shop.test/", "http://" + clusterIP, "http://" + nodePort} {
		client := direct
		if i == 0 {
			client = routed // its connection stays open, which must not count as use
		}
		if _, err := getBody(client, url); err != nil {
			t.Fatalf("first request to %s: %v", url, err)
		}
		awaitSleep()
	}

	for name, open := range map[string]func() (io.Closer, error){
		"connection": func() (io.Closer, error) { return l.onHost("n1").Dial(t.Context(), "tcp", clusterIP) },
		"WebSocket": func() (io.Closer, error) {
			req, err := http.NewRequestWithContext(t.Context(), http.MethodGet, "http://shop.test/ws", http.NoBody)
			l.check(err)
			req.Header = http.Header{
				"Connection": {"Upgrade"}, "Upgrade": {"websocket"}, "Sec-Websocket-Version": {"13"}, "Sec-Websocket-Key": {"AAAAAAAAAAAAAAAAAAAAAA=="},
			}
			res, err := routed.Transport.RoundTrip(req)
			if err != nil {
				return nil, err
			}
			if res.StatusCode != http.StatusSwitchingProtocols {
				t.Errorf("WebSocket handshake: status %d", res.StatusCode)
			}
			return res.Body, nil
		},
	} {
		conn, err := open()
		l.check(err)
		pod := l.onlyPod("shop")
		time.Sleep(4 * time.Second)
		if got := l.skein("get", "deploy/shop"); strings.Contains(got, "Sleeping") || l.onlyPod("shop") != pod {
			t.Errorf("the Pod was stopped during a silent %s:\n%s", name, got)
		}
		l.check(conn.Close())
		awaitSleep()
	}

	l.skein("scale", "deploy/shop", "--replicas", "0")
	for url, client := range map[string]*http.Client{"http://" + clusterIP: direct, "https://shop.test/": routed} {
		if _, err := getBody(client, url); err == nil {
			t.Errorf("%s answers while the Deployment is off", url)
		}
	}
	if pods := l.pods("app=shop"); len(pods) > 0 {
		t.Errorf("a request started %d Pods of a Deployment that is off", len(pods))
	}
}
