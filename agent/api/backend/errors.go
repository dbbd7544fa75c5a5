package backend

import (
	"context"
	"errors"
	"fmt"

	"connectrpc.com/connect/v2"
	"connectrpc.com/connect/v2/connectproto"

	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/inflight"
	"github.com/skein-dev/skein/agent/object/inputsize"
	"github.com/skein-dev/skein/agent/object/manifest"
	"github.com/skein-dev/skein/agent/store"
	"github.com/skein-dev/skein/consensus"
	"github.com/skein-dev/skein/consensus/state"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

// Exit codes of the CLI. They are part of its stable interface.
const (
	ExitFailed    = 1
	ExitUsage     = 2
	ExitPending   = 3
	ExitUnsafe    = 5
	ExitDenied    = 6
	ExitNoLeader  = 7
	ExitCannotRun = 126 // the command is not executable, as in shells
	ExitNoCommand = 127
	ExitLost      = 255 // the connection to the command was lost, as in ssh
	exitCanceled  = 130
)

// NotFound wraps an error that reports a container missing from this node.
type NotFound struct{ Err error }

func (e NotFound) Error() string { return e.Err.Error() }

// Unwrap returns Err.
func (e NotFound) Unwrap() error { return e.Err }

// Error is an error meant for the user, with an exit code and an optional hint.
type Error struct {
	Code connect.Code
	Exit int32
	hint string
	Text string
}

func (r *Error) Error() string { return r.Text }

func Errorf(code connect.Code, exit int32, hint, format string, args ...any) error {
	return &Error{Code: code, Exit: exit, hint: hint, Text: fmt.Sprintf(format, args...)}
}

// hintNoLeader is the hint for errors caused by a missing leader.
const hintNoLeader = `run "skein status" to see which nodes are down`

func BadRequest(format string, args ...any) error {
	return Errorf(connect.CodeInvalidArgument, ExitUsage, "", format, args...)
}

func NoSuchObject(ref *skeinv1.ObjectRef) error {
	kind, ok := object.Lookup(ref.GetKind())
	if !ok {
		kind.Singular = ref.GetKind() // a custom kind
	}
	return store.NotFoundError(kind, ref.GetNamespace(), ref.GetName())
}

// reasonCodes maps the reason of a store.Error to a Connect code and an exit code.
var reasonCodes = map[store.Reason]struct {
	code connect.Code
	exit int32
}{
	store.Invalid:          {connect.CodeInvalidArgument, ExitUsage},
	store.MethodNotAllowed: {connect.CodeInvalidArgument, ExitUsage},
	store.NotFound:         {connect.CodeNotFound, ExitFailed},
	store.NoNamespace:      {connect.CodeNotFound, ExitUsage},
	store.AlreadyExists:    {connect.CodeAlreadyExists, ExitFailed},
	store.Conflict:         {connect.CodeAborted, ExitFailed},
	store.Busy:             {connect.CodeFailedPrecondition, ExitFailed}, // clients repeat an aborted request at once
	store.Refused:          {connect.CodeFailedPrecondition, ExitFailed},
	store.Forbidden:        {connect.CodePermissionDenied, ExitDenied},
	store.TooLarge:         {connect.CodeInvalidArgument, ExitUsage},
	store.TooManyRequests:  {connect.CodeResourceExhausted, ExitFailed},
	store.Exhausted:        {connect.CodeResourceExhausted, ExitFailed},
}

// NamespaceFlag returns " -n NAMESPACE" for use in hints, or "" for the default namespace.
func NamespaceFlag(ns string) string {
	if ns == "" || ns == DefaultNamespace {
		return ""
	}
	return " -n " + ns
}

// ExplicitNamespaceFlag is like NamespaceFlag, but also names the default namespace. Reports on the whole
// cluster need it for commands that change something, because the user's context may select another
// namespace that has an object of the same name.
func ExplicitNamespaceFlag(ns string) string { return " -n " + ns }

// Translate converts the error of a call to a Connect error for the client.
func (s *Server) Translate(ctx context.Context, call string, err error) error {
	if err == nil {
		return nil
	}
	var connectErr *connect.Error
	if errors.As(err, &connectErr) {
		return relayed(connectErr)
	}
	code, text, info := s.Explain(ctx, err)
	if code == connect.CodeInternal && !errors.Is(err, ErrPanicked) {
		s.Log.Error("call failed", "call", call, "err", err)
	}
	out := connect.NewError(code, text)
	if detail, derr := connectproto.NewErrorDetail(info); derr == nil {
		out = out.WithDetail(detail)
	}
	return out
}

// relayed converts an error from another agent to a local one, because Connect does not pass remote
// errors on to clients.
func relayed(err *connect.Error) *connect.Error {
	if !err.IsRemote() {
		return err
	}
	out := connect.NewError(err.Code(), err.Message())
	for _, detail := range err.Details() {
		out = out.WithDetail(detail)
	}
	return out
}

// ErrorText returns the message for err that may be shown to a user.
func (s *Server) ErrorText(ctx context.Context, err error) string {
	var connectErr *connect.Error
	if errors.As(err, &connectErr) {
		return connectErr.Message()
	}
	_, text, _ := s.Explain(ctx, err)
	return text
}

// Explain returns the code, message and details of err, as the caller may see them.
func (s *Server) Explain(ctx context.Context, err error) (connect.Code, string, *skeinv1.ErrorInfo) {
	code, text, info := s.explain(ctx, err)
	if code != connect.CodePermissionDenied { // redacting the requested namespace would reveal that it exists
		text, info.Hint = s.RedactError(ctx, text, info.GetHint())
	}
	return code, text, info
}

func (s *Server) explain(ctx context.Context, err error) (connect.Code, string, *skeinv1.ErrorInfo) {
	var (
		apiErr   *Error
		storeErr *store.Error
		conflict *state.ConflictError
		invalid  *manifest.Error
		missing  NotFound
	)
	switch {
	case errors.As(err, &apiErr):
		return apiErr.Code, err.Error(), &skeinv1.ErrorInfo{Hint: apiErr.hint, ExitCode: apiErr.Exit}
	case errors.As(err, &storeErr):
		codes := reasonCodes[storeErr.Reason]
		return codes.code, err.Error(), &skeinv1.ErrorInfo{Hint: storeErr.Hint, ExitCode: codes.exit}
	case errors.As(err, &invalid):
		return connect.CodeInvalidArgument, err.Error(), &skeinv1.ErrorInfo{Hint: invalid.Hint, ExitCode: ExitUsage}
	case errors.As(err, new(*inputsize.Error)):
		return connect.CodeInvalidArgument, err.Error() + "; nothing was changed", &skeinv1.ErrorInfo{Hint: "split it into smaller changes", ExitCode: ExitUsage}
	case errors.Is(err, inflight.ErrBusy):
		return connect.CodeResourceExhausted, inflight.ErrBusy.Error(), &skeinv1.ErrorInfo{Hint: "try again, with fewer requests at once", ExitCode: ExitFailed}
	case errors.As(err, &conflict):
		return connect.CodeAborted, fmt.Sprintf("%s was modified after it was read; nothing was changed", conflict.Key),
			&skeinv1.ErrorInfo{Hint: "try again", ExitCode: ExitFailed}
	case errors.Is(err, consensus.ErrNotLeader):
		return connect.CodeUnavailable, s.noLeaderText(),
			&skeinv1.ErrorInfo{Hint: hintNoLeader, ExitCode: ExitNoLeader}
	case errors.Is(err, consensus.ErrUncertain) && ctx.Err() == nil:
		return connect.CodeUnavailable, "the leader was disconnected or its disk failed during the commit; the change may or may " +
				"not have been applied, and may still take effect",
			&skeinv1.ErrorInfo{Hint: `check the current state with "skein get" before you try again`, ExitCode: ExitNoLeader}
	case errors.Is(err, consensus.ErrInvalid):
		return connect.CodeInvalidArgument, "the change is too large (" + err.Error() + "); nothing was changed",
			&skeinv1.ErrorInfo{Hint: "split it into smaller changes", ExitCode: ExitUsage}
	case errors.Is(err, consensus.ErrMembersChanged):
		return connect.CodeAborted, "the set of voters changed during the request; nothing was changed", &skeinv1.ErrorInfo{Hint: "try again", ExitCode: ExitFailed}
	case errors.Is(err, ErrPanicked):
		return connect.CodeInternal, s.bugText(), &skeinv1.ErrorInfo{Hint: "please report this bug and include the log entry", ExitCode: ExitFailed}
	case errors.As(err, &missing):
		return connect.CodeNotFound, err.Error(), &skeinv1.ErrorInfo{ExitCode: ExitFailed}
	case ctx.Err() != nil || errors.Is(err, context.Canceled):
		return connect.CodeCanceled, "cancelled", &skeinv1.ErrorInfo{ExitCode: exitCanceled}
	case errors.Is(err, context.DeadlineExceeded):
		return connect.CodeDeadlineExceeded, "request timed out", &skeinv1.ErrorInfo{ExitCode: ExitFailed}
	}
	return connect.CodeInternal, "internal error; see the log of node " + s.Cfg.Name + " for details", &skeinv1.ErrorInfo{ExitCode: ExitFailed}
}

var ErrNotLeader = consensus.ErrNotLeader

// HasCode reports whether err is an Error or a store.Error with the given code.
func HasCode(err error, code connect.Code) bool {
	var apiErr *Error
	var storeErr *store.Error
	return errors.As(err, &apiErr) && apiErr.Code == code || errors.As(err, &storeErr) && reasonCodes[storeErr.Reason].code == code
}

// ErrPanicked is returned for a call whose handler panicked. The panic has already been logged.
var ErrPanicked = errors.New("handler panicked")

func (s *Server) bugText() string {
	return "internal error in the agent on node " + s.Cfg.Name + " (see its log); the request may or may not have been applied"
}

// Unreachable returns an error stating that node is not responding. If err came from the node
// itself, it is returned unchanged.
func (s *Server) Unreachable(node string, err error) error {
	if !IsUnreachable(err) {
		return err
	}
	s.Log.Debug("node is not responding", "node", node, "err", err)
	return Errorf(connect.CodeUnavailable, ExitFailed, `check the nodes with "skein node ls"`, "node %s is not responding", node)
}

// IsUnreachable reports whether a call to a node failed without a response from that node.
func IsUnreachable(err error) bool {
	var remote *connect.Error
	return !errors.As(err, &remote) || !remote.IsRemote() || remote.Code() == connect.CodeUnavailable
}

// ErrorWithHint turns an error into a message for users that includes its hint.
func (s *Server) ErrorWithHint(ctx context.Context, err error) error {
	if err == nil {
		return nil
	}
	text := s.ErrorText(ctx, err)
	if hint := s.errorHint(ctx, err); hint != "" {
		text += "; " + hint
	}
	return errors.New(text)
}

// errorHint returns the hint of a local or remote error.
func (s *Server) errorHint(ctx context.Context, err error) string {
	var remote *connect.Error
	if !errors.As(err, &remote) {
		_, _, info := s.Explain(ctx, err)
		return info.GetHint()
	}
	for _, detail := range remote.Details() {
		message, err := connectproto.UnmarshalErrorDetail(detail)
		if info, ok := message.(*skeinv1.ErrorInfo); err == nil && ok {
			return info.GetHint()
		}
	}
	return ""
}
