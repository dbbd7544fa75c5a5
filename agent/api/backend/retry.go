package backend

import (
	"errors"
	"net/http"
	"strconv"

	"connectrpc.com/connect/v2"

	"github.com/skein-dev/skein/agent/object/inflight"
	"github.com/skein-dev/skein/agent/store"
	"github.com/skein-dev/skein/consensus"
)

// RetryAfter is the number of seconds after which a client should repeat a retryable request.
const RetryAfter = 1

// SetRetryAfter marks a response with status 429 or 503 as retryable. Clients then repeat even a
// write, so the request must have had no effect.
func SetRetryAfter(h interface{ Set(key, value string) }) {
	h.Set("Retry-After", strconv.Itoa(RetryAfter))
}

// RespondUnavailable sends a retryable error as plain text.
func RespondUnavailable(w http.ResponseWriter, text string) {
	SetRetryAfter(w.Header())
	http.Error(w, text, http.StatusServiceUnavailable)
}

// Retryable reports whether err is temporary, and the request that caused it is safe to repeat.
func Retryable(err error) bool {
	if e, ok := errors.AsType[*Error](err); ok {
		return e.Code == connect.CodeUnavailable && e.Exit == ExitNoLeader
	}
	if e, ok := errors.AsType[*store.Error](err); ok {
		return e.Reason == store.TooManyRequests
	}
	return errors.Is(err, inflight.ErrBusy) || errors.Is(err, consensus.ErrNotLeader) && !errors.Is(err, consensus.ErrUncertain)
}
