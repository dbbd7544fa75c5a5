package bootstrap

import (
	"context"
	"crypto/rand"
	"errors"
	"log/slog"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"connectrpc.com/connect/v2"

	"github.com/skein-dev/skein/agent/auth/identity"
	"github.com/skein-dev/skein/internal/protocol/compat"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

func TestCheckRejectsUnusableToken(t *testing.T) {
	token := func(user bool, until time.Duration) string {
		t.Helper()
		tok, err := identity.NewToken(user, time.Now().Add(until), []byte("a certificate"), rand.Reader)
		if err != nil {
			t.Fatal(err)
		}
		return tok.String()
	}
	good := token(false, time.Hour)
	for name, tt := range map[string]struct {
		token string
		valid bool
	}{
		"good":       {good, true},
		"none":       {"", false},
		"truncated":  {good[:len(good)-3], false},
		"expired":    {token(false, -time.Hour), false},
		"user token": {token(true, time.Hour), false},
	} {
		enrollment := Enrollment{Name: "n2", DataDir: t.TempDir(), Join: []string{"192.0.2.1:7373"}, Token: tt.token, Format: compat.Format}
		err := enrollment.Check()
		var usage *UsageError
		if valid := err == nil; valid != tt.valid || !valid && (!errors.As(err, &usage) || usage.Hint == "") {
			t.Errorf("%s: Check() = %v, want valid = %t (an invalid token must give a UsageError with a hint)", name, err, tt.valid)
		}
	}
}

func TestJoinRetriesTemporaryFailuresOnly(t *testing.T) {
	t.Parallel()
	const failures = 20
	for name, tt := range map[string]struct {
		err       error
		permanent bool
	}{
		"connection refused": {err: syscall.ECONNREFUSED},
		"timeout":            {err: context.DeadlineExceeded},
		"no leader":          {err: connect.NewError(connect.CodeUnavailable, "no leader")},
		"leader is busy":     {err: connect.NewError(connect.CodeResourceExhausted, "busy")},
		"conflict":           {err: connect.NewError(connect.CodeAborted, "conflict")},
		"revoked token":      {err: connect.NewError(connect.CodePermissionDenied, "unknown token"), permanent: true},
		"expired token":      {err: &identity.ExpiredError{}, permanent: true},
		"name is taken":      {err: connect.NewError(connect.CodeAlreadyExists, "taken"), permanent: true},
		"another cluster":    {err: &identity.AuthorityError{Addr: "192.0.2.1:7373"}, permanent: true},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				e := &Enrollment{Join: []string{"192.0.2.1:7373"}, Logger: slog.New(slog.DiscardHandler)}
				var times []time.Time
				res, err := e.retryJoin(t.Context(), func(context.Context, string, string) (*skeinv1.JoinResponse, error) {
					times = append(times, time.Now())
					if len(times) <= failures {
						return nil, tt.err
					}
					return &skeinv1.JoinResponse{}, nil
				})
				if tt.permanent {
					if usage := new(UsageError); !errors.As(err, &usage) || len(times) != 1 {
						t.Fatalf("got %v after %d requests, want a UsageError after 1", err, len(times))
					}
					return
				}
				if err != nil || res == nil {
					t.Fatalf("got %v after %d requests, want success", err, len(times))
				}
				first := times[1].Sub(times[0])
				last := times[failures].Sub(times[failures-1])
				if first > minJoinBackoff || last < maxJoinBackoff/2 || last > maxJoinBackoff {
					t.Errorf("backoff grew from %v to %v, want from at most %v to between %v and %v", first, last, minJoinBackoff, maxJoinBackoff/2, maxJoinBackoff)
				}
			})
		})
	}
}

func TestJoinStopsRetryingWhenCancelled(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		ctx, cancel := context.WithCancel(t.Context())
		time.AfterFunc(time.Minute, cancel)
		e := &Enrollment{Join: []string{"192.0.2.1:7373"}, Logger: slog.New(slog.DiscardHandler)}
		start := time.Now()
		_, err := e.retryJoin(ctx, func(context.Context, string, string) (*skeinv1.JoinResponse, error) {
			return nil, syscall.ECONNREFUSED
		})
		if !errors.Is(err, context.Canceled) || time.Since(start) != time.Minute {
			t.Errorf("got %v after %v, want cancellation after 1m", err, time.Since(start))
		}
	})
}
