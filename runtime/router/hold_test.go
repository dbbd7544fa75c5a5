package router

import (
	"io"
	"net/http"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/skein-dev/skein/internal/network/route"
)

var heldBackend = Backend{Held: true, Wakeable: true}

func TestHeldUploadsFollowTheNewRoute(t *testing.T) {
	inVirtualTime(t, Config{}, func(t *testing.T, f *fixture) {
		for _, http2 := range []bool{false, true} {
			rule := newRule(route.Prefix, "/", "web", route.Options{})
			rule.Timeouts = &route.Timeouts{Request: time.Second}
			f.setRules(rule)
			f.setBackend(at(f.pod(echo("old"))))
			client := f.newClient(http2)
			f.want(readReply(client.RoundTrip(newRequest("GET", "/", nil))), 200)

			f.setBackend(heldBackend)
			upload := strings.Repeat("x", 2<<20)
			done := make(chan reply)
			go func() { done <- readReply(client.RoundTrip(newRequest("POST", "/", strings.NewReader(upload)))) }()
			time.Sleep(wakeTimeout - time.Second)

			start := time.Now()
			rule.Service = "next"
			f.setRules(rule)
			f.apply(Update{Backends: map[string]*Backend{web: nil, strings.Replace(web, "web", "next", 1): new(at(f.pod(echo("new"))))}})
			if r := <-done; r.body != upload || time.Since(start) > 0 {
				t.Errorf("HTTP/2 %t: got %d bytes after %v, want the upload at once", http2, len(r.body), time.Since(start))
			}
		}
	})
}

func TestHoldHasLimits(t *testing.T) {
	inVirtualTime(t, Config{}, func(t *testing.T, f *fixture) {
		f.expose(route.Options{})
		f.setBackend(heldBackend)
		start := time.Now()
		done := make(chan reply)
		for range maxWaitingPerBackend + 1 {
			go func() { done <- f.get("/") }()
		}

		waited := map[time.Duration]int{}
		for range maxWaitingPerBackend + 1 {
			f.want(<-done, 503, "Retry-After: 5")
			waited[time.Since(start)]++
		}
		if waited[0] != 1 || waited[wakeTimeout] != maxWaitingPerBackend {
			t.Errorf("got waits %v, want one refusal and otherwise wakeTimeout", waited)
		}
	})
}

func TestHeldAuthenticationService(t *testing.T) {
	inVirtualTime(t, Config{}, func(_ *testing.T, f *fixture) {
		f.protect(route.ForwardAuth{}, heldBackend)
		known := make(chan reply)
		stranger := make(chan reply)
		go func() { known <- f.get("/", loggedIn) }()
		go func() { stranger <- f.get("/") }()
		time.Sleep(2 * forwardAuthTimeout)

		f.protect(route.ForwardAuth{}, at(f.pod(sso)))
		f.want(<-known, 200)
		f.want(<-stranger, 401)
	})
}

func TestStreamsAreCounted(t *testing.T) {
	inVirtualTime(t, Config{}, func(t *testing.T, f *fixture) {
		responses := map[string]string{
			"/socket":   "101 Switching Protocols\r\nConnection: Upgrade\r\nUpgrade: websocket",
			"/events":   "200 OK\r\nContent-Type: text/event-stream",
			"/chunks":   "200 OK\r\nTransfer-Encoding: chunked",
			"/download": "200 OK\r\nContent-Length: 9",
		}
		f.expose(route.Options{}, f.rawPod(func(c *wire, header string) {
			c.send("HTTP/1.1 " + responses[strings.Fields(header)[1]] + "\r\n\r\n")
			time.Sleep(10 * time.Second)
		}))
		for path := range responses {
			c := f.open(rawGet(path, "Connection: Upgrade", "Upgrade: websocket"))
			go func() { _, _ = io.Copy(io.Discard, c.r) }()
		}
		expect := func(active, streams int64) {
			t.Helper()
			synctest.Wait()
			if got := f.Stats().Backends[web]; got.Active != active || got.Streams != streams {
				t.Errorf("got %+v, want %d active requests and %d streams", got, active, streams)
			}
		}

		expect(4, 2)
		f.setBackend(heldBackend)
		time.Sleep(streamAfter)
		expect(4, 3)
		time.Sleep(3 * clientTimeout)
		expect(0, 0)
	})
}

func TestHeldRequestsResumeInTurns(t *testing.T) {
	inVirtualTime(t, Config{}, func(t *testing.T, f *fixture) {
		f.expose(route.Options{})
		for latency, want := range map[time.Duration]time.Duration{time.Millisecond: 3 * time.Millisecond, 9 * time.Second: 9*time.Second + 2*resumeTurn} {
			f.setBackend(heldBackend)
			done := make(chan reply)
			for range 3 * maxResuming {
				go func() { done <- f.get("/") }()
			}
			synctest.Wait()

			start := time.Now()
			f.setBackend(at(f.pod(func(http.ResponseWriter, *http.Request) { time.Sleep(latency) })))
			for range 3 * maxResuming {
				f.want(<-done, 200)
			}
			if got := time.Since(start); got != want {
				t.Errorf("requests of %v each took %v in total, want %v", latency, got, want)
			}
		}
	})
}
