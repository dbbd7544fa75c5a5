package api

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"time"

	"connectrpc.com/connect/v2"

	"github.com/skein-dev/skein/agent/api/backend"
	"github.com/skein-dev/skein/agent/auth/authz"
)

// tokenWatchDelay is how long a call runs before its token is watched. Most calls finish sooner.
const tokenWatchDelay = time.Second

// whileTokenValid cancels a call when its token expires or is revoked, or when the caller loses a
// permission that the call needed. Terminals, watches and followed logs end with the right to them.
func (s *Server) whileTokenValid(next http.Handler) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		c := backend.CallerFrom(r.Context())
		permissions := new(backend.Permissions)
		ctx, cancel := context.WithCancelCause(backend.WithPermissions(r.Context(), permissions))
		defer cancel(nil)
		timer := time.AfterFunc(tokenWatchDelay, func() { s.watchAccess(ctx, &c, permissions, cancel) })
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

// watchAccess cancels a call when its token becomes invalid or one of its permissions is withdrawn.
func (s *Server) watchAccess(ctx context.Context, c *backend.Caller, permissions *backend.Permissions, cancel context.CancelCauseFunc) {
	watch := s.Cfg.Consensus.Store().Changed(append(authz.Selectors(), c.DependsOn...)...)
	defer watch.Close()
	var expired <-chan time.Time
	if !c.Expires.IsZero() {
		timer := time.NewTimer(c.Expires.Sub(s.Cfg.Now()) + time.Millisecond)
		defer timer.Stop()
		expired = timer.C
	}
	for {
		if c.Valid != nil {
			if err := c.Valid(); err != nil {
				cancel(&tokenError{cause: err})
				return
			}
		}
		for _, a := range permissions.List() {
			if !s.Allowed(ctx, a) {
				cancel(&tokenError{cause: fmt.Errorf("%s no longer has permission to %s", c.Name, a), denied: true})
				return
			}
		}
		select {
		case <-ctx.Done():
			return
		case <-watch.C():
		case <-expired:
		}
	}
}

// tokenError is the cancellation cause of a call whose caller lost access.
type tokenError struct {
	cause  error
	denied bool // the token is still valid
}

func (e *tokenError) Error() string { return "call terminated: " + e.cause.Error() }

// withTokenError returns an authentication error if the call was canceled because of its token, and
// err otherwise.
func withTokenError(ctx context.Context, err error) error {
	var tokenErr *tokenError
	if errors.As(context.Cause(ctx), &tokenErr) {
		if tokenErr.denied {
			return backend.Errorf(connect.CodePermissionDenied, backend.ExitDenied, "", "%v", tokenErr)
		}
		return backend.Errorf(connect.CodeUnauthenticated, backend.ExitDenied, backend.HintToken, "%v", tokenErr)
	}
	return err
}
