package api

import (
	"errors"
	"fmt"
	"net/http"
	"strings"

	"connectrpc.com/connect/v2"
	"connectrpc.com/connect/v2/connecthttp"
	"connectrpc.com/connect/v2/connectproto"

	"github.com/skein-dev/skein/agent/api/backend"
	"github.com/skein-dev/skein/agent/identity"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

// authenticated identifies the caller, classifies the request and enforces the call limits before
// any of the body is read.
func (s *Server) authenticated(authenticate func(*http.Request) (backend.Caller, error), classify func(*http.Request) call, next http.Handler) http.Handler {
	errorWriter := connecthttp.NewErrorWriter()
	bounded := withBodyTimeout(next)
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		r = r.WithContext(withCall(r.Context(), classify(r)))
		reject := func(code connect.Code, text string, info *skeinv1.ErrorInfo) {
			out := connect.NewError(code, text)
			if detail, err := connectproto.NewErrorDetail(info); err == nil {
				out = out.WithDetail(detail)
			}
			_ = errorWriter.Write(w, r, out) // the client may have disconnected
		}
		c, err := authenticate(r)
		if err != nil {
			reject(connect.CodeUnauthenticated, err.Error(), &skeinv1.ErrorInfo{ExitCode: backend.ExitDenied, Hint: backend.HintToken})
			return
		}
		limit, hint := s.limitFor(requestCall(r))
		if !limit.acquire(c.Name) {
			reject(connect.CodeResourceExhausted, fmt.Sprintf("too many concurrent calls: %s already has %d of this type open on this node", c.Name, limit.max),
				&skeinv1.ErrorInfo{ExitCode: backend.ExitFailed, Hint: hint})
			return
		}
		defer limit.release(c.Name)
		bounded.ServeHTTP(w, r.WithContext(backend.WithCaller(r.Context(), c)))
	})
}

var errNoToken = errors.New("a bearer token is required")

// bearer authenticates a client by its bearer token.
func (s *Server) bearer(r *http.Request) (backend.Caller, error) {
	text, ok := strings.CutPrefix(r.Header.Get("Authorization"), "Bearer ")
	if !ok {
		return backend.Caller{}, errNoToken
	}
	return s.tokenCaller(text)
}

// tokenCaller verifies a client token against the store. An agent that has no tokens, or may be
// missing the newest ones, returns an unverified caller and leaves verification to the agent it
// forwards the call to.
func (s *Server) tokenCaller(text string) (backend.Caller, error) {
	token, err := identity.ParseToken(text)
	if err != nil {
		return backend.Caller{}, err
	}
	unverified := backend.Caller{Name: "token " + token.ID, Role: backend.RoleNone, Unverified: true}
	if !s.IsVoter() {
		return unverified, nil
	}
	stored, _, err := s.Token(token.ID)
	if errors.Is(err, backend.ErrUnknownToken) && !s.Cfg.Consensus.IsLeader() {
		return unverified, nil
	}
	if err != nil {
		return backend.Caller{}, err
	}
	if err := backend.CheckToken(stored, token, s.Cfg.Now()); err != nil {
		return backend.Caller{}, err
	}
	role := backend.ParseRole(stored.Spec.Role)
	if role == backend.RoleNone {
		return backend.Caller{}, errors.New("this is a join token for nodes; it cannot be used by a client")
	}
	return backend.Caller{Name: "token " + token.ID, Description: stored.Spec.Description, Role: role, Token: &token}, nil
}

// forwardedCaller authenticates a call forwarded by another agent. A client token is verified
// again. A call from root on the other agent's local socket gets the admin role if that agent is a
// voter, because a voter holds all of the cluster's secrets anyway. If the agent is not a voter,
// the call gets the view role.
func (s *Server) forwardedCaller(r *http.Request) (backend.Caller, error) {
	node := identity.PeerName(r.Context())
	if node == "" {
		return backend.Caller{}, errors.New("no client certificate")
	}
	if r.Header.Get(backend.HeaderLocal) == "" {
		return s.bearer(r)
	}
	c := backend.Caller{Name: "root@" + node, Role: backend.RoleView, Local: true}
	if s.NodeIsVoter(node) {
		c.Role = backend.RoleAdmin
	}
	return c, nil
}
