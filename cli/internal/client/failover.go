package client

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"slices"
	"sync"
	"time"

	"golang.org/x/sync/singleflight"

	"github.com/skein-dev/skein/internal/protocol/apiservers"
)

const (
	// headStart is how long the preferred server has to complete a handshake before the next one is
	// dialed too. The remaining servers follow at intervals of nextDial.
	headStart = 400 * time.Millisecond
	nextDial  = 100 * time.Millisecond
	// leaderSearchTimeout limits the search for a node that knows a leader.
	leaderSearchTimeout = 1500 * time.Millisecond
	// maxAttempts limits how often a repeatable request is sent.
	maxAttempts = 3
	// maxDials limits the connections that one request waits for. Concurrent requests may use up a
	// new connection's streams.
	maxDials = 10
)

// failover is a RoundTripper that sends requests to any server of a cluster. It verifies a server
// before it sends anything, and repeats only requests that are read-only or had no effect.
type failover struct {
	configured []string // HOST:PORT
	learns     bool
	path       string // of the cache file; empty if there is none
	switched   func(notice string)

	quick, lengthy pool
	dials          singleflight.Group

	mu      sync.Mutex
	known   knownServers // Last is always one of the candidates, or has answered in this process
	broken  string       // the server whose connection failed last; it is tried last
	learned bool         // a response has listed the servers
}

// A pool holds connections that share their timeouts.
type pool struct {
	name      string
	transport *http.Transport
	conns     []serverConn // guarded by failover.mu
}

type serverConn struct {
	*http.ClientConn
	address string
}

// newFailover returns a failover that dials with the settings of transport.
func newFailover(target Target, transport *http.Transport) (*failover, error) {
	f := &failover{learns: target.Learns(), switched: target.Switched}
	for _, server := range append([]string{target.GetServer()}, target.Only...) {
		address, err := ServerAddress(server)
		if err != nil {
			return nil, err
		}
		f.configured = append(f.configured, address)
	}
	if f.learns {
		f.path = knownPath(target.ClientContext)
		f.known = loadKnown(f.path)
	}
	if !slices.Contains(f.known.Learned, f.known.Last) {
		f.known.Last = f.configured[0]
	}
	f.lengthy = pool{name: "lengthy", transport: transport}
	f.quick = pool{name: "quick", transport: transport.Clone()}
	f.quick.transport.HTTP2 = &http.HTTP2Config{SendPingTimeout: quickPingInterval, PingTimeout: quickPingTimeout}
	return f, nil
}

// server returns the URL of the server in use.
func (f *failover) server() string {
	f.mu.Lock()
	defer f.mu.Unlock()
	return "https://" + f.known.Last
}

// candidates returns the addresses in the order in which to try them.
func (f *failover) candidates() []string {
	f.mu.Lock()
	defer f.mu.Unlock()
	var out []string
	for _, address := range slices.Concat([]string{f.known.Last}, f.configured, f.known.Learned) {
		if address != f.broken && !slices.Contains(out, address) {
			out = append(out, address)
		}
	}
	if f.broken != "" {
		out = append(out, f.broken)
	}
	return out
}

func (f *failover) RoundTrip(r *http.Request) (*http.Response, error) {
	p := &f.quick
	readOnly := isReadOnly(r)
	if isLengthy(r) {
		p = &f.lengthy
	}
	rewindable := r.GetBody != nil || r.Body == nil || r.Body == http.NoBody
	for attempt := 1; ; attempt++ {
		conn, err := f.reserve(r.Context(), p)
		if err != nil {
			if r.Body != nil {
				_ = r.Body.Close() // required of a RoundTripper
			}
			return nil, err
		}
		resp, err := conn.RoundTrip(f.address(r, conn.address))
		mayRepeat := rewindable && attempt < maxAttempts && r.Context().Err() == nil
		switch {
		case err != nil:
			if !readOnly || !mayRepeat {
				return nil, err
			}
			f.markBroken(conn.address)
		case resp.Header.Get(apiservers.HeaderNoLeader) == "":
			f.learn(resp.Header)
			return resp, nil
		case !mayRepeat || !f.findLeader(r.Context(), p, conn.address) || !readOnly && !hadNoEffect(resp):
			return resp, nil // after findLeader, later requests go to the other node
		default:
			_ = resp.Body.Close() // the response is not used
			markUnsent(r.Context())
		}
		if r.GetBody != nil {
			r = r.Clone(r.Context())
			if r.Body, err = r.GetBody(); err != nil {
				return nil, err
			}
		}
	}
}

// hadNoEffect reports whether an agent guarantees that it did not act on a request.
func hadNoEffect(resp *http.Response) bool {
	return resp.StatusCode == http.StatusServiceUnavailable && resp.Header.Get("Retry-After") != ""
}

// address returns a copy of r for a server.
func (f *failover) address(r *http.Request, address string) *http.Request {
	r = r.Clone(r.Context())
	r.URL.Host = address
	r.Host = ""
	f.mu.Lock()
	defer f.mu.Unlock()
	if f.learns && !f.learned {
		r.Header.Set(apiservers.HeaderList, "true")
	}
	return r
}

// learn records the servers that a response lists. They replace the earlier ones, so removed and
// renumbered nodes are forgotten.
func (f *failover) learn(h http.Header) {
	list := usable(slices.Concat(h.Values(apiservers.HeaderShared), h.Values(apiservers.HeaderNode)))
	if !f.learns || len(list) == 0 {
		return
	}
	f.mu.Lock()
	defer f.mu.Unlock()
	f.learned = true
	if !slices.Equal(list, f.known.Learned) {
		f.known.Learned = list
		f.known.save(f.path)
	}
}

func (f *failover) markBroken(address string) {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.broken = address
}

// reserve returns a connection on which one request is reserved.
func (f *failover) reserve(ctx context.Context, p *pool) (serverConn, error) {
	for range maxDials {
		if conn, ok := f.reserveOpen(p); ok {
			return conn, nil
		}
		dialed := f.dials.DoChan(p.name, func() (any, error) {
			// Other requests wait for this connection too. The transport's timeouts apply.
			conn, err := race(context.WithoutCancel(ctx), f.candidates(), headStart, p.dial)
			if err == nil {
				f.use(p, conn, "is not responding")
			}
			return nil, err
		})
		select {
		case <-ctx.Done():
			return serverConn{}, ctx.Err()
		case result := <-dialed:
			if result.Err != nil {
				return serverConn{}, result.Err
			}
		}
	}
	return serverConn{}, errors.New("the server closes every connection")
}

func (f *failover) reserveOpen(p *pool) (serverConn, bool) {
	f.mu.Lock()
	defer f.mu.Unlock()
	p.conns = slices.DeleteFunc(p.conns, func(c serverConn) bool { return c.Err() != nil })
	for _, conn := range p.conns {
		if conn.address == f.known.Last && conn.Reserve() == nil {
			return conn, true
		}
	}
	return serverConn{}, false
}

// use makes the server of conn the one for new requests and later commands. problem describes the
// previous server.
func (f *failover) use(p *pool, conn serverConn, problem string) {
	f.mu.Lock()
	defer f.mu.Unlock()
	p.conns = append(p.conns, conn)
	f.broken = ""
	previous := f.known.Last
	if conn.address == previous {
		return
	}
	f.known.Last = conn.address
	f.known.save(f.path)
	if f.switched != nil {
		f.switched(fmt.Sprintf("https://%s %s; using https://%s", previous, problem, conn.address))
	}
}

// findLeader switches from a server that knows no leader to one that does, if there is one.
func (f *failover) findLeader(ctx context.Context, p *pool, cutOff string) bool {
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), leaderSearchTimeout)
	defer cancel()
	_, err, _ := f.dials.Do("leader", func() (any, error) {
		if f.server() != "https://"+cutOff { // another request has already switched
			return nil, nil
		}
		others := slices.DeleteFunc(f.candidates(), func(address string) bool { return address == cutOff })
		conn, err := race(ctx, others, nextDial, p.dialReady)
		if err == nil {
			f.use(p, conn, "has no leader")
		}
		return nil, err
	})
	return err == nil
}

// dial connects to a server and verifies its certificate.
func (p *pool) dial(ctx context.Context, address string) (serverConn, error) {
	conn, err := p.transport.NewClientConn(ctx, "https", address)
	return serverConn{conn, address}, err
}

// dialReady is like dial, but fails unless the server knows a leader.
func (p *pool) dialReady(ctx context.Context, address string) (serverConn, error) {
	req, err := http.NewRequestWithContext(ctx, http.MethodHead, "https://"+address+"/readyz", http.NoBody)
	if err != nil {
		return serverConn{}, err
	}
	conn, err := p.dial(ctx, address)
	if err != nil {
		return serverConn{}, err
	}
	resp, err := conn.RoundTrip(req)
	if err == nil {
		_ = resp.Body.Close() // it is empty
		if resp.StatusCode == http.StatusOK {
			return conn, nil
		}
		err = errors.New(resp.Status)
	}
	return serverConn{}, errors.Join(err, conn.Close())
}

// A noServerError reports that none of several servers could be reached. It wraps the error of the
// first.
type noServerError struct {
	address string
	others  int
	err     error
}

func (e *noServerError) Error() string { return e.err.Error() }

func (e *noServerError) Unwrap() error { return e.err }

// race returns the first connection that dial opens. It tries the next address as soon as an attempt
// fails or has taken too long, and lets earlier attempts continue.
func race(ctx context.Context, addresses []string, delay time.Duration, dial func(context.Context, string) (serverConn, error)) (serverConn, error) {
	if len(addresses) == 0 {
		return serverConn{}, errors.New("no other server is known")
	}
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	type result struct {
		conn    serverConn
		address string
		err     error
	}
	results := make(chan result)
	over := make(chan struct{})
	defer close(over)
	failure := &noServerError{address: addresses[0], others: len(addresses) - 1}
	timer := time.NewTimer(0)
	defer timer.Stop()
	for started, failed := 0, 0; failed < len(addresses); {
		select {
		case <-timer.C:
			if started == len(addresses) {
				continue
			}
			go func(address string) {
				conn, err := dial(ctx, address)
				select {
				case results <- result{conn, address, err}:
				case <-over:
					if err == nil {
						_ = conn.Close() // another server was faster
					}
				}
			}(addresses[started])
			started++
			timer.Reset(delay)
			delay = nextDial
		case r := <-results:
			if r.err == nil {
				return r.conn, nil
			}

			failed++
			if r.address == failure.address {
				failure.err = r.err
			}
			timer.Reset(0)
		}
	}
	return serverConn{}, failure
}
