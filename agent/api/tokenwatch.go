package api

import (
	"context"
	"errors"
	"net/http"
	"time"

	"connectrpc.com/connect/v2"

	"github.com/skein-dev/skein/agent/api/backend"
	"github.com/skein-dev/skein/agent/identity"
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/consensus/state"
)

// tokenWatchDelay is how long a call runs before its token is watched. Most calls finish sooner.
const tokenWatchDelay = time.Second

// whileTokenValid cancels a call when its token expires or is revoked, so that terminals, watches
// and followed logs do not outlive the token that opened them.
func (s *Server) whileTokenValid(next http.Handler) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		c := backend.CallerFrom(r.Context())
		if c.Token == nil {
			next.ServeHTTP(w, r)
			return
		}
		ctx, cancel := context.WithCancelCause(r.Context())
		defer cancel(nil)
		timer := time.AfterFunc(tokenWatchDelay, func() { s.watchToken(ctx, c.Token, cancel) })
		defer timer.Stop()
		defer resetOnceInvalid(ctx, w, r)()
		next.ServeHTTP(w, r.WithContext(ctx))
	})
}

// resetAfter is how long a client has to read the rest of the response after its token became
// invalid.
const resetAfter = 2 * time.Second

// resetOnceInvalid resets the stream of a call whose token became invalid and whose client has
// stopped reading. Otherwise the client could block the handler indefinitely. The caller must call
// release before the handler returns. It does nothing for HTTP/1, which has no streams.
func resetOnceInvalid(ctx context.Context, w http.ResponseWriter, r *http.Request) (release func()) {
	if r.ProtoMajor < 2 {
		return func() {}
	}
	done := make(chan struct{})
	stop := context.AfterFunc(ctx, func() {
		defer close(done)
		var tokenErr *tokenError
		if errors.As(context.Cause(ctx), &tokenErr) {
			_ = http.NewResponseController(w).SetWriteDeadline(time.Now().Add(resetAfter)) // if unsupported, the connection's timeouts apply
		}
	})
	return func() {
		if !stop() {
			<-done
		}
	}
}

// watchToken cancels a call when its token becomes invalid.
func (s *Server) watchToken(ctx context.Context, token *identity.Token, cancel context.CancelCauseFunc) {
	watch := s.Cfg.Consensus.Store().Changed(state.Selector{Kind: object.KindToken})
	defer watch.Close()
	for {
		stored, _, err := s.Token(token.ID)
		if err == nil {
			err = backend.CheckToken(stored, *token, s.Cfg.Now())
		}
		if err != nil {
			cancel(&tokenError{err})
			return
		}
		var expired <-chan time.Time
		if exp := stored.Spec.Expires; exp != nil {
			timer := time.NewTimer(exp.Sub(s.Cfg.Now()) + time.Millisecond)
			defer timer.Stop() // timers do not pile up: a token changes at most once
			expired = timer.C
		}
		select {
		case <-ctx.Done():
			return
		case <-watch.C():
		case <-expired:
		}
	}
}

// tokenError is the cancellation cause of a call whose token became invalid.
type tokenError struct{ cause error }

func (e *tokenError) Error() string { return "call terminated: " + e.cause.Error() }

// withTokenError returns an authentication error if the call was canceled because of its token, and
// err otherwise.
func withTokenError(ctx context.Context, err error) error {
	var tokenErr *tokenError
	if errors.As(context.Cause(ctx), &tokenErr) {
		return backend.Errorf(connect.CodeUnauthenticated, backend.ExitDenied, backend.HintToken, "%v", tokenErr)
	}
	return err
}
