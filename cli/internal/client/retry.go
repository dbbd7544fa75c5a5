package client

import (
	"context"
	"errors"
	"time"

	"connectrpc.com/connect/v2"
)

// IsUnimplemented tells whether the leader has a build without a call.
func IsUnimplemented(err error) bool {
	var answer *connect.Error
	return errors.As(err, &answer) && answer.Code() == connect.CodeUnimplemented
}

// IsTransient says whether an error may be over in a moment: nobody answered, or
// there was no leader. Not asked once our own context has ended.
func IsTransient(err error) bool {
	var gone *UnreachableError
	if errors.As(err, &gone) {
		return true
	}
	var answer *connect.Error
	if !errors.As(err, &answer) {
		return false
	}
	// Cancelled, and not by us: it led the cluster, and does no longer.
	return answer.Code() == connect.CodeUnavailable || answer.Code() == connect.CodeCanceled
}

// Sleep reports whether it slept the whole time.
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
