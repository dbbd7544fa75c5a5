package api

import (
	"errors"
	"io"
	"log/slog"
	"net/http"
	"net/http/httptrace"
	"net/http/httputil"
	"strconv"
	"sync"
	"sync/atomic"

	"connectrpc.com/connect/v2"

	"github.com/skein-dev/skein/agent/api/backend"
	"github.com/skein-dev/skein/agent/api/kube"
)

// pathKubernetes is the prefix under which the peer port serves the Kubernetes API.
const pathKubernetes = "/kubernetes"

// headerOutcome is set in every response to a forwarded request of the Kubernetes API. Without it,
// the 404 of a release that lacks this API would look as if the object were missing.
const headerOutcome = "Skein-Outcome"

// Values of headerOutcome.
const (
	outcomeServed = "served"
	outcomeRetry  = "retry" // the request had no effect because there is no leader
)

var (
	errRetry      = errors.New("the node has no leader")
	errOldRelease = errors.New("the node does not serve the Kubernetes API")
)

// kubePeerHandler serves the requests that other agents forward. Only the first agent waits for a
// leader.
func (s *Server) kubePeerHandler(authenticate func(*http.Request) (backend.Caller, error)) http.Handler {
	served := http.StripPrefix(pathKubernetes, s.authenticated(authenticate, s.kubeCall, s.kubeRouted(0)))
	return s.acceptUpgrades(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		w.Header().Set(headerOutcome, outcomeServed)
		served.ServeHTTP(w, r)
	}))
}

// kubeForward proxies a request to another node. It returns false if it has written nothing and the
// request may be repeated.
func (s *Server) kubeForward(w http.ResponseWriter, r *http.Request, node string, hops int) (done bool) {
	class := requestCall(r).kube.Class
	// A new leader is the earliest sign that the old one is down. Terminals are left alone, because
	// clients do not reopen them.
	toLeader := class != kube.Stream && node == s.Cfg.Consensus.Leader()
	ctx, cancel := s.forwardContext(r, node, toLeader)
	defer cancel()
	var connected atomic.Bool
	ctx = httptrace.WithClientTrace(ctx, &httptrace.ClientTrace{GotConn: func(httptrace.GotConnInfo) { connected.Store(true) }})
	done = true
	proxy := httputil.ReverseProxy{
		Transport: upgradeTransport{s.Cfg.Peers.Transport()}, BufferPool: &proxyBuffers,
		Rewrite: func(p *httputil.ProxyRequest) {
			p.Out.URL.Scheme = "http"
			p.Out.URL.Host = node
			p.Out.Host = node
			p.Out.URL.Path = pathKubernetes + r.URL.Path
			p.Out.URL.RawPath = pathKubernetes + r.URL.EscapedPath()
			p.Out.URL.RawQuery = r.URL.RawQuery
			p.Out.Header.Del(backend.HeaderLocal)
			if backend.CallerFrom(r.Context()).Local {
				p.Out.Header.Set(backend.HeaderLocal, "true")
				p.Out.Header.Del("Authorization")
			}
			p.Out.Header.Set(backend.HeaderHops, strconv.Itoa(hops))
		},
		ModifyResponse: func(resp *http.Response) error {
			outcome := resp.Header.Get(headerOutcome)
			resp.Header.Del(headerOutcome)
			switch {
			case resp.StatusCode == http.StatusSwitchingProtocols:
			case outcome == "":
				return errOldRelease
			case outcome == outcomeRetry:
				return errRetry
			case class == kube.Watch:
				resp.Body = quietBody{resp.Body}
			}
			return nil
		},
		ErrorHandler: func(w http.ResponseWriter, _ *http.Request, err error) {
			s.Log.Debug("failed to forward Kubernetes API request", "node", node, "err", err)
			switch {
			case errors.Is(err, errOldRelease):
				kube.WriteError(w, connect.CodeUnavailable, "node "+node+" runs a release without the Kubernetes API", "finish the upgrade")
			case errors.Is(err, errRetry) || !connected.Load() || class != kube.Write && class != kube.Stream:
				done = false
			default:
				kube.WriteError(w, connect.CodeDeadlineExceeded, "node "+node+" stopped responding; the request may or may not have been applied", "")
			}
		},
		ErrorLog: slog.NewLogLogger(s.httpLog(), slog.LevelDebug),
	}
	proxy.ServeHTTP(w, r.WithContext(ctx))
	return done
}

// quietBody ends a broken watch like a finished one. Clients then resume it instead of listing all
// objects again.
type quietBody struct{ io.ReadCloser }

func (b quietBody) Read(p []byte) (int, error) {
	n, err := b.ReadCloser.Read(p)
	if err != nil {
		err = io.EOF
	}
	return n, err
}

// bufferPool implements httputil.BufferPool. A watch holds its buffer while it is open, so the
// buffers are smaller than the proxy's own.
type bufferPool struct{ pool sync.Pool }

const proxyBufferSize = 8 << 10

var proxyBuffers bufferPool

func (p *bufferPool) Get() []byte {
	if b, ok := p.pool.Get().(*[proxyBufferSize]byte); ok {
		return b[:]
	}
	return make([]byte, proxyBufferSize)
}

func (p *bufferPool) Put(b []byte) { p.pool.Put((*[proxyBufferSize]byte)(b)) }
