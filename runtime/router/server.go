package router

import (
	"context"
	"crypto/tls"
	"errors"
	"io"
	"log/slog"
	"maps"
	"net"
	"net/http"
	"net/http/httputil"
	"sync"
	"time"

	"github.com/skein-dev/skein/internal/route"
)

// Config configures a Server.
type Config struct {
	Logger *slog.Logger
	// AccessLog receives one line of JSON per request while Settings.AccessLog is set.
	AccessLog io.Writer
	// OnWait is called when requests wait for an endpoint of a Wakeable backend. It must not block.
	OnWait func(backend string)
	// AllowLoopback permits loopback endpoints. It is for tests and benchmarks.
	AllowLoopback bool
}

// A Server routes HTTP requests to backends.
type Server struct {
	http    http.Server
	started time.Time

	mu       sync.Mutex
	hosts    map[string]*Host
	backends map[string]*Backend
	secrets  map[string]*Secret
}

// New returns a Server without routes.
func New(Config) *Server {
	s := &Server{started: time.Now(), hosts: map[string]*Host{}, backends: map[string]*Backend{}, secrets: map[string]*Secret{}}
	s.http.Handler = http.HandlerFunc(s.handle)
	return s
}

func merge[T any](dst, src map[string]*T, reset bool) {
	if reset {
		clear(dst)
	}
	maps.Copy(dst, src)
	maps.DeleteFunc(dst, func(_ string, v *T) bool { return v == nil })
}

// Apply changes the configuration.
func (s *Server) Apply(u *Update) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	merge(s.hosts, u.Hosts, u.Reset)
	merge(s.backends, u.Backends, u.Reset)
	merge(s.secrets, u.Secrets, u.Reset)
	return nil
}

func (s *Server) handle(w http.ResponseWriter, r *http.Request) {
	status, target := http.StatusNotFound, ""
	s.mu.Lock()
	if h, ok := route.Lookup(s.hosts, route.HostName(r.Host)); ok {
		if i := route.NewMatcher(h.Rules).Match(r.URL.Path); i >= 0 {
			status = http.StatusServiceUnavailable
			if b := s.backends[h.Rules[i].Backend()]; b != nil && len(b.Endpoints) > 0 {
				target = b.Endpoints[0].String()
			}
		}
	}
	s.mu.Unlock()
	if target == "" {
		http.Error(w, http.StatusText(status), status)
		return
	}
	(&httputil.ReverseProxy{Rewrite: func(p *httputil.ProxyRequest) {
		p.Out.URL.Scheme, p.Out.URL.Host = "http", target
	}}).ServeHTTP(w, r)
}

// Serve serves plain HTTP on l. It returns nil once l is closed, by the caller or by Drain.
func (s *Server) Serve(l net.Listener) error {
	if err := s.http.Serve(l); !errors.Is(err, http.ErrServerClosed) && !errors.Is(err, net.ErrClosed) {
		return err
	}
	return nil
}

// ServeTLS is like Serve, for HTTPS. l is a TCP listener.
func (s *Server) ServeTLS(l net.Listener) error {
	return s.Serve(tls.NewListener(l, &tls.Config{GetCertificate: func(hello *tls.ClientHelloInfo) (*tls.Certificate, error) {
		s.mu.Lock()
		defer s.mu.Unlock()
		h, ok := route.Lookup(s.hosts, hello.ServerName)
		if !ok || s.secrets[h.Certificate] == nil {
			return nil, errors.New("no certificate")
		}
		data := s.secrets[h.Certificate].Data
		c, err := tls.X509KeyPair(data["tls.crt"], data["tls.key"])
		return &c, err
	}}))
}

// Drain closes the listeners and waits until the last connection has ended.
func (s *Server) Drain(ctx context.Context) error { return s.http.Shutdown(ctx) }

// Stats returns the counters.
func (s *Server) Stats() Stats { return Stats{Started: s.started} }
