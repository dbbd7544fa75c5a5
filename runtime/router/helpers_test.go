package router

import (
	"bufio"
	"context"
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"encoding/pem"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/netip"
	"strings"
	"sync"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"github.com/skein-dev/skein/internal/network/route"
)

const (
	site = "site.test"
	web  = "ns/web:80"
)

// A fixture is a router with its clients and backends, on loopback or on an in-memory network.
type fixture struct {
	*Server
	t           testing.TB
	plain, safe netip.AddrPort // the HTTP and HTTPS listeners
	memory      *memoryNetwork
}

func newFixture(t testing.TB, config Config) *fixture {
	config.AllowLoopback = true
	return (&fixture{Server: New(config), t: t}).start()
}

// inVirtualTime runs test on an in-memory network.
func inVirtualTime(t *testing.T, config Config, test func(*testing.T, *fixture)) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		f := &fixture{Server: New(config), t: t, memory: &memoryNetwork{listeners: map[string]*memoryListener{}}}
		f.dial = func(_ *net.Dialer, ctx context.Context, _, address string) (net.Conn, error) {
			return f.memory.dial(ctx, address)
		}
		t.Cleanup(func() { time.Sleep(time.Hour) }) // lets all timers and goroutines end
		test(t, f.start())
	})
}

func (f *fixture) start() *fixture {
	plain, safe := f.listen(), f.listen()
	f.plain = addrOf(plain)
	f.safe = addrOf(safe)
	go f.Serve(plain, "")
	go f.ServeTLS(safe, "")
	f.t.Cleanup(f.Close)
	return f
}

func addrOf(l net.Listener) netip.AddrPort { return netip.MustParseAddrPort(l.Addr().String()) }

func must[T any](v T, err error) T {
	if err != nil {
		panic(err)
	}
	return v
}

func (f *fixture) listen() (l net.Listener) {
	if f.memory != nil {
		l = f.memory.listen()
	} else {
		l = must(net.Listen("tcp", "127.0.0.1:0"))
	}
	f.t.Cleanup(func() { l.Close() })
	return l
}

func (f *fixture) connect(addr netip.AddrPort) (c net.Conn, err error) {
	if f.memory != nil {
		c, err = f.memory.dial(context.Background(), addr.String())
	} else if c, err = net.Dial("tcp", addr.String()); err == nil {
		c.SetDeadline(time.Now().Add(2 * time.Minute))
	}
	return c, err
}

func (f *fixture) serveOn(l net.Listener, handler http.HandlerFunc) netip.AddrPort {
	s := &http.Server{Handler: handler, Protocols: new(http.Protocols)}
	s.Protocols.SetHTTP1(true)
	s.Protocols.SetHTTP2(true)
	s.Protocols.SetUnencryptedHTTP2(true)
	go s.Serve(l)
	f.t.Cleanup(func() { s.Close() })
	return addrOf(l)
}

// pod starts a backend.
func (f *fixture) pod(handler http.HandlerFunc) netip.AddrPort { return f.serveOn(f.listen(), handler) }

func (f *fixture) tlsPod(protocol string, handler http.HandlerFunc) netip.AddrPort {
	data := newCertificate("pod").Data
	cert := must(tls.X509KeyPair(data["tls.crt"], data["tls.key"]))
	config := &tls.Config{Certificates: []tls.Certificate{cert}, NextProtos: []string{protocol}}
	return f.serveOn(tls.NewListener(f.listen(), config), handler)
}

// rawPod starts a backend that calls serve with each connection and the header of its first
// request.
func (f *fixture) rawPod(serve func(c *wire, header string)) netip.AddrPort {
	l := f.listen()
	go func() {
		for {
			c, err := l.Accept()
			if err != nil {
				return
			}
			go func() {
				defer c.Close()
				w := &wire{c, bufio.NewReader(c)}
				serve(w, w.header())
			}()
		}
	}()
	return addrOf(l)
}

// echo returns a handler that echoes the request's body and headers, and sets the Pod header to
// name.
func echo(name string) http.HandlerFunc {
	return func(w http.ResponseWriter, r *http.Request) {
		body, err := io.ReadAll(r.Body)
		if err != nil {
			return
		}
		for k, v := range r.Header {
			w.Header()["Got-"+k] = v
		}
		for k, v := range map[string]string{"Pod": name, "Got-Target": r.RequestURI, "Got-Host": r.Host, "Got-Line": r.Method + " " + r.Proto} {
			w.Header().Set(k, v)
		}
		w.Write(body)
	}
}

func (f *fixture) apply(u Update) {
	f.t.Helper()
	if err := f.Apply(&u); err != nil {
		f.t.Fatal(err)
	}
}

func newRule(typ route.PathType, path, service string, o route.Options) route.Rule {
	return route.Rule{Type: typ, Path: path, Namespace: "ns", Ingress: "ing", Service: service, Port: "80", Options: o}
}

func (f *fixture) setRules(rules ...route.Rule) {
	f.apply(Update{Hosts: map[string]*Host{site: {Rules: rules}}})
}

func (f *fixture) setBackend(b Backend) { f.apply(Update{Backends: map[string]*Backend{web: &b}}) }

// expose routes every path of site to the endpoints.
func (f *fixture) expose(o route.Options, endpoints ...netip.AddrPort) {
	f.setRules(newRule(route.Prefix, "/", "web", o))
	f.setBackend(Backend{Endpoints: endpoints})
}

// newClient returns a client that sends all requests to the router.
func (f *fixture) newClient(http2 bool) *http.Transport {
	t := &http.Transport{
		Protocols: new(http.Protocols), DisableCompression: true, TLSClientConfig: &tls.Config{InsecureSkipVerify: true},
		MaxIdleConnsPerHost: 100,
		DialContext: func(_ context.Context, _, addr string) (net.Conn, error) {
			if strings.HasSuffix(addr, ":443") {
				return f.connect(f.safe)
			}
			return f.connect(f.plain)
		},
	}
	t.Protocols.SetHTTP1(!http2)
	t.Protocols.SetHTTP2(http2)
	t.Protocols.SetUnencryptedHTTP2(http2)
	f.t.Cleanup(t.CloseIdleConnections)
	return t
}

// A reply is a complete response. Its status is 0 if the request failed.
type reply struct {
	http.Header
	status int
	body   string
	err    error
}

func readReply(res *http.Response, err error) reply {
	if err != nil {
		return reply{err: err}
	}
	defer res.Body.Close()
	body, err := io.ReadAll(res.Body)
	return reply{res.Header, res.StatusCode, string(body), err}
}

// newRequest returns a request for a URL, or for a path on site. Headers have the form "Name:
// value".
func newRequest(method, url string, body io.Reader, headers ...string) *http.Request {
	if strings.HasPrefix(url, "/") {
		url = "http://" + site + url
	}
	r := must(http.NewRequest(method, url, body))
	for _, h := range headers {
		name, value, _ := strings.Cut(h, ": ")
		r.Header.Add(name, value)
	}
	return r
}

func (f *fixture) do(method, url string, body io.Reader, headers ...string) reply {
	c := f.newClient(false)
	defer c.CloseIdleConnections()
	return readReply(c.RoundTrip(newRequest(method, url, body, headers...)))
}

func (f *fixture) get(url string, headers ...string) reply { return f.do("GET", url, nil, headers...) }

// want checks the status and headers of a reply. Headers have the form "Name: value", and an empty
// value means that the header must be absent.
func (f *fixture) want(r reply, status int, headers ...string) {
	f.t.Helper()
	if r.status != status || r.err != nil {
		f.t.Errorf("got status %d, error %v; want %d", r.status, r.err, status)
	}
	for _, h := range headers {
		name, want, _ := strings.Cut(h, ": ")
		if got := strings.Join(r.Values(name), "|"); got != want {
			f.t.Errorf("%s = %q, want %q", name, got, want)
		}
	}
}

// A wire is a connection on which a test reads and writes raw HTTP/1.
type wire struct {
	net.Conn
	r *bufio.Reader
}

func (f *fixture) open(text string) *wire {
	c := must(f.connect(f.plain))
	f.t.Cleanup(func() { c.Close() })
	w := &wire{c, bufio.NewReader(c)}
	w.send(text)
	return w
}

func (w *wire) send(text string) { io.WriteString(w, text) }
func (w *wire) reply() reply     { return readReply(http.ReadResponse(w.r, nil)) }

func (w *wire) line() string {
	s, _ := w.r.ReadString('\n')
	return s
}

func (w *wire) header() (text string) {
	for {
		line := w.line()
		text += line
		if len(line) <= 2 {
			return text
		}
	}
}

func rawGet(target string, headers ...string) string {
	return strings.Join(append([]string{"GET " + target + " HTTP/1.1", "Host: " + site}, headers...), "\r\n") + "\r\n\r\n"
}

func newCertificate(name string) *Secret {
	key := must(ecdsa.GenerateKey(elliptic.P256(), rand.Reader))
	template := &x509.Certificate{DNSNames: []string{name}, NotAfter: time.Now().Add(time.Hour)}
	der := must(x509.CreateCertificate(rand.Reader, template, template, key.Public(), key))
	return &Secret{Data: map[string][]byte{
		"tls.crt": pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: der}),
		"tls.key": pem.EncodeToMemory(&pem.Block{Type: "PRIVATE KEY", Bytes: must(x509.MarshalPKCS8PrivateKey(key))}),
	}}
}

func (f *fixture) setDefaultCertificate() {
	f.apply(Update{Settings: &Settings{DefaultCertificate: "default"}, Secrets: map[string]*Secret{"default": newCertificate("default")}})
}

func prefixes(list ...string) (all []netip.Prefix) {
	for _, s := range list {
		all = append(all, netip.MustParsePrefix(s))
	}
	return all
}

// A memoryNetwork is an in-memory network. Connections to a closed listener are refused, and
// connections to a listener that does not call Accept time out.
type memoryNetwork struct {
	mu        sync.Mutex
	listeners map[string]*memoryListener
}

type memoryListener struct {
	addr   net.Addr
	conns  chan net.Conn
	closed context.Context
	close  func()
}

func (n *memoryNetwork) listen() net.Listener {
	n.mu.Lock()
	defer n.mu.Unlock()
	l := &memoryListener{addr: &net.TCPAddr{IP: net.IPv4(192, 0, 2, byte(len(n.listeners)+1)), Port: 80}, conns: make(chan net.Conn)}
	l.closed, l.close = context.WithCancel(context.Background())
	n.listeners[l.addr.String()] = l
	return l
}

func (n *memoryNetwork) dial(ctx context.Context, address string) (net.Conn, error) {
	n.mu.Lock()
	l := n.listeners[address]
	n.mu.Unlock()
	if l == nil {
		return nil, fmt.Errorf("dial %s: %w", address, syscall.ECONNREFUSED)
	}
	client, server := net.Pipe()
	select {
	case l.conns <- server:
		return client, nil
	case <-l.closed.Done():
		return nil, fmt.Errorf("dial %s: %w", address, syscall.ECONNREFUSED)
	case <-ctx.Done():
		return nil, ctx.Err()
	}
}

func (l *memoryListener) Addr() net.Addr { return l.addr }
func (l *memoryListener) Close() error   { l.close(); return nil }

func (l *memoryListener) Accept() (net.Conn, error) {
	select {
	case c := <-l.conns:
		return c, nil
	case <-l.closed.Done():
		return nil, net.ErrClosed
	}
}

func newReader(s string) *bufio.Reader { return bufio.NewReader(strings.NewReader(s)) }
