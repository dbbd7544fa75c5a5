package client

import (
	"context"
	"errors"
	"net/http/httptrace"
	"strings"
	"sync/atomic"

	"connectrpc.com/connect/v2"

	"github.com/skein-dev/skein/cli/internal/clierr"
	"github.com/skein-dev/skein/cli/internal/textutil"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

type sentKey struct{}

// markUnsent records that a server has refused the request of ctx without acting on it.
func markUnsent(ctx context.Context) {
	if sent, ok := ctx.Value(sentKey{}).(*atomic.Bool); ok {
		sent.Store(false)
	}
}

// explainOutcome changes the error of a write that was sent but not answered, so that the user
// checks its effect before repeating it. Commands that stream explain their own interruptions.
func explainOutcome(server func() string) connect.ClientInterceptor {
	return func(next connect.ClientFunc) connect.ClientFunc {
		return func(ctx context.Context, spec connect.Spec) (connect.ClientStream, error) {
			if spec.StreamType != connect.StreamTypeUnary || readOnly[spec.Procedure] {
				return next(ctx, spec)
			}
			write := &writeStream{ctx: ctx, server: server}
			ctx = context.WithValue(ctx, sentKey{}, &write.sent)
			ctx = httptrace.WithClientTrace(ctx, &httptrace.ClientTrace{WroteHeaders: func() { write.sent.Store(true) }})
			var err error
			if write.ClientStream, err = next(ctx, spec); err != nil {
				return nil, err
			}
			return write, nil
		}
	}
}

type writeStream struct {
	connect.ClientStream
	ctx     context.Context
	server  func() string
	request any
	sent    atomic.Bool
}

func (s *writeStream) Send(msg any) error {
	s.request = msg
	return s.explain(s.ClientStream.Send(msg))
}

func (s *writeStream) Receive(msg any) error { return s.explain(s.ClientStream.Receive(msg)) }

func (s *writeStream) explain(err error) error {
	_, lost := errors.AsType[*UnreachableError](err)
	// Only the client's own deadline is returned unwrapped; see transportError.
	timedOut := err == context.DeadlineExceeded //nolint:errorlint // see above
	if !lost && !timedOut || !s.sent.Load() || isDryRun(s.request) {
		return err
	}
	problem := "lost the connection to " + s.server()
	if timedOut {
		problem = "timed out waiting for " + s.server()
	}
	problem += " after sending the request; it may or may not have been applied"
	if !isIdempotent(s.ctx, s.request) {
		problem += ", and was not repeated"
	}
	return &UnreachableError{cause: err, Failure: clierr.Failure{Message: problem, Hint: checkHint(s.request), Code: clierr.ExitFailed}}
}

func isDryRun(request any) bool {
	switch r := request.(type) {
	case interface{ GetDryRun() bool }:
		return r.GetDryRun()
	case *skeinv1.PatchRequest:
		return r.GetDryRun() != nil
	case *skeinv1.ChangeRolloutRequest:
		return r.GetDryRun() != nil
	}
	return false
}

// checkHint returns the advice on how to find out whether a request was applied.
func checkHint(request any) string {
	command := "skein status"
	switch r := request.(type) {
	case *skeinv1.ApplyRequest:
		return `to see whether anything is left to change, run the command again with --dry-run`
	case *skeinv1.DeleteRequest:
		command = "skein get all"
		if len(r.GetObjects()) > 0 {
			command = "skein get " + textutil.ShellQuote(strings.ToLower(r.GetObjects()[0].GetKind()))
		}
	case *skeinv1.ChangeRolloutRequest:
		command = "skein rollout history " + quoteRef(r.GetObject())
	case *skeinv1.PatchRequest:
		command = "skein describe " + quoteRef(r.GetObject())
	case *skeinv1.CreateTokenRequest, *skeinv1.RevokeTokenRequest:
		command = "skein token ls"
	case *skeinv1.RemoveNodeRequest:
		command = "skein get nodes"
	case *skeinv1.RemoveImageRequest, *skeinv1.PruneImagesRequest, *skeinv1.ExpireImagesRequest:
		command = "skein image ls"
	case *skeinv1.RemoveVolumesRequest, *skeinv1.RemoveRemainsRequest, *skeinv1.FailoverVolumeRequest, *skeinv1.RunBackupRequest,
		*skeinv1.AdoptVolumeRequest:
		command = "skein volume ls"
	case *skeinv1.DeleteVolumeSnapshotRequest:
		command = "skein volume snapshot " + textutil.ShellQuote(r.GetClaim()) + " --list"
	case *skeinv1.AddNotificationTargetRequest, *skeinv1.RemoveNotificationTargetRequest, *skeinv1.SilenceNotificationsRequest:
		command = "skein notify ls"
	}
	return `check with "` + command + `" before you try again`
}

func quoteRef(ref *skeinv1.ObjectRef) string {
	return textutil.ShellQuote(strings.ToLower(ref.GetKind()) + "/" + ref.GetName())
}
