package api

import (
	"bytes"
	"cmp"
	"context"
	"io"
	"net/http"
	"net/http/httputil"
	"strconv"
	"time"

	"connectrpc.com/connect/v2"
	"connectrpc.com/connect/v2/connecthttp"
	"connectrpc.com/connect/v2/connectproto"

	"github.com/skein-dev/skein/agent/api/backend"
	"github.com/skein-dev/skein/internal/protocol/apiservers"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

// maxHops limits how many times a call is forwarded while leadership changes.
const maxHops = 3

// routed serves a call locally if this agent is the leader, and otherwise forwards it to the
// leader. If there is no leader, a voter (possibly this agent) serves the call, and responses to
// reads report how stale the data may be.
func (s *Server) routed(next http.Handler) http.Handler {
	var routed http.Handler
	fallback := s.replicaHandler()
	next = s.reverified(s.whileTokenValid(next))
	routed = http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if requestCall(r).verb == local || s.Cfg.Consensus.IsLeader() || s.servesDirect(r) {
			next.ServeHTTP(w, r)
			return
		}
		leader := s.Cfg.Consensus.Leader()
		if leader == "" && s.IsVoter() && !requestCall(r).immediate { // only voters learn the result of an election directly
			leader = s.AwaitLeader(r.Context())
		}
		switch {
		case leader == s.Cfg.Name || (leader == "" && s.IsVoter()):
			next.ServeHTTP(w, r)
		case leader != "" && requestCall(r).verb == podAccess && !s.IsVoter():
			s.forward(w, r, cmp.Or(s.otherVoter(leader), leader), routed, fallback)
		case leader != "":
			s.forward(w, r, leader, routed, fallback)
		default:
			if voter := s.AnyVoter(); voter != "" {
				s.forward(w, r, voter, routed, fallback)
				return
			}
			if fallback != nil && requestCall(r).verb == read {
				fallback.ServeHTTP(w, r)
				return
			}
			s.noVoter(w, r)
		}
	})
	return routed
}

// forwarded serves a call forwarded by another agent, or forwards it again if leadership has
// changed in the meantime.
func (s *Server) forwarded(next http.Handler) http.Handler {
	if s.Cfg.LogDamage != "" {
		return http.HandlerFunc(s.withoutLog)
	}
	next = s.reverified(s.whileTokenValid(s.withServers(next)))
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		hops, _ := strconv.Atoi(r.Header.Get(backend.HeaderHops))
		if s.Cfg.Consensus.IsLeader() || !s.IsVoter() || s.servesDirect(r) || requestCall(r).immediate && s.Cfg.Consensus.Leader() == "" {
			next.ServeHTTP(w, r)
			return
		}
		leader := s.AwaitLeader(r.Context())
		if leader == "" || leader == s.Cfg.Name || hops >= maxHops || r.Header.Get(backend.HeaderLocal) != "" {
			next.ServeHTTP(w, r)
			return
		}
		s.forward(w, r, leader, next, nil)
	})
}

// maxRead is the maximum size of a read request in bytes.
const maxRead = 64 << 10

// forward proxies a call to another agent. A call to the leader is canceled when that node loses
// leadership, so that the client does not wait for a dead connection to time out. A canceled read
// is then passed to retry, which routes it to the next leader. If a read gets no response and this
// agent is not a voter, fallback serves the read from local state. fallback may be nil.
func (s *Server) forward(w http.ResponseWriter, r *http.Request, node string, retry, fallback http.Handler) {
	hops, _ := strconv.Atoi(r.Header.Get(backend.HeaderHops))
	var body []byte
	if requestCall(r).verb == read {
		var err error
		if body, err = io.ReadAll(io.LimitReader(r.Body, maxRead)); err != nil {
			return // the client disconnected
		}
		r.Body = io.NopCloser(bytes.NewReader(body))
	}
	toLeader := node == s.Cfg.Consensus.Leader()
	ctx, cancel := s.forwardContext(r, node, toLeader)
	defer cancel()
	proxy := httputil.ReverseProxy{
		Transport:     s.Cfg.Peers.Transport(),
		FlushInterval: -1,
		Rewrite: func(p *httputil.ProxyRequest) {
			p.Out.URL.Scheme = "http"
			p.Out.URL.Host = node
			p.Out.Host = node
			p.Out.Header.Del(backend.HeaderLocal)
			if backend.CallerFrom(r.Context()).Local {
				p.Out.Header.Set(backend.HeaderLocal, "true")
				p.Out.Header.Del("Authorization")
			}
			p.Out.Header.Set(backend.HeaderHops, strconv.Itoa(hops+1))
		},
		ModifyResponse: func(resp *http.Response) error {
			resp.Body = &cancelOnEndBody{resp.Body, cancel}
			return nil
		},
		ErrorHandler: func(w http.ResponseWriter, _ *http.Request, err error) {
			if r.Context().Err() != nil {
				return
			}
			s.Log.Debug("failed to forward call", "node", node, "err", err)
			if body != nil && hops < maxHops && toLeader && s.IsVoter() {
				// The connection to a crashed leader breaks before the election starts.
				select {
				case <-ctx.Done():
				case <-time.After(backend.LeaderWait):
				}
			}
			if body != nil && hops < maxHops && ctx.Err() != nil {
				next := r.Clone(r.Context())
				next.Body = io.NopCloser(bytes.NewReader(body))
				next.Header.Set(backend.HeaderHops, strconv.Itoa(hops+1))
				retry.ServeHTTP(w, next)
				return
			}
			if body != nil && fallback != nil && !s.IsVoter() {
				next := r.Clone(r.Context())
				next.Body = io.NopCloser(bytes.NewReader(body))
				fallback.ServeHTTP(w, next)
				return
			}
			text := "the leader, node " + node + ", is not responding"
			hint := hintRetry
			if requestCall(r).verb == read {
				backend.SetRetryAfter(w.Header())
			} else {
				text += "; the request may or may not have been applied"
			}
			if requestCall(r).verb == write {
				hint = `check the current state with "skein get" before you try again`
			}
			if s.Cfg.Consensus.Leader() == "" {
				w.Header().Set(apiservers.HeaderNoLeader, "true")
			}
			writeUnavailable(w, r, text, hint)
		},
	}
	proxy.ServeHTTP(w, r.WithContext(ctx))
}

// forwardContext returns the context for a request that is forwarded to node. A canceled write has
// an unknown outcome, so it is not given up while node may still be the leader.
func (s *Server) forwardContext(r *http.Request, node string, toLeader bool) (context.Context, context.CancelFunc) {
	switch {
	case !toLeader:
		return context.WithCancel(r.Context())
	case requestCall(r).verb == write:
		return s.UntilLeaderReplaced(r.Context(), node)
	default:
		return s.UntilLeaderChange(r.Context())
	}
}

// cancelOnEndBody is a response body that cancels the request when the response ends. Otherwise the
// proxy would wait for the rest of the request while the client waits for the end of the response.
type cancelOnEndBody struct {
	io.ReadCloser
	cancel context.CancelFunc
}

func (a *cancelOnEndBody) Read(b []byte) (int, error) {
	n, err := a.ReadCloser.Read(b)
	if err != nil {
		a.cancel()
	}
	return n, err
}

// noVoter responds to a call that no voter can serve.
func (s *Server) noVoter(w http.ResponseWriter, r *http.Request) {
	text, hint, damaged := s.LogDamageError()
	if !damaged {
		s.unavailable(w, r, "no voter is reachable")
		return
	}
	w.Header().Set(apiservers.HeaderNoLeader, "true")
	writeUnavailable(w, r, text, hint)
}

// unavailable responds to a call that had no effect and may be repeated.
func (s *Server) unavailable(w http.ResponseWriter, r *http.Request, text string) {
	backend.SetRetryAfter(w.Header())
	w.Header().Set(apiservers.HeaderNoLeader, "true")
	writeUnavailable(w, r, text, hintRetry)
}

const hintRetry = `try again shortly; check the nodes with "skein status"`

func writeUnavailable(w http.ResponseWriter, r *http.Request, text, hint string) {
	out := connect.NewError(connect.CodeUnavailable, text)
	info := &skeinv1.ErrorInfo{ExitCode: backend.ExitNoLeader, Hint: hint}
	if detail, err := connectproto.NewErrorDetail(info); err == nil {
		out = out.WithDetail(detail)
	}
	_ = connecthttp.NewErrorWriter().Write(w, r, out) // the client may have disconnected
}
