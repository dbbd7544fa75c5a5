package podapi

import (
	"context"
	"fmt"
	"io"
	"net"
	"net/http"
	"strconv"
	"strings"
	"sync/atomic"

	"golang.org/x/net/websocket"
	corev1 "k8s.io/api/core/v1"
	"k8s.io/cri-streaming/pkg/streaming/portforward"
	"k8s.io/streaming/pkg/httpstream"
	"k8s.io/streaming/pkg/httpstream/spdy"
	"k8s.io/streaming/pkg/httpstream/wsstream"

	"github.com/skein-dev/skein/agent/api/kube/resource"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

// maxPorts limits the ports of a WebSocket. Each takes two of its 255 channels.
const maxPorts = 127

// maxConnections limits the open connections of one request, which counts as a single call.
const maxConnections = 1024

// portForward serves three protocols: SPDY, SPDY inside a WebSocket, and a WebSocket with one
// connection for each port that the query names.
func (s *server) portForward(w http.ResponseWriter, r *http.Request, req resource.Request) error {
	pod, err := s.scheduledPod(req)
	if err != nil {
		return err
	}
	if !httpstream.IsUpgradeRequest(r) {
		return badRequest("Upgrade request required")
	}
	tunneled := wsstream.IsWebSocketRequestWithTunnelingProtocol(r)
	var opts portforward.V4Options
	if wsstream.IsWebSocketRequest(r) && !tunneled {
		if opts.Ports, err = parsePorts(r.URL.Query()["ports"]); err != nil {
			return err
		}
	}
	serve := func(w http.ResponseWriter, r *http.Request) {
		forward := forwarder(func(port int32, stream io.ReadWriteCloser) error { return s.relayPort(r.Context(), pod, port, stream) })
		portforward.ServePortForward(w, r, forward.limited(maxConnections), pod.Name, string(pod.UID), &opts, idleTimeout, streamCreationTimeout, portforward.SupportedProtocols)
	}
	upgraded(w, r, func(w http.ResponseWriter, r *http.Request) {
		if tunneled {
			serveTunnel(w, r, serve)
		} else {
			serve(w, r)
		}
	})
	return nil
}

func parsePorts(lists []string) ([]int32, error) {
	var ports []int32
	for text := range strings.SplitSeq(strings.Join(lists, ","), ",") {
		port, err := strconv.ParseUint(text, 10, 16)
		if err != nil || port == 0 {
			return nil, badRequest("the query parameter ports must list ports from 1 to 65535, not %q", text)
		}

		ports = append(ports, int32(port))
		if len(ports) > maxPorts {
			return nil, badRequest("a WebSocket can forward at most %d ports", maxPorts)
		}
	}
	return ports, nil
}

// serveTunnel accepts a WebSocket, and lets serve treat it as a connection that upgrades to SPDY.
func serveTunnel(w http.ResponseWriter, r *http.Request, serve http.HandlerFunc) {
	serveWebSocket(w, r, []string{spdy.HeaderSpdy31 + "+" + portforward.ProtocolV1Name}, func(ws *websocket.Conn, _ string) {
		inner := r.WithContext(r.Context())
		inner.Header = http.Header{}
		inner.Header.Set(httpstream.HeaderConnection, httpstream.HeaderUpgrade)
		inner.Header.Set(httpstream.HeaderUpgrade, spdy.HeaderSpdy31)
		inner.Header.Set(httpstream.HeaderProtocolVersion, portforward.ProtocolV1Name)
		serve(hijacker{discardResponse{}, func() (net.Conn, error) { return ws, nil }}, inner)
	})
}

// discardResponse drops the response to the SPDY handshake, which the WebSocket's has replaced.
type discardResponse struct{}

func (discardResponse) Header() http.Header         { return http.Header{} }
func (discardResponse) Write(p []byte) (int, error) { return len(p), nil }
func (discardResponse) WriteHeader(int)             {}

type forwarder func(port int32, stream io.ReadWriteCloser) error

// PortForward implements portforward.PortForwarder. The library's context is never canceled.
func (f forwarder) PortForward(_ context.Context, _, _ string, port int32, stream io.ReadWriteCloser) error {
	return f(port, stream)
}

// limited returns a forwarder that refuses a connection while limit others are open.
func (f forwarder) limited(limit int32) forwarder {
	var open atomic.Int32
	return func(port int32, stream io.ReadWriteCloser) error {
		defer open.Add(-1)
		if open.Add(1) > limit {
			return fmt.Errorf("too many concurrent connections: the limit is %d", limit)
		}
		return f(port, stream)
	}
}

func (s *server) relayPort(ctx context.Context, pod *corev1.Pod, port int32, stream io.ReadWriteCloser) error {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	first := &skeinv1.PortForwardRequest{Port: uint32(port)}
	err := s.RelayPort(ctx, pod, first, &portStream{stream: stream})
	if ctx.Err() != nil {
		return nil // the client has disconnected
	}
	return s.ErrorWithHint(ctx, err)
}

// A portStream presents a forwarded connection as the messages of skein's PortForward call.
type portStream struct {
	stream io.ReadWriteCloser
	buffer [chunkSize]byte // the relay is done with a message before it receives the next
}

// Receive returns the client's next data, and io.EOF when the client has finished sending.
func (p *portStream) Receive() (*skeinv1.PortForwardRequest, error) {
	n, err := p.stream.Read(p.buffer[:])
	if n > 0 {
		err = nil
	}
	return &skeinv1.PortForwardRequest{Data: p.buffer[:n]}, err
}

// Send writes the Pod's data to the client.
func (p *portStream) Send(msg *skeinv1.PortForwardResponse) error {
	if len(msg.GetData()) > 0 {
		if _, err := p.stream.Write(msg.GetData()); err != nil {
			return err
		}
	}
	if msg.GetClosed() {
		return p.stream.Close() // a SPDY stream stays open for reading
	}
	return nil
}
