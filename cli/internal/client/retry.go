package client

import (
	"context"
	"errors"
	"time"

	"connectrpc.com/connect/v2"
)

// IsUnimplemented reports whether the leader's version does not implement the call.
func IsUnimplemented(err error) bool {
	var connectErr *connect.Error
	return errors.As(err, &connectErr) && connectErr.Code() == connect.CodeUnimplemented
}

// IsTransient reports whether err may clear soon, because the server was unreachable or there was
// no leader. Do not call it after the caller's own context is done.
func IsTransient(err error) bool {
	var unreachable *UnreachableError
	if errors.As(err, &unreachable) {
		return true
	}
	var connectErr *connect.Error
	if !errors.As(err, &connectErr) {
		return false
	}
	// The caller's context is still active, so CodeCanceled means that the server lost leadership.
	return connectErr.Code() == connect.CodeUnavailable || connectErr.Code() == connect.CodeCanceled
}

// Sleep waits for d. It returns false if ctx is done first.
func Sleep(ctx context.Context, d time.Duration) bool {
	timer := time.NewTimer(d)
	defer timer.Stop()
	select {
	case <-ctx.Done():
		return false
	case <-timer.C:
		return true
	}
}
