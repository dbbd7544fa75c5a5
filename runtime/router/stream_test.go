package router

import (
	"bufio"
	"fmt"
	"io"
	"net/http"
	"net/netip"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/skein-dev/skein/internal/dev/testtier"
	"github.com/skein-dev/skein/internal/network/route"
)

var handshake = rawGet("/ws", "Connection: Upgrade", "Upgrade: websocket", "Sec-WebSocket-Key: k", "Sec-WebSocket-Version: 13")

// webSocketEcho is a WebSocket echo backend that requires the header capitalization used in RFC
// 6455.
func webSocketEcho(c *wire, header string) {
	if !strings.Contains(header, "\r\nSec-WebSocket-Key: k\r\n") || !strings.Contains(header, "\r\nSec-WebSocket-Version: 13\r\n") {
		c.send("HTTP/1.1 400 Bad Request\r\n\r\n")
		return
	}
	c.send("HTTP/1.1 101 Switching Protocols\r\nConnection: Upgrade\r\nUpgrade: websocket\r\nSec-WebSocket-Accept: a\r\n\r\n")
	for line := c.line(); line != ""; line = c.line() {
		c.send(line)
	}
}

func (f *fixture) openWebSocket(early string) *wire {
	f.t.Helper()
	c := f.open(handshake + early)
	if h := c.header(); !strings.HasPrefix(h, "HTTP/1.1 101") || !strings.Contains(h, "\r\nSec-WebSocket-Accept: a\r\n") {
		f.t.Fatalf("handshake response, want 101 with Sec-WebSocket-Accept:\n%s", h)
	}
	return c
}

func (w *wire) echoes() bool {
	w.send("ping\n")
	return w.line() == "ping\n"
}

func TestWebSocket(t *testing.T) {
	inVirtualTime(t, Config{}, func(t *testing.T, f *fixture) {
		f.expose(route.Options{Protocol: route.H2C, ReadTimeout: time.Second}, f.rawPod(webSocketEcho))
		c := f.openWebSocket("early\n")
		if got := c.line(); got != "early\n" {
			t.Errorf(`data sent before the response was echoed as %q, want "early\n"`, got)
		}
		time.Sleep(24 * time.Hour)
		if !c.echoes() || f.Stats().Backends[web].Active != 1 {
			t.Errorf("a silent WebSocket was closed or is not active: %+v", f.Stats())
		}
		c.Close()
		synctest.Wait()
		if s := f.Stats(); s.Connections != 0 || s.Backends[web].Active != 0 || s.Routes[0].Requests[101] != 1 || s.Routes[0].SentBytes != 11 {
			t.Errorf("stats after closing = %+v, want no connections and one finished upgrade with 11 bytes sent", s)
		}
	})
}

func TestWebSocketsSurviveChanges(t *testing.T) {
	t.Parallel()
	f := newFixture(t, Config{})
	pod := f.rawPod(webSocketEcho)
	f.expose(route.Options{}, pod)
	sockets := make([]*wire, testtier.Size(100, 1000, 1000))
	for i := range sockets {
		sockets[i] = f.openWebSocket("")
	}
	for i, c := range sockets {
		switch i % 4 {
		case 0:
			f.setRules(newRule(route.Prefix, fmt.Sprint("/", i), "other", route.Options{}))
		case 1:
			f.setBackend(Backend{})
		case 2:
			f.apply(Update{Reset: true})
		case 3:
			f.expose(route.Options{}, pod)
		}
		if !c.echoes() {
			t.Fatalf("WebSocket broke after change %d", i)
		}
	}
	for i, c := range sockets {
		if !c.echoes() {
			t.Fatalf("WebSocket %d broke", i)
		}
	}
}

func TestUpgradeToHTTP2IsRemoved(t *testing.T) {
	t.Parallel()
	f := newFixture(t, Config{})
	f.expose(route.Options{}, f.pod(echo("a")))
	for _, protocol := range []string{"h2c", "websocket, H2C"} {
		f.want(f.open(rawGet("/", "Connection: Upgrade", "Upgrade: "+protocol, "HTTP2-Settings: AA")).reply(), 200,
			"Got-Upgrade: ", "Got-Http2-Settings: ")
	}
}

func TestGRPC(t *testing.T) {
	inVirtualTime(t, Config{}, func(t *testing.T, f *fixture) {
		handler := func(w http.ResponseWriter, r *http.Request) {
			if r.URL.Path == "/unknown" || r.ProtoMajor != 2 || r.Header.Get("Te") != "trailers" {
				w.Header().Set("Grpc-Status", "12")
				return
			}
			if r.URL.Path == "/crash" {
				time.Sleep(time.Second)
				panic(http.ErrAbortHandler)
			}
			for s := bufio.NewScanner(r.Body); s.Scan() && s.Text() != "stop"; {
				fmt.Fprintln(w, s.Text())
				w.(http.Flusher).Flush()
			}
			w.Header().Set(http.TrailerPrefix+"Grpc-Status", "0")
		}
		f.expose(route.Options{})
		headers := []string{"Content-Type: application/grpc", "Te: trailers"}
		for protocol, pod := range map[route.Protocol]netip.AddrPort{route.H2C: f.pod(handler), route.H2: f.tlsPod("h2", handler)} {
			f.setBackend(Backend{Protocol: protocol, Endpoints: []netip.AddrPort{pod}})
			client := f.newClient(true)
			body, send := io.Pipe()
			time.AfterFunc(time.Hour, func() { fmt.Fprintln(send, "first") })
			res := must(client.RoundTrip(newRequest("POST", "/chat", body, headers...)))
			r := bufio.NewReader(res.Body)
			first, _ := r.ReadString('\n')
			time.Sleep(time.Hour)
			fmt.Fprint(send, "second\nstop\n") // the server ends the call while the client's side is open
			rest, err := io.ReadAll(r)
			if first != "first\n" || string(rest) != "second\n" || err != nil || res.Trailer.Get("Grpc-Status") != "0" {
				t.Errorf("%s: got %q, then %q, error %v and trailer %v; want both messages echoed and Grpc-Status 0", protocol, first, rest, err, res.Trailer)
			}
			send.Close()

			body, send = io.Pipe() // the client stays silent
			giveUp := time.AfterFunc(time.Minute, func() { send.CloseWithError(io.ErrNoProgress) })
			f.want(readReply(client.RoundTrip(newRequest("POST", "/crash", body, headers...))), 502)
			giveUp.Stop()

			// An error response without messages must remain a single frame, which the client
			// reports as length 0.
			res = must(client.RoundTrip(newRequest("POST", "/unknown", nil, headers...)))
			if res.Header.Get("Grpc-Status") != "12" || res.ContentLength != 0 {
				t.Errorf("%s: got %+v, want Grpc-Status 12 in the header and no body", protocol, res)
			}
		}
	})
}

func TestHTTPSBackend(t *testing.T) {
	t.Parallel()
	f := newFixture(t, Config{})
	f.expose(route.Options{Protocol: route.HTTPS}, f.tlsPod("http/1.1", echo("a")))
	f.want(f.get("/"), 200, "Got-Line: GET HTTP/1.1")
}

// forBothProtocols runs test in virtual time with an HTTP/1 and an HTTP/2 client.
func forBothProtocols(t *testing.T, test func(*testing.T, *fixture, *http.Transport)) {
	t.Parallel()
	for name, http2 := range map[string]bool{"HTTP1": false, "HTTP2": true} {
		t.Run(name, func(t *testing.T) {
			inVirtualTime(t, Config{}, func(t *testing.T, f *fixture) { test(t, f, f.newClient(http2)) })
		})
	}
}

func TestSlowTransfersComplete(t *testing.T) {
	forBothProtocols(t, func(t *testing.T, f *fixture, client *http.Transport) {
		f.expose(route.Options{}, f.pod(func(w http.ResponseWriter, r *http.Request) {
			w.Header().Set("Content-Length", "5")
			for _, b := range must(io.ReadAll(r.Body)) {
				w.Write([]byte{b})
				w.(http.Flusher).Flush()
				time.Sleep(10 * time.Minute)
			}
		}))
		body, send := io.Pipe()
		go func() {
			for range 5 {
				time.Sleep(clientTimeout - time.Second)
				io.WriteString(send, "x")
			}
			send.Close()
		}()
		res := must(client.RoundTrip(newRequest("POST", "/", body)))
		start := time.Now()
		for i := range 5 {
			if _, err := io.ReadFull(res.Body, make([]byte, 1)); err != nil || time.Since(start) != time.Duration(i)*10*time.Minute {
				t.Fatalf("byte %d arrived after %v with error %v, want one byte every 10 minutes", i, time.Since(start), err)
			}
		}
		res.Body.Close()
	})
}

func TestFullDuplex(t *testing.T) {
	forBothProtocols(t, func(t *testing.T, f *fixture, client *http.Transport) {
		f.expose(route.Options{}, f.pod(func(w http.ResponseWriter, r *http.Request) {
			http.NewResponseController(w).EnableFullDuplex()
			for w.(http.Flusher).Flush(); ; w.(http.Flusher).Flush() {
				if _, err := io.CopyN(w, r.Body, 1); err != nil {
					return
				}
			}
		}))
		body, send := io.Pipe()
		res := must(client.RoundTrip(newRequest("POST", "/", body)))
		for _, want := range []string{"a", "b"} {
			io.WriteString(send, want)
			if got, err := io.ReadAll(io.LimitReader(res.Body, 1)); string(got) != want {
				t.Fatalf("got %q, %v; want %q", got, err, want)
			}
		}
		send.Close()
		f.want(readReply(res, nil), 200)
	})
}

func TestStalledClients(t *testing.T) {
	forBothProtocols(t, func(t *testing.T, f *fixture, client *http.Transport) {
		f.expose(route.Options{}, f.pod(func(w http.ResponseWriter, r *http.Request) {
			// Without a length, ReverseProxy flushes on another goroutine. That one may wait for a mutex
			// behind the stalled write, which would stop virtual time.
			w.Header().Set("Content-Length", "1000000000")
			for _, err := io.Copy(io.Discard, r.Body); err == nil; {
				_, err = w.Write(make([]byte, 32<<10))
			}
		}))
		body, send := io.Pipe()
		defer send.Close()
		go io.WriteString(send, "x")
		f.want(readReply(client.RoundTrip(newRequest("POST", "/", body))), 408)

		res := must(client.RoundTrip(newRequest("GET", "/", nil)))
		defer res.Body.Close()
		time.Sleep(clientTimeout - time.Second)
		before := f.Stats().Backends[web].Active
		time.Sleep(clientTimeout)
		if after := f.Stats().Backends[web].Active; before != 1 || after != 0 {
			t.Errorf("active requests of a client that does not read: %d, then %d; want 1, then 0", before, after)
		}
	})
}

func TestStalledConnectionsAreClosed(t *testing.T) {
	inVirtualTime(t, Config{}, func(t *testing.T, f *fixture) {
		f.expose(route.Options{}, f.rawPod(func(c *wire, _ string) {
			c.send("HTTP/1.1 403 Forbidden\r\nContent-Length: 0\r\n\r\n")
			io.Copy(io.Discard, c)
		}))
		f.open("GET / HTTP/1.1\r\nHost:")
		defer must(f.connect(f.safe)).Close()
		for host, status := range map[string]int{site: 403, "unknown": 404} { // both respond without the body
			f.want(f.open("POST / HTTP/1.1\r\nHost: "+host+"\r\nContent-Length: 10\r\n\r\nx").reply(), status)
		}
		time.Sleep(headerTimeout + time.Second)
		if n := f.Stats().Connections; n != 0 {
			t.Errorf("%d connections are still open, want none", n)
		}
	})
}

func TestBackendTimeouts(t *testing.T) {
	forBothProtocols(t, func(t *testing.T, f *fixture, client *http.Transport) {
		pod := f.rawPod(func(c *wire, header string) {
			if strings.HasPrefix(header, "GET /partial") {
				c.send("HTTP/1.1 200 OK\r\nContent-Length: 2\r\n\r\nx")
			}
			time.Sleep(30 * time.Minute)
		})
		for _, tt := range []struct {
			options route.Options
			request *http.Request
			status  int
			after   time.Duration
		}{
			{route.Options{}, newRequest("GET", "/", nil), 504, defaultBackendTimeout},
			{route.Options{ReadTimeout: 5 * time.Minute}, newRequest("GET", "/", nil), 504, 5 * time.Minute},
			{route.Options{ReadTimeout: time.Second}, newRequest("GET", "/partial", nil), 200, time.Second},
			{route.Options{SendTimeout: time.Second}, newRequest("POST", "/", strings.NewReader(strings.Repeat("x", 1<<20))), 504, time.Second},
		} {
			f.expose(tt.options, pod)
			start := time.Now()
			r := readReply(client.RoundTrip(tt.request))
			if d := time.Since(start); r.status != tt.status || (r.err != nil) != (tt.status == 200) || d.Truncate(time.Second) != tt.after {
				t.Errorf("%+v: got status %d and error %v after %v, want the listed status and delay", tt, r.status, r.err, d)
			}
		}
	})
}

func TestExpectContinue(t *testing.T) {
	inVirtualTime(t, Config{}, func(t *testing.T, f *fixture) {
		f.expose(route.Options{}, f.pod(func(w http.ResponseWriter, r *http.Request) {
			if r.URL.Path == "/denied" {
				w.WriteHeader(http.StatusForbidden)
				return
			}
			echo("a")(w, r)
		}))
		const rest = " HTTP/1.1\r\nHost: " + site + "\r\nExpect: 100-continue\r\nContent-Length: 1\r\n\r\n"
		f.want(f.open("PUT /denied"+rest).reply(), 403)
		c := f.open("PUT /" + rest)
		f.want(c.reply(), 100)
		go c.send("x")
		r := c.reply()
		if r.status == 100 { // both the backend and net/http may send one
			r = c.reply()
		}
		f.want(r, 200, "Pod: a")
	})
}

func TestClientDisconnectCancelsRequest(t *testing.T) {
	inVirtualTime(t, Config{}, func(t *testing.T, f *fixture) {
		canceled := make(chan time.Time)
		f.expose(route.Options{}, f.pod(func(_ http.ResponseWriter, r *http.Request) {
			<-r.Context().Done()
			canceled <- time.Now()
		}))
		for leaveAfter, want := range map[time.Duration]time.Duration{0: lingerTimeout, time.Second: 0} {
			c := f.open(rawGet("/"))
			time.Sleep(leaveAfter)
			c.Close()
			left := time.Now()
			if got := (<-canceled).Sub(left); got != want {
				t.Errorf("client left after %v: canceled %v later, want %v", leaveAfter, got, want)
			}
		}
		synctest.Wait()
		if r := f.Stats().Routes[0]; r.Requests[statusClientClosed] != 2 || r.LastError != "" {
			t.Errorf("route stats = %+v, want two requests with status 499 and no error", r)
		}
	})
}
