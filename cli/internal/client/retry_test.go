package client

import (
	"context"
	"errors"
	"fmt"
	"syscall"
	"testing"

	"connectrpc.com/connect/v2"

	"github.com/skein-dev/skein/cli/internal/clierr"
)

func TestIsTransient(t *testing.T) {
	for want, errs := range map[bool][]error{
		true: {
			Unreachable("https://h:1", syscall.ECONNREFUSED),
			fmt.Errorf("await: %w", Unreachable("https://h:1", syscall.ECONNRESET)),
			connect.NewError(connect.CodeUnavailable, "no leader").WithRemote(),
		},
		false: {
			errors.New("disk full"), context.Canceled, clierr.ExitStatus(1),
			connect.NewError(connect.CodePermissionDenied, "no").WithRemote(),
			connect.NewError(connect.CodeAborted, "conflict").WithRemote(),
		},
	} {
		for _, err := range errs {
			if got := IsTransient(err); got != want {
				t.Errorf("IsTransient(%v) = %t, want %t", err, got, want)
			}
		}
	}
}
