package router

import (
	"bytes"
	"context"
	"io"
	"math/rand/v2"
	"net/http"
)

// selectMirrors decides which mirrors get a copy of out, the request to the backend.
func (x *exchange) selectMirrors(out *http.Request) {
	if x.upgrade {
		return
	}
	for _, f := range x.filters() {
		for _, m := range f.Mirrors {
			if rand.Float64() < m.Fraction {
				x.mirrors = append(x.mirrors, m.Target)
			}
		}
	}
	if x.mirrors != nil {
		x.mirrored = &http.Request{Method: out.Method, Host: out.Host, Header: out.Header.Clone()}
		delete(x.mirrored.Header, "Expect")
		if authenticatesConnection(out.Header) { // the copy is sent on a shared connection
			delete(x.mirrored.Header, "Authorization")
		}
		if _, ok := out.Header["User-Agent"]; !ok {
			x.mirrored.Header["User-Agent"] = nil // suppresses net/http's default
		}
	}
}

// sendMirrors sends the copies in the background, once the request has finished. A copy is dropped
// if the body was too large to keep or if too many copies are in progress, so a mirror never slows
// a client.
func (x *exchange) sendMirrors() {
	if x.mirrors == nil {
		return
	}
	var body []byte
	if b := x.body; b != nil {
		if !b.complete() {
			return
		}
		b.readMu.Lock()
		body = b.kept
		b.readMu.Unlock()
		if b.dropped.Load() {
			return
		}
	}
	s := x.server
	for _, to := range x.mirrors {
		s.mu.RLock()
		b := s.backends[to.Backend()]
		s.mu.RUnlock()
		if b == nil {
			continue
		}
		if s.mirroring.Add(1) > maxMirroring {
			s.mirroring.Add(-1)
			continue
		}
		m := &exchange{server: s, in: x.mirrored, rule: x.rule, backend: b, outbound: x.outbound}
		go func() {
			defer s.mirroring.Add(-1)
			m.mirror(body)
		}()
	}
}

// mirror makes one attempt to deliver x.in, and discards the response.
func (x *exchange) mirror(body []byte) {
	x.backend.begin()
	defer x.backend.end()
	e := x.pick(x.backend.state.Load(), nil)
	if e == nil {
		return
	}
	e.acquire()
	defer e.release()
	ctx, cancel := context.WithTimeout(context.WithValue(context.Background(), exchangeKey{}, x), mirrorTimeout)
	defer cancel()
	protocol := x.protocol()
	out := x.in.WithContext(ctx)
	out.URL = x.urlAt(e, protocol)
	if len(body) > 0 {
		out.Body = io.NopCloser(bytes.NewReader(body))
		out.ContentLength = int64(len(body))
	}
	if res, err := e.transport(protocol).RoundTrip(out); err == nil {
		_, _ = io.CopyN(io.Discard, res.Body, maxReplayBytes) // only lets the connection be reused
		res.Body.Close()
	}
}
