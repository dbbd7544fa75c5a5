package router

import (
	"net/http"
	"net/netip"
	"slices"
	"strings"
	"sync"

	"github.com/skein-dev/skein/internal/network/route"
)

// A loginPool is a connection pool that belongs to one client connection. NTLM and Negotiate
// authenticate the connection to the backend instead of a request, so a connection that has carried
// such credentials must never carry another client's requests.
type loginPool struct {
	loginKey
	endpoint  *endpoint
	transport *http.Transport
}

// A loginKey selects the requests of a client connection that share a login.
type loginKey struct {
	backend  *backend
	protocol route.Protocol
	client   netip.Addr // a trusted proxy may send several clients' requests on one connection
}

// authenticatesConnection reports whether a request has credentials that may remain in effect for
// later requests on the same connection.
func authenticatesConnection(h http.Header) bool {
	return slices.ContainsFunc(h["Authorization"], func(value string) bool {
		return slices.ContainsFunc([]string{"NTLM", "Negotiate", "Nego2", "Kerberos"}, func(scheme string) bool {
			return len(value) >= len(scheme) && strings.EqualFold(value[:len(scheme)], scheme)
		})
	})
}

// A loginSlot holds the latest login of a client connection. Keeping only one bounds the idle
// connections that a client can hold. A client whose login was replaced is asked to log in again.
type loginSlot struct {
	mu      sync.Mutex
	current *loginPool
	closed  bool
}

// endpoint returns the endpoint at which the client has logged in, or nil.
func (s *loginSlot) endpoint(key loginKey) *endpoint {
	s.mu.Lock()
	defer s.mu.Unlock()
	if l := s.current; l != nil && l.loginKey == key {
		return l.endpoint
	}
	return nil
}

// transport returns the connection pool for a request to e with the given header.
func (s *loginSlot) transport(key loginKey, e *endpoint, h http.Header) *http.Transport {
	s.mu.Lock()
	defer s.mu.Unlock()
	if l := s.current; l != nil && l.loginKey == key && l.endpoint == e {
		return l.transport
	}
	if !authenticatesConnection(h) {
		return e.transport(key.protocol)
	}
	t := e.newTransport(key.protocol)
	if s.closed { // a request can outlive its connection
		t.DisableKeepAlives = true
		return t
	}
	t.IdleConnTimeout = idleTimeout // the login is lost with the connection
	s.end()
	s.current = &loginPool{key, e, t}
	e.addPrivate(t)
	return t
}

func (s *loginSlot) close() {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.closed = true
	s.end()
}

// end discards the current login. The caller holds mu.
func (s *loginSlot) end() {
	if l := s.current; l != nil {
		l.endpoint.removePrivate(l.transport)
		s.current = nil
	}
}

func (x *exchange) loginKey() loginKey { return loginKey{x.backend, x.protocol(), x.client} }
