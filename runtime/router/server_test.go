package router

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"net/netip"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/google/go-cmp/cmp"

	"github.com/skein-dev/skein/internal/network/route"
	"github.com/skein-dev/skein/internal/network/routestats"
)

func TestDrain(t *testing.T) {
	inVirtualTime(t, Config{}, func(t *testing.T, f *fixture) {
		f.expose(route.Options{}, f.rawPod(webSocketEcho))
		socket := f.openWebSocket("")
		f.expose(route.Options{}, f.pod(func(_ http.ResponseWriter, r *http.Request) { time.Sleep(must(time.ParseDuration(r.URL.RawQuery))) }))
		busy, idle, slow := f.open(rawGet("/?0")), f.open(rawGet("/?0")), f.open("GET /?0 HTTP/1.1\r\n")
		busy.reply()
		idle.reply()
		long := make(chan reply, 2)
		for _, http2 := range []bool{false, true} {
			f.want(readReply(f.newClient(http2).RoundTrip(newRequest("GET", "/?0", nil))), 200) // stays idle
			go func() { long <- readReply(f.newClient(http2).RoundTrip(newRequest("GET", "/?30s", nil))) }()
		}
		synctest.Wait()

		drained := make(chan error, 1)
		go func() { drained <- f.Drain(t.Context()) }()
		time.Sleep(time.Second)
		if _, err := f.connect(f.plain); err == nil {
			t.Error("a new connection was accepted")
		}
		busy.send(rawGet("/?0"))
		if h := busy.header(); !strings.Contains(h, " 200 ") || !strings.Contains(h, "Connection: close") {
			t.Errorf("response on an open connection, want 200 with Connection: close:\n%s", h)
		}
		time.Sleep(2 * drainGrace)
		slow.send("Host: " + site + "\r\n\r\n")
		f.want(slow.reply(), 200)
		f.want(<-long, 200)
		f.want(<-long, 200)

		ctx, cancel := context.WithTimeout(t.Context(), 10*time.Second)
		defer cancel()
		if err := f.Drain(ctx); !errors.Is(err, context.DeadlineExceeded) || len(drained) > 0 || f.Stats().Connections != 1 || !socket.echoes() {
			t.Fatalf("with an open WebSocket: Drain = %v with %d connections, want a timeout and a working WebSocket", err, f.Stats().Connections)
		}
		socket.Close()
		if err := <-drained; err != nil {
			t.Error(err)
		}
	})
}

func TestUpdatesAreAtomic(t *testing.T) {
	t.Parallel()
	f := newFixture(t, Config{})
	pods := []netip.AddrPort{f.pod(echo("a")), f.pod(echo("b"))}
	f.expose(route.Options{}, pods[0])
	var clients sync.WaitGroup
	for i := range 4 {
		client := f.newClient(i%2 == 0)
		clients.Go(func() {
			for j := range 100 {
				r := newRule(route.Prefix, "/", fmt.Sprint("web", j%3), route.Options{})
				f.Apply(&Update{
					Reset: true, Hosts: map[string]*Host{site: {Rules: []route.Rule{r}}},
					Backends: map[string]*Backend{r.Backend(): {Endpoints: pods[j%2:][:1]}},
				})
				f.want(readReply(client.RoundTrip(newRequest("POST", "/", strings.NewReader("order")))), 200)
			}
		})
	}
	clients.Wait()
}

func TestStatsAndAccessLog(t *testing.T) {
	var log bytes.Buffer
	inVirtualTime(t, Config{AccessLog: &log}, func(t *testing.T, f *fixture) {
		pod := f.pod(func(w http.ResponseWriter, r *http.Request) {
			time.Sleep(20 * time.Millisecond)
			echo("a")(w, r)
		})
		f.expose(route.Options{}, pod)
		f.get("/unlogged")
		synctest.Wait()
		f.apply(Update{Settings: &Settings{AccessLog: true}})
		start := time.Now()
		f.do("POST", "/a?token=secret", strings.NewReader("body"), "User-Agent: \"\u009b")
		synctest.Wait()
		f.apply(Update{Settings: &Settings{}})
		f.setRules(newRule(route.Prefix, "/", "web", route.Options{MaxBodyBytes: 9}), newRule(route.Prefix, "/unused", "web", route.Options{}))
		f.setBackend(Backend{})
		f.get("/")
		f.get("http://random1.test/")
		f.get("http://random2.test/")
		synctest.Wait()

		want := routestats.Stats{
			Started: f.started, Backends: map[string]routestats.Backend{web: {Requests: 3, LastUsed: time.Now()}},
			Routes: []routestats.Route{{Requests: map[int]uint64{404: 2}, Latency: [13]uint64{2}, SentBytes: 20}, {
				Host: site, Path: "/", Namespace: "ns", Ingress: "ing", Service: "web", Requests: map[int]uint64{200: 2, 503: 1},
				Latency: [13]uint64{0: 1, 3: 2}, LatencySum: 40 * time.Millisecond, ReceivedBytes: 4, SentBytes: 24,
				LastError: errNoEndpoints.text, LastErrorTime: time.Now(), RecentRequests: 1, RecentFailures: 1,
				History: routestats.History{Requests: []uint32{3}, Failures: []uint32{1}},
			}},
		}
		if diff := cmp.Diff(want, f.Stats()); diff != "" {
			t.Errorf("Stats (-want +got):\n%s", diff)
		}
		var got accessEntry
		if err := json.Unmarshal(log.Bytes(), &got); err != nil {
			t.Fatalf("decode the access log: %v:\n%s", err, &log)
		}
		wantEntry := accessEntry{
			Time: start.UTC(), Method: "POST", Scheme: "http", Host: site, Path: "/a", Protocol: "HTTP/1.1", Status: 200, Seconds: 0.02,
			ReceivedBytes: 4, SentBytes: 4, UserAgent: `"%C2%9B`, Namespace: "ns", Ingress: "ing", Service: "web", Endpoint: pod.String(),
		}
		if got != wantEntry {
			t.Errorf("logged %+v, want %+v", got, wantEntry)
		}
	})
}

func TestRecentFailures(t *testing.T) {
	inVirtualTime(t, Config{}, func(t *testing.T, f *fixture) {
		check := func(when string, status, n, requests, failures int) {
			t.Helper()
			for range n {
				f.want(f.get(fmt.Sprint("/?", status)), status)
			}
			synctest.Wait()
			if r := f.Stats().Routes[0]; r.RecentRequests != requests || r.RecentFailures != failures {
				t.Errorf("%s: %d of %d requests failed, want %d of %d", when, r.RecentFailures, r.RecentRequests, failures, requests)
			}
		}
		f.expose(route.Options{}, netip.MustParseAddrPort("192.0.2.99:81"))
		check("wrong port", 502, 3, 3, 3)
		time.Sleep(recentWindow)
		check("no traffic", 0, 0, 0, 0)
		check("more traffic", 502, 2*recentRequests, recentRequests, recentRequests)
		f.expose(route.Options{}, f.pod(func(w http.ResponseWriter, r *http.Request) {
			if r.URL.RawQuery == "502" {
				panic(http.ErrAbortHandler)
			}
			w.WriteHeader(http.StatusServiceUnavailable)
		}))
		check("port fixed", 0, 0, 0, 0)
		check("no response", 502, 1, 1, 1)
		check("application errors", 503, recentRequests, recentRequests, 0)
	})
}

// BenchmarkApply changes one host and one backend among 10,000.
func BenchmarkApply(b *testing.B) {
	s := New(Config{})
	add := func(u *Update, i, version int) *Update {
		r := newRule(route.Prefix, fmt.Sprint("/", version), fmt.Sprint("web", i), route.Options{})
		u.Hosts[fmt.Sprint(i, ".test")] = &Host{Rules: []route.Rule{r}}
		u.Backends[r.Backend()] = &Backend{Endpoints: []netip.AddrPort{netip.AddrPortFrom(netip.MustParseAddr("192.0.2.1"), uint16(version))}}
		return u
	}
	empty := func() *Update { return &Update{Hosts: map[string]*Host{}, Backends: map[string]*Backend{}} }
	for i := range 10_000 {
		s.Apply(add(empty(), i, 0))
	}
	for i := 1; b.Loop(); i++ {
		s.Apply(add(empty(), i%10_000, i))
	}
}

// BenchmarkRequest is meant for profiling. Its time includes the client and the backend.
func BenchmarkRequest(b *testing.B) {
	f := newFixture(b, Config{})
	f.expose(route.Options{}, f.rawPod(func(c *wire, header string) {
		for ; header != ""; header = c.header() {
			c.send("HTTP/1.1 200 OK\r\nContent-Type: text/plain\r\nContent-Length: 3\r\n\r\nok\n")
		}
	}))
	request := rawGet("/")
	b.SetParallelism(16)
	b.RunParallel(func(pb *testing.PB) {
		for c := f.open(""); pb.Next(); {
			c.send(request)
			c.header()
			if c.line() != "ok\n" {
				b.Error("request failed")
				return
			}
		}
	})
}
