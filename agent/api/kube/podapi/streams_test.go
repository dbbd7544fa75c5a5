package podapi_test

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/url"
	"strings"
	"testing"

	"golang.org/x/net/websocket"
	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/util/httpstream" //nolint:staticcheck // client-go's dialers return these types
	"k8s.io/client-go/rest"
	"k8s.io/client-go/tools/portforward"
	"k8s.io/client-go/tools/remotecommand"
	"k8s.io/client-go/transport/spdy"
	"k8s.io/client-go/util/exec"
)

func must[T any](v T, err error) T {
	if err != nil {
		panic(err)
	}
	return v
}

func (f *fixture) webSocket(path, protocol string) *websocket.Conn {
	f.T.Helper()
	ws, err := websocket.Dial("ws"+strings.TrimPrefix(f.url, "http")+path, protocol, f.url)
	if err != nil {
		f.T.Fatal(err)
	}
	f.T.Cleanup(func() { _ = ws.Close() })
	return ws
}

// receiveUntil reads messages until one contains want.
func receiveUntil(t *testing.T, ws *websocket.Conn, want string) {
	t.Helper()
	for message := ""; !strings.Contains(message, want); {
		if err := websocket.Message.Receive(ws, &message); err != nil {
			t.Fatalf("waiting for %q: %v", want, err)
		}
	}
}

// oneSize is a terminal that is never resized.
type oneSize struct{ sent bool }

func (s *oneSize) Next() *remotecommand.TerminalSize {
	if s.sent {
		return nil
	}
	s.sent = true
	return &remotecommand.TerminalSize{Width: 80, Height: 24}
}

func TestExecAndAttach(t *testing.T) {
	f := newFixture(t)
	config := &rest.Config{Host: f.url}
	input := strings.Repeat("0123456789", 30_000)
	for protocol, connect := range map[string]func(string) (remotecommand.Executor, error){
		"WebSocket": func(u string) (remotecommand.Executor, error) {
			return remotecommand.NewWebSocketExecutor(config, http.MethodGet, u)
		},
		"SPDY": func(u string) (remotecommand.Executor, error) {
			return remotecommand.NewSPDYExecutor(config, http.MethodPost, must(url.Parse(u)))
		},
	} {
		run := func(path string, opts remotecommand.StreamOptions) error {
			return must(connect(f.url+"/web/"+path)).StreamWithContext(t.Context(), opts)
		}
		for _, path := range []string{"exec?command=cat&stdin=true&stdout=True", "attach?stdin=1&stdout=1"} {
			var out bytes.Buffer
			if err := run(path, remotecommand.StreamOptions{Stdin: strings.NewReader(input), Stdout: &out}); err != nil || out.String() != input {
				t.Errorf("%s, %s: %d of %d bytes returned, error %v", protocol, path, out.Len(), len(input), err)
			}
		}
		var stderr, screen bytes.Buffer
		var exit exec.CodeExitError
		err := run("exec?command=fail&stderr=true", remotecommand.StreamOptions{Stderr: &stderr})
		if !errors.As(err, &exit) || exit.Code != 3 || stderr.String() != "failed" {
			t.Errorf("%s: a failing command printed %q and returned %v, want exit code 3", protocol, stderr.String(), err)
		}
		err = run("exec?command=size&stdout=true&tty=true", remotecommand.StreamOptions{Stdout: &screen, Tty: true, TerminalSizeQueue: &oneSize{}})
		if err != nil || screen.String() != "80x24" {
			t.Errorf("%s: terminal size %q, %v; want 80x24", protocol, screen.String(), err)
		}
		err = run("exec?command=other&stdout=true", remotecommand.StreamOptions{Stdout: io.Discard})
		if err == nil || !strings.Contains(err.Error(), "unknown command") {
			t.Errorf("%s: a command that cannot start returned %v, want the node's error", protocol, err)
		}
	}
	receiveUntil(t, f.webSocket("/web/exec?command=fail&stderr=true", "v4.channel.k8s.io"), `{"reason":"ExitCode","message":"3"}`)
}

func TestStreamsEndWithTheClientOrItsPermission(t *testing.T) {
	f := newFixture(t)
	for _, c := range []struct{ path, protocol, output string }{
		{"/web/exec?command=wait&stdout=true", "v5.channel.k8s.io", "started"},
		{"/web/exec?command=wait&stdout=true", "v4.channel.k8s.io", "started"},
		{"/web/log?follow=true", "binary.k8s.io", "one\ntwo\n"},
		{"/web/log?follow=true", "base64.binary.k8s.io", "b25lCnR3bwo="},
	} {
		ws := f.webSocket(c.path, c.protocol)
		receiveUntil(t, ws, c.output)
		_ = ws.Close()
		<-f.node.stopped
	}
	silent := f.open("/web/log?follow=true&tailLines=0") // responds although there is no output
	_ = silent.Body.Close()
	<-f.node.stopped

	running, idle := f.webSocket("/web/exec?command=wait&stdout=true", "v5.channel.k8s.io"), f.webSocket("/web/portforward", "SPDY/3.1+portforward.k8s.io")
	receiveUntil(t, running, "started")
	f.revoke()
	<-f.node.stopped
	_, _ = io.Copy(io.Discard, idle) // returns once the server has closed the connection
}

func TestPortForward(t *testing.T) {
	f := newFixture(t)
	config := &rest.Config{Host: f.url}
	target := must(url.Parse(f.url + "/web/portforward"))
	transport, upgrader, err := spdy.RoundTripperFor(config)
	if err != nil {
		t.Fatal(err)
	}
	for protocol, dialer := range map[string]httpstream.Dialer{
		"SPDY":   spdy.NewDialer(upgrader, &http.Client{Transport: transport}, http.MethodPost, target),
		"tunnel": must(portforward.NewSPDYOverWebsocketDialer(target, config)),
	} {
		conn, _, err := dialer.Dial(portforward.PortForwardProtocolV1Name)
		if err != nil {
			t.Fatalf("%s: %v", protocol, err)
		}
		for port, want := range map[int]string{80: "hello ping", 81: "nothing is listening on port 81"} {
			open := func(kind string) (httpstream.Stream, error) {
				header := http.Header{}
				header.Set(corev1.StreamType, kind)
				header.Set(corev1.PortHeader, fmt.Sprint(port))
				header.Set(corev1.PortForwardRequestIDHeader, fmt.Sprint(port))
				return conn.CreateStream(header)
			}
			source := must(open(corev1.StreamTypeError))
			// The server resets the data stream of a closed port, possibly before open returns.
			data, err := open(corev1.StreamTypeData)
			if port == 80 {
				source = must(data, err)
				must(io.WriteString(source, "ping"))
				_ = source.Close()
			}
			if got, _ := io.ReadAll(source); !strings.Contains(string(got), want) {
				t.Errorf("%s, port %d: read %q, want %q", protocol, port, got, want)
			}
		}
		_ = conn.Close()
	}
	ws := f.webSocket("/web/portforward?ports=80", "v4.channel.k8s.io")
	if err := websocket.Message.Send(ws, []byte("\x00ping")); err != nil {
		t.Fatal(err)
	}
	receiveUntil(t, ws, "\x00ping")
}

func TestPlainRequests(t *testing.T) {
	f := newFixture(t)
	waiting := func(p *corev1.Pod, reason string) *corev1.ContainerStatus {
		p.Status.ContainerStatuses[0].State = corev1.ContainerState{Waiting: &corev1.ContainerStateWaiting{Reason: reason}}
		return &p.Status.ContainerStatuses[0]
	}
	f.putPod("new", func(p *corev1.Pod) { waiting(p, "ErrImagePull") })
	f.putPod("crashed", func(p *corev1.Pod) {
		waiting(p, "CrashLoopBackOff").LastTerminationState.Terminated = &corev1.ContainerStateTerminated{}
	})
	f.putPod("unbound", func(p *corev1.Pod) { p.Spec.NodeName = "" })
	f.putPod("two", func(p *corev1.Pod) { p.Spec.Containers = append(p.Spec.Containers, corev1.Container{Name: "proxy"}) })
	for path, want := range map[string]string{
		"/web/log":                                "200 one\ntwo\n",
		"/web/log?timestamps=true":                "200 2026-01-01T00:00:01.000000000Z one\n2026-01-01T00:00:02.000000000Z two\n",
		"/web/log?limitBytes=5&follow=true":       "200 one\nt",
		"/web/log?sinceTime=2026-01-01T00:00:02Z": "200 two\n",
		"/web/log?previous=true":                  "400 previous terminated container \"app\" in pod \"web\" not found\n",
		"/web/log?container=x":                    "400 container x is not valid for pod web\n",
		"/web/log?tailLines=x":                    "400 tailLines must be an integer, not \"x\"\n",
		"/web/log?limitBytes=0":                   "422 PodLogOptions \"web\" is invalid: limitBytes: Invalid value: 0: must be greater than 0\n",
		"/crashed/log?previous=true":              "200 one\ntwo\n",
		"/new/log":                                "400 container \"app\" in pod \"new\" is waiting to start: ErrImagePull\n",
		"/two/log":                                "400 a container name must be specified for pod two, choose one of: [app proxy]\n",
		"/unbound/log":                            "204 ",
		"/missing/log":                            "404 pods \"missing\" not found\n",
		"/unbound/exec?command=cat&stdout=true":   "400 pod unbound does not have a host assigned\n",
		"/web/exec?command=cat&stdout=true":       "400 Upgrade request required\n",
		"/web/portforward":                        "400 Upgrade request required\n",
		"/n1/proxy/metrics/cadvisor":              "200 samples",
		"/n1:7373/proxy/metrics/cadvisor":         "200 samples",
		"/n1/proxy/debug/pprof/":                  "404 the node proxy serves only /metrics/cadvisor\n",
		"/n9/proxy/metrics/cadvisor":              "404 nodes \"n9\" not found\n",
	} {
		if got := f.get(path); got != want {
			t.Errorf("GET %s = %q, want %q", path, got, want)
		}
	}
}
