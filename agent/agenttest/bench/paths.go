package main

import (
	"context"
	"encoding/json"
	"fmt"
	"io"
	"net"
	"net/http"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/skein-dev/skein/agent/lab/place"
)

// round is how long each of two alternatives is measured before switching to the other.
const round = time.Second

// shopManifest is a format string for a Deployment and its Service. The arguments are the name, the
// replica count and the cluster IP.
const shopManifest = `
apiVersion: apps/v1
kind: Deployment
metadata: {name: %[1]s}
spec:
  replicas: %[2]d
  selector: {matchLabels: {app: %[1]s}}
  template:
    metadata: {labels: {app: %[1]s}}
    spec:
      containers:
      - name: web
        image: skein/demo:v1
        ports: [{containerPort: 8080, name: http}]
        readinessProbe: {httpGet: {path: /healthz, port: http}, periodSeconds: 1}
---
apiVersion: v1
kind: Service
metadata: {name: %[1]s}
spec: {clusterIP: %[3]s, selector: {app: %[1]s}, ports: [{name: http, port: 80, targetPort: http}]}
`

func (l *lab) apply(manifest string, more ...string) error {
	_, err := l.command(manifest, "skein", append([]string{"apply", "-f", "-"}, more...)...)
	return err
}

// A runningPod is a Pod with its address and network namespace.
type runningPod struct {
	name, node, addr string
	place.Place
}

func (l *lab) appPods(app string) ([]runningPod, error) {
	out, err := l.skein("get", "pods", "-l", "app="+app, "-o", "json")
	if err != nil {
		return nil, err
	}
	var list struct {
		Items []struct {
			Metadata struct{ Name, UID, DeletionTimestamp string }
			Spec     struct{ NodeName string }
			Status   struct{ PodIP string }
		}
	}
	if err := json.Unmarshal([]byte(out), &list); err != nil {
		return nil, fmt.Errorf("read the list of Pods: %w", err)
	}
	var pods []runningPod
	for _, p := range list.Items {
		if p.Metadata.DeletionTimestamp == "" {
			pods = append(pods, runningPod{p.Metadata.Name, p.Spec.NodeName, p.Status.PodIP, place.Pod(labName, p.Spec.NodeName, p.Metadata.UID)})
		}
	}
	return pods, nil
}

// paths measures the throughput between Pods on two nodes, relative to the throughput between the
// nodes.
func paths(ctx context.Context, b *bench) error {
	for _, mode := range []struct {
		name, goal string
		flags      []string
	}{
		{"direct", "0.95", nil},
		{"VXLAN", "0.8", []string{"--pod-network", "tunnel"}},
		{"userspace WireGuard", "", []string{"--encrypt-pods"}},
	} {
		err := b.withLab(ctx, 2, func(l *lab) error { return l.path(mode.name, mode.goal) }, mode.flags...)
		if err != nil {
			return err
		}
	}
	return nil
}

func (l *lab) path(name, goal string) error {
	if err := l.apply(fmt.Sprintf(shopManifest, "web", 4, "10.96.77.1")); err != nil {
		return err
	}
	pods, err := l.appPods("web")
	if err != nil {
		return err
	}
	var from, to runningPod
	for _, p := range pods {
		if p.node == "n1" {
			from = p
		} else {
			to = p
		}
	}
	hosts := figure{name: "TCP stream between two nodes", unit: "Gbit/s"}
	ratio := figure{name: "TCP stream between Pods on two nodes, " + name, unit: "x", goal: goal, higherIsBetter: true}
	sink := func(p place.Place) (net.Listener, error) {
		ln, err := p.Listen(":9999")
		if err == nil {
			go drain(ln)
		}
		return ln, err
	}
	for _, p := range []place.Place{to.Place, place.Node(labName, "n2")} {
		ln, err := sink(p)
		if err != nil {
			return err
		}
		defer func() { _ = ln.Close() }()
	}
	for range l.b.runs {
		host, err := stream(l.ctx, place.Node(labName, "n1"), "10.213.0.2:9999")
		if err != nil {
			return err
		}
		pod, err := stream(l.ctx, from.Place, to.addr+":9999")
		if err != nil {
			return err
		}
		hosts.values = append(hosts.values, host)
		ratio.values = append(ratio.values, pod/host)
	}
	l.b.report(hosts)
	l.b.report(ratio)
	return nil
}

// drain accepts connections and discards their data.
func drain(ln net.Listener) {
	for {
		conn, err := ln.Accept()
		if err != nil {
			return
		}
		go func() {
			defer func() { _ = conn.Close() }()
			buffer := make([]byte, 1<<20)
			for {
				if _, err := conn.Read(buffer); err != nil {
					_, _ = conn.Write([]byte{1}) // acknowledge the end of the stream
					return
				}
			}
		}()
	}
}

// stream sends data for one round and returns the throughput in Gbit/s.
func stream(ctx context.Context, from place.Place, addr string) (float64, error) {
	conn, err := from.Dial(ctx, "tcp4", addr)
	if err != nil {
		return 0, err
	}
	defer func() { _ = conn.Close() }()
	block := make([]byte, 256<<10)
	sent := 0
	start := time.Now()
	for time.Since(start) < round {
		n, err := conn.Write(block)
		sent += n
		if err != nil {
			return 0, err
		}
	}
	if err := conn.(*net.TCPConn).CloseWrite(); err != nil {
		return 0, err
	}
	if _, err := conn.Read(make([]byte, 1)); err != nil {
		return 0, err
	}
	return float64(sent) * 8 / 1e9 / time.Since(start).Seconds(), nil
}

// services compares requests through a Service with direct round-robin requests to the same Pods.
func services(ctx context.Context, b *bench) error {
	return b.withLab(ctx, 2, func(l *lab) error {
		if err := l.apply(fmt.Sprintf(shopManifest, "web", 4, "10.96.77.1")); err != nil {
			return err
		}
		pods, err := l.appPods("web")
		if err != nil {
			return err
		}
		var all []string
		for _, p := range pods {
			all = append(all, p.addr+":8080")
		}
		from := place.Node(labName, "n1")
		for _, keepAlive := range []bool{true, false} {
			f := figure{name: "requests through a Service, new connections", unit: "x", goal: "0.85", higherIsBetter: true}
			if keepAlive {
				f.name = "requests through a Service, keep-alive"
				f.goal = "0.95"
			}
			var rate float64
			for i := range b.runs + 1 {
				direct, err := requests(ctx, from.Dial, all, keepAlive)
				if err != nil {
					return err
				}
				service, err := requests(ctx, from.Dial, slices.Repeat([]string{"10.96.77.1:80"}, len(all)), keepAlive)
				if err != nil {
					return err
				}
				if i > 0 { // the first run is a warm-up
					f.values = append(f.values, service/direct)
					rate = direct
				}
			}
			f.baseline = fmt.Sprintf("direct: %.0f requests/s", rate)
			b.report(f)
		}
		return nil
	})
}

// requests sends round-robin requests to addrs from eight clients for one round, and returns the
// responses per second.
func requests(ctx context.Context, dial func(context.Context, string, string) (net.Conn, error), addrs []string, keepAlive bool) (float64, error) {
	ctx, cancel := context.WithTimeout(ctx, round)
	defer cancel()
	var done atomic.Int64
	var failed atomic.Value
	var all sync.WaitGroup
	start := time.Now()
	for k := range 8 {
		all.Go(func() {
			conns := make([]net.Conn, len(addrs))
			defer func() {
				for _, c := range conns {
					if c != nil {
						_ = c.Close()
					}
				}
			}()
			buf := make([]byte, 4096)
			for i := k; ctx.Err() == nil; i++ {
				at := i % len(addrs)
				conn := conns[at]
				if conn == nil {
					var err error
					if conn, err = dial(context.WithoutCancel(ctx), "tcp", addrs[at]); err != nil {
						failed.Store(err)
						return
					}
				}
				if err := roundTrip(conn, buf, keepAlive); err != nil {
					failed.Store(err)
					return
				}
				done.Add(1)
				if keepAlive {
					conns[at] = conn
				} else {
					_ = conn.Close()
				}
			}
		})
	}
	all.Wait()
	if err, _ := failed.Load().(error); err != nil {
		return 0, err
	}
	return float64(done.Load()) / time.Since(start).Seconds(), nil
}

// roundTrip sends one HTTP request and reads the response, which arrives in one piece. Without
// keep-alive, the server must be the side that closes the connection. Otherwise the client would
// run out of ports.
func roundTrip(conn net.Conn, buf []byte, keepAlive bool) error {
	_ = conn.SetDeadline(time.Now().Add(5 * time.Second))
	head := "GET /healthz HTTP/1.1\r\nHost: web\r\n"
	if !keepAlive {
		head += "Connection: close\r\n"
	}
	if _, err := io.WriteString(conn, head+"\r\n"); err != nil {
		return err
	}
	n, err := conn.Read(buf)
	if !keepAlive && err == nil {
		if _, end := conn.Read(buf[n:]); end != io.EOF { //nolint:errorlint // io.EOF is not wrapped
			return fmt.Errorf("server did not close the connection: %w", end)
		}
	}
	if err == nil && !strings.HasPrefix(string(buf[:n]), "HTTP/1.1 200") {
		err = fmt.Errorf("unexpected response %.40q", buf[:n])
	}
	return err
}

// arrival measures the time from "skein apply" to the first response of a new Service.
func arrival(ctx context.Context, b *bench) error {
	return b.withLab(ctx, 3, func(l *lab) error {
		if err := l.awaitNodes(3); err != nil {
			return err
		}
		f := figure{name: "skein apply to the first response from a Service", unit: "ms", goal: "p50 250 ms"}
		client := place.Node(labName, "n1").Client(false)
		client.Timeout = 200 * time.Millisecond
		for i := range b.runs {
			name, vip := fmt.Sprintf("s%d", i), fmt.Sprintf("10.96.77.%d", i+1)
			start := time.Now()
			applied := make(chan error, 1)
			go func() { applied <- l.apply(fmt.Sprintf(shopManifest, name, 1, vip)) }()
			err := l.until("wait for a response", 20*time.Second, func() (bool, error) {
				res, err := client.Get("http://" + vip + "/healthz")
				if err != nil {
					time.Sleep(time.Millisecond)
					return false, err
				}
				_ = res.Body.Close()
				return res.StatusCode == http.StatusOK, nil
			})
			took := time.Since(start)
			if err := <-applied; err != nil {
				return err
			}
			if err != nil {
				return err
			}
			f.values = append(f.values, millis(took))
			if _, err := l.skein("delete", "deploy/"+name, "svc/"+name); err != nil {
				return err
			}
		}
		b.report(f)
		return nil
	})
}
