package s3test

import (
	"io"
	"maps"
	"net"
	"net/http"
	"net/http/httptest"
	"net/http/httputil"
	"net/url"
	"sync"
	"testing"
)

// A Fault is a way in which a Proxy mishandles a request.
type Fault int

// The faults.
const (
	None        Fault = iota
	Unavailable       // 503
	Throttle          // 429 with Retry-After
	Reset             // the connection is reset before the store gets the request
	Stall             // the response stops halfway, and the connection stays open
	Truncate          // the connection is closed halfway through the response
	Lose              // the store handles the request, and the connection is reset
)

// A Proxy forwards requests to a store, and injects faults.
type Proxy struct {
	URL string

	store  http.Handler
	choose func(*http.Request) Fault

	mu       sync.Mutex // held during calls of choose
	injected map[Fault]int
}

// NewProxy starts a proxy that stops when the test ends. choose returns the fault for each request.
func NewProxy(t *testing.T, store string, choose func(*http.Request) Fault) *Proxy {
	t.Helper()
	target, err := url.Parse(store)
	if err != nil {
		t.Fatal(err)
	}
	p := &Proxy{choose: choose, injected: map[Fault]int{}, store: &httputil.ReverseProxy{Rewrite: func(r *httputil.ProxyRequest) {
		r.SetURL(target)
		r.Out.Host = r.In.Host // the signature covers it
	}}}
	server := httptest.NewServer(p)
	t.Cleanup(server.Close)
	p.URL = server.URL
	return p
}

// Injected returns how many requests have had each fault.
func (p *Proxy) Injected() map[Fault]int {
	p.mu.Lock()
	defer p.mu.Unlock()
	return maps.Clone(p.injected)
}

func (p *Proxy) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	p.mu.Lock()
	fault := p.choose(r)
	p.injected[fault]++
	p.mu.Unlock()
	switch fault {
	case None:
		p.store.ServeHTTP(w, r)
	case Unavailable:
		http.Error(w, "no backend is available", http.StatusServiceUnavailable)
	case Throttle:
		_, _ = io.Copy(io.Discard, r.Body) // otherwise the client may see a reset instead
		w.Header().Set("Retry-After", "1")
		http.Error(w, "slow down", http.StatusTooManyRequests)
	case Reset:
		reset(w)
	case Lose:
		p.store.ServeHTTP(httptest.NewRecorder(), r)
		reset(w)
	case Stall, Truncate:
		response := httptest.NewRecorder()
		p.store.ServeHTTP(response, r)
		if body := response.Body.Bytes(); len(body) > 0 {
			maps.Copy(w.Header(), response.Header())
			w.WriteHeader(response.Code)
			_, _ = w.Write(body[:len(body)/2])
			_ = http.NewResponseController(w).Flush()
		}
		if fault == Stall {
			<-r.Context().Done()
		}
		panic(http.ErrAbortHandler)
	}
}

func reset(w http.ResponseWriter) {
	conn, _, err := http.NewResponseController(w).Hijack()
	if err != nil {
		panic(http.ErrAbortHandler)
	}
	_ = conn.(*net.TCPConn).SetLinger(0)
	conn.Close()
}
