package api

import (
	"crypto/sha256"
	"errors"
	"fmt"
	"net/http"
	"strings"

	"connectrpc.com/connect/v2"
	"connectrpc.com/connect/v2/connecthttp"
	"connectrpc.com/connect/v2/connectproto"

	"github.com/skein-dev/skein/agent/api/backend"
	"github.com/skein-dev/skein/agent/api/kube"
	"github.com/skein-dev/skein/agent/auth/identity"
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/consensus/state"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

// authenticated identifies the caller, classifies the request and enforces the call limits before
// any of the body is read.
func (s *Server) authenticated(authenticate func(*http.Request) (backend.Caller, error), classify func(*http.Request) call, next http.Handler) http.Handler {
	errorWriter := connecthttp.NewErrorWriter()
	bounded := withBodyTimeout(next)
	var entry http.Handler
	entry = http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		r = r.WithContext(withCall(r.Context(), classify(r)))
		reject := func(code connect.Code, text string, info *skeinv1.ErrorInfo) {
			if requestCall(r).kube != nil {
				kube.WriteError(w, code, text, info.GetHint())
				return
			}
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
		limit, hint := s.limitFor(requestCall(r), c.Name)
		key := limitKey(r, &c)
		if !limit.acquire(key) {
			backend.SetRetryAfter(w.Header())
			reject(connect.CodeResourceExhausted, fmt.Sprintf("too many concurrent calls: %s already has %d of this type open on this node", c.Name, limit.max),
				&skeinv1.ErrorInfo{ExitCode: backend.ExitFailed, Hint: hint})
			return
		}
		defer limit.release(key)
		claim := s.memory.Open(tenantOf(&c))
		defer claim.Close()
		if c, err = s.impersonate(r.Context(), r.Header, c); err != nil {
			if backend.Retryable(err) {
				backend.SetRetryAfter(w.Header())
			}
			reject(s.Explain(r.Context(), err))
			return
		}
		ctx := withEntry(backend.WithCaller(r.Context(), c), entry)
		bounded.ServeHTTP(withClaim(w, r.WithContext(ctx), claim))
	})
	return entry
}

// limitKey returns the name under which a caller's calls are counted. The ID of a token is no
// secret, so an unverified caller must not use up the limit of the token that it claims to have.
func limitKey(r *http.Request, c *backend.Caller) string {
	if !c.Unverified {
		return c.Name
	}
	sum := sha256.Sum256([]byte(r.Header.Get("Authorization")))
	return string(sum[:])
}

var errNoToken = errors.New("a bearer token is required")

// bearer authenticates a client by its bearer token.
func (s *Server) bearer(r *http.Request) (backend.Caller, error) {
	text, ok := strings.CutPrefix(r.Header.Get("Authorization"), "Bearer ")
	if !ok {
		return backend.Caller{}, errNoToken
	}
	if identity.IsAccountToken(text) {
		return s.accountCaller(text)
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
	if err := s.checkUserToken(stored, token); err != nil {
		return backend.Caller{}, err
	}
	s.TokenUse.Used(stored)

	c := backend.TokenCaller(stored)
	c.DependsOn = []state.Selector{{Kind: object.KindToken}, {Kind: object.KindNamespace}}
	if expires := stored.Spec.Expires; expires != nil {
		c.Expires = expires.Time
	}
	c.Valid = func() error {
		stored, _, err := s.Token(token.ID)
		if err != nil {
			return err
		}
		return s.checkUserToken(stored, token)
	}
	return c, nil
}

// checkUserToken checks that a presented token is a valid user token.
func (s *Server) checkUserToken(stored *object.Token, presented identity.Token) error {
	if err := backend.CheckToken(stored, presented, s.Cfg.Now()); err != nil {
		return err
	}
	if backend.ParseRole(stored.Spec.Role) == backend.RoleNone {
		return errors.New("this is a join token for nodes; it cannot be used by a client")
	}
	if name := stored.Spec.Namespace; name != "" {
		row, ok := s.Cfg.Consensus.Store().Get(state.Key{Kind: object.KindNamespace, Name: name})
		if !ok || row.UID != stored.Spec.NamespaceUID {
			return fmt.Errorf("this token is for namespace %s, which was deleted", name)
		}
	}
	return nil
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
	if s.NodeIsVoter(node) {
		return backend.RootCaller(node, backend.RoleAdmin), nil
	}
	return backend.RootCaller(node, backend.RoleView), nil
}
