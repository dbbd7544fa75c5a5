package api

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"runtime/debug"

	"connectrpc.com/connect/v2"

	"github.com/skein-dev/skein/agent/api/backend"
	"github.com/skein-dev/skein/agent/object/inflight"
)

// recoverCall converts a panic in a call to ErrPanicked, so that the client gets an internal error
// instead of a dropped connection, which looks like an unreachable node. It must be deferred.
func (s *Server) recoverCall(ctx context.Context, call string, err *error) {
	cause := recover()
	if cause == nil {
		return
	}
	s.logPanic(ctx, call, cause)
	*err = backend.ErrPanicked
}

func (s *Server) logPanic(ctx context.Context, call string, cause any) {
	s.Log.ErrorContext(ctx, "panic while serving a call; please report this bug", "call", call, "err", fmt.Sprint(cause), "stack", string(debug.Stack()))
}

// recovered logs panics in plain HTTP handlers, as recoverCall does for RPCs.
func (s *Server) recovered(next http.Handler) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		defer func() {
			cause := recover()
			if cause == nil {
				return
			}
			if err, ok := cause.(error); !ok || !errors.Is(err, http.ErrAbortHandler) {
				s.logPanic(r.Context(), r.URL.Path, cause)
			}
			panic(http.ErrAbortHandler) // makes the server abort the request without logging
		}()
		next.ServeHTTP(w, r)
	})
}

// translated converts every handler error to a client error. Unknown errors become "internal", and
// their cause is only logged.
func (s *Server) translated(next connect.ServerFunc) connect.ServerFunc {
	return func(ctx context.Context, spec connect.Spec, stream connect.ServerStream) error {
		err := func() (err error) {
			defer s.recoverCall(ctx, spec.Procedure, &err)
			return next(ctx, spec, stream)
		}()
		if errors.Is(err, inflight.ErrBusy) { // Connect reports it as a failure to read the message
			err = inflight.ErrBusy
		}
		// A stream reports its error after the status 200.
		if info, ok := connect.CallInfoForServerContext(ctx); ok && spec.StreamType == connect.StreamTypeUnary && backend.Retryable(err) {
			backend.SetRetryAfter(info.ResponseHeader())
		}
		return s.Translate(ctx, spec.Procedure, withTokenError(ctx, err))
	}
}
