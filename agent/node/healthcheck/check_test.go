package healthcheck

import (
	"context"
	"io"
	"net"
	"net/http"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/miekg/dns"
	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/util/intstr"

	"github.com/skein-dev/skein/runtime/container"
)

// serve returns a dial function that answers probes with handler.
func serve(handler http.Handler) func(network, address string) (net.Conn, error) {
	return func(string, string) (net.Conn, error) {
		client, peer := net.Pipe()
		go func() {
			l := &oneConn{conn: peer, done: make(chan struct{})}
			_ = (&http.Server{Handler: handler, ReadHeaderTimeout: time.Second}).Serve(l)
		}()
		return client, nil
	}
}

// oneConn is a listener that accepts a single connection.
type oneConn struct {
	conn net.Conn
	done chan struct{}
	once bool
}

func (l *oneConn) Accept() (net.Conn, error) {
	if !l.once {
		l.once = true
		return l.conn, nil
	}
	return nil, net.ErrClosed
}

func (l *oneConn) Close() error { return nil }

func (l *oneConn) Addr() net.Addr { return &net.TCPAddr{} }

// User headers override the defaults, and redirects are followed only within the Pod.
func TestHTTPProbe(t *testing.T) {
	var headers []string
	handler := http.NewServeMux()
	for path, to := range map[string]string{"/login": "/in", "/broken": "/down", "/away": "http://example.com/", "/port": "http://127.0.0.1:81/in", "/round": "/round"} {
		handler.Handle(path, http.RedirectHandler(to, http.StatusFound))
	}
	handler.HandleFunc("/in", func(_ http.ResponseWriter, r *http.Request) {
		headers = append(headers, strings.Join(r.Header["User-Agent"], "+")+" "+strings.Join(r.Header["Accept"], "+"))
	})
	var dialed []string
	c := corev1.Container{Name: "c"}
	target := Target{Driver: dialDriver{dial: func(network, address string) (net.Conn, error) {
		dialed = append(dialed, address)
		return serve(handler)(network, address)
	}}, Pod: &corev1.Pod{Spec: corev1.PodSpec{Containers: []corev1.Container{c}}}, Container: &c}
	for path, ok := range map[string]bool{"/login": true, "/broken": false, "/away": true, "/port": true, "/round": false} {
		get := &corev1.HTTPGetAction{Path: path, Port: intstr.FromInt32(80), HTTPHeaders: []corev1.HTTPHeader{{Name: "user-agent", Value: "mine"}}}
		if err := target.httpGet(t.Context(), get); (err == nil) != ok {
			t.Errorf("httpGet(%s) = %v, want success: %t", path, err, ok)
		}
	}
	if len(headers) != 2 || headers[0] != "mine */*" {
		t.Errorf("headers = %q, want two requests with the user's User-Agent and the default Accept", headers)
	}
	for _, address := range dialed {
		if !strings.HasPrefix(address, "127.0.0.1:") {
			t.Errorf("dialed %s, want only 127.0.0.1", address)
		}
	}
}

// dialDriver is a driver that implements only Dial.
type dialDriver struct {
	container.Driver
	dial func(network, address string) (net.Conn, error)
}

func (d dialDriver) Dial(_ context.Context, _, network, address string) (net.Conn, error) {
	return d.dial(network, address)
}

// The kubelet probes from the node, so a Pod's author can use a probe to reach the node's loopback
// interface and its neighbors. skein must probe from inside the Pod.
func TestProbeResolvesHostInsidePod(t *testing.T) {
	c := corev1.Container{Name: "c"}
	pod := &corev1.Pod{Spec: corev1.PodSpec{HostAliases: []corev1.HostAlias{{IP: "192.0.2.9", Hostnames: []string{"billing"}}}}}
	pod.UID = "uid"
	target := Target{Pod: pod, Container: &c, Addr: "10.1.0.5", Resolv: "nameserver 192.0.2.53\nsearch shop.svc.cluster.local\noptions ndots:5\n"}
	for host, want := range map[string]string{
		"": "10.1.0.5:80", "127.0.0.1": "127.0.0.1:80", "localhost": "127.0.0.1:80", "192.0.2.7": "192.0.2.7:80", "billing": "192.0.2.9:80",
		"db": "192.0.2.10:80", "db.shop.svc.cluster.local.": "192.0.2.10:80", "nobody": "no such name",
	} {
		t.Run(host, func(t *testing.T) {
			var got string
			target.Driver = dialDriver{dial: func(network, address string) (net.Conn, error) {
				if network == "udp" {
					if address != "192.0.2.53:53" {
						t.Errorf("queried nameserver %s, want the Pod's", address)
					}
					return nameserver(t, "db.shop.svc.cluster.local.", "192.0.2.10"), nil
				}
				got = address
				return serve(http.NotFoundHandler())(network, address)
			}}
			probes := map[string]*corev1.Probe{
				"tcp":  {ProbeHandler: corev1.ProbeHandler{TCPSocket: &corev1.TCPSocketAction{Host: host, Port: intstr.FromInt32(80)}}},
				"http": {ProbeHandler: corev1.ProbeHandler{HTTPGet: &corev1.HTTPGetAction{Host: host, Port: intstr.FromInt32(80)}}},
			}
			for name, probe := range probes {
				got = ""
				if err := target.Check(t.Context(), probe); got != want && (err == nil || !strings.Contains(err.Error(), want)) {
					t.Errorf("%s probe dialed %q, err %v; want %s", name, got, err, want)
				}
			}
		})
	}
}

// nameserver answers a single query. It resolves only name.
func nameserver(t *testing.T, name, addr string) net.Conn {
	client, peer := net.Pipe()
	t.Cleanup(func() { peer.Close() })
	go func() {
		server := dns.Conn{Conn: peer}
		query, err := server.ReadMsg()
		if err != nil {
			return
		}
		reply := new(dns.Msg).SetRcode(query, dns.RcodeNameError)
		if query.Question[0].Name == name {
			reply.SetReply(query)
			reply.Answer = []dns.RR{&dns.A{Hdr: dns.RR_Header{Name: name, Rrtype: dns.TypeA, Class: dns.ClassINET}, A: net.ParseIP(addr)}}
		}
		_ = server.WriteMsg(reply)
	}()
	return client
}

// A failing command writes to stderr while a copy from its stdout is blocked. The stderr output
// must not be lost.
func TestLimitedBufferConcurrentStreams(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var out limitedBuffer
		stdout, writer := io.Pipe()
		copied := make(chan struct{})
		go func() {
			defer close(copied)
			_, _ = io.Copy(&out, stdout)
		}()
		synctest.Wait() // the copy is blocked on stdout
		_, _ = io.WriteString(&out, "no such table")
		_ = writer.Close()
		<-copied
		if got := out.String(); got != "no such table" {
			t.Errorf("output = %q, want the error message", got)
		}

		_, _ = io.Copy(&out, strings.NewReader(strings.Repeat("x", 2*maxOutput)))
		if len(out.String()) != maxOutput {
			t.Errorf("kept %d bytes, want maxOutput", len(out.String()))
		}
	})
}
