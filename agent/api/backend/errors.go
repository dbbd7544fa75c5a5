package backend

import (
	"context"
	"errors"
	"fmt"

	"connectrpc.com/connect/v2"
	"connectrpc.com/connect/v2/connectproto"

	"github.com/skein-dev/skein/agent/manifest"
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/store"
	"github.com/skein-dev/skein/consensus"
	"github.com/skein-dev/skein/consensus/state"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

// Exit codes of the command line, as its contract has them.
const (
	ExitFailed    = 1
	ExitUsage     = 2
	ExitPending   = 3
	ExitUnsafe    = 5
	ExitDenied    = 6
	ExitNoLeader  = 7
	ExitCannotRun = 126 // the program, as shells have it
	ExitNoCommand = 127
	ExitLost      = 255 // the connection to a program, as ssh has it
	exitCancelled = 130
)

// NotFound says, in the words of Err, that this machine has no such container.
type NotFound struct{ Err error }

func (e NotFound) Error() string { return e.Err.Error() }

// Unwrap returns Err.
func (e NotFound) Unwrap() error { return e.Err }

// An Error is an error made for the person who asked.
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

// hintNoLeader is what to run when there is no leader.
const hintNoLeader = "see which machines are missing with \"skein status\""

func BadRequest(format string, args ...any) error {
	return Errorf(connect.CodeInvalidArgument, ExitUsage, "", format, args...)
}

func NoSuchObject(ref *skeinv1.ObjectRef) error {
	kind, _ := object.Lookup(ref.GetKind())
	return store.NotFoundError(kind, ref.GetNamespace(), ref.GetName())
}

// refusals are how the reasons of a store.Error are told.
var refusals = map[store.Reason]struct {
	code connect.Code
	exit int32
}{
	store.Invalid:          {connect.CodeInvalidArgument, ExitUsage},
	store.MethodNotAllowed: {connect.CodeInvalidArgument, ExitUsage},
	store.NotFound:         {connect.CodeNotFound, ExitFailed},
	store.NoNamespace:      {connect.CodeNotFound, ExitUsage},
	store.AlreadyExists:    {connect.CodeAlreadyExists, ExitFailed},
	store.Conflict:         {connect.CodeAborted, ExitFailed},
	store.Refused:          {connect.CodeFailedPrecondition, ExitFailed},
	store.Forbidden:        {connect.CodePermissionDenied, ExitDenied},
	store.Exhausted:        {connect.CodeResourceExhausted, ExitFailed},
}

// InOther is the flag that names a namespace, of the default one nothing.
func InOther(ns string) string {
	if ns == "" || ns == DefaultNamespace {
		return ""
	}
	return " -n " + ns
}

// Translate turns an error of a call into one that a client can read.
func (s *Server) Translate(ctx context.Context, call string, err error) error {
	if err == nil {
		return nil
	}
	var already *connect.Error
	if errors.As(err, &already) {
		return relayed(already)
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

// relayed is an error of another agent as our own: what another said goes no
// further unless it is said again.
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

// ErrorText is what a person may read of any error.
func (s *Server) ErrorText(ctx context.Context, err error) string {
	var already *connect.Error
	if errors.As(err, &already) {
		return already.Message()
	}
	_, text, _ := s.Explain(ctx, err)
	return text
}

func (s *Server) Explain(ctx context.Context, err error) (connect.Code, string, *skeinv1.ErrorInfo) {
	var (
		own      *Error
		refused  *store.Error
		conflict *state.ConflictError
		invalid  *manifest.Error
		missing  NotFound
	)
	switch {
	case errors.As(err, &own):
		return own.Code, err.Error(), &skeinv1.ErrorInfo{Hint: own.hint, ExitCode: own.Exit}
	case errors.As(err, &refused):
		told := refusals[refused.Reason]
		return told.code, err.Error(), &skeinv1.ErrorInfo{Hint: refused.Hint, ExitCode: told.exit}
	case errors.As(err, &invalid):
		return connect.CodeInvalidArgument, err.Error(), &skeinv1.ErrorInfo{Hint: invalid.Hint, ExitCode: ExitUsage}
	case errors.As(err, &conflict):
		return connect.CodeAborted, fmt.Sprintf("%s has changed since it was read; nothing was changed", conflict.Key),
			&skeinv1.ErrorInfo{Hint: "try again", ExitCode: ExitFailed}
	case errors.Is(err, consensus.ErrNotLeader):
		return connect.CodeUnavailable, "no leader: a majority of the voters cannot be reached; nothing was changed",
			&skeinv1.ErrorInfo{Hint: hintNoLeader, ExitCode: ExitNoLeader}
	case errors.Is(err, consensus.ErrUncertain) && ctx.Err() == nil:
		return connect.CodeUnavailable, "the leader was cut off or its disk failed before it knew what becomes of this change: it may have been made or not, or may yet be",
			&skeinv1.ErrorInfo{Hint: "look how it is with \"skein get\" before you try again", ExitCode: ExitNoLeader}
	case errors.Is(err, consensus.ErrInvalid):
		return connect.CodeInvalidArgument, "this is too much for one change (" + err.Error() + "); nothing was changed",
			&skeinv1.ErrorInfo{Hint: "make it in several parts", ExitCode: ExitUsage}
	case errors.Is(err, consensus.ErrMembersChanged):
		return connect.CodeAborted, "the voters have just changed; nothing was changed", &skeinv1.ErrorInfo{Hint: "try again", ExitCode: ExitFailed}
	case errors.Is(err, ErrPanicked):
		return connect.CodeInternal, s.bugText(), &skeinv1.ErrorInfo{Hint: "please report it with that part of the log", ExitCode: ExitFailed}
	case errors.As(err, &missing):
		return connect.CodeNotFound, err.Error(), &skeinv1.ErrorInfo{ExitCode: ExitFailed}
	case ctx.Err() != nil || errors.Is(err, context.Canceled):
		return connect.CodeCanceled, "cancelled", &skeinv1.ErrorInfo{ExitCode: exitCancelled}
	case errors.Is(err, context.DeadlineExceeded):
		return connect.CodeDeadlineExceeded, "no answer in time", &skeinv1.ErrorInfo{ExitCode: ExitFailed}
	}
	return connect.CodeInternal, "internal error; the log of node " + s.Cfg.Name + " has the cause", &skeinv1.ErrorInfo{ExitCode: ExitFailed}
}

var ErrNotLeader = consensus.ErrNotLeader

// HasCode reports whether a request is refused with a code.
func HasCode(err error, code connect.Code) bool {
	var own *Error
	var refused *store.Error
	return errors.As(err, &own) && own.Code == code || errors.As(err, &refused) && refusals[refused.Reason].code == code
}

// ErrPanicked ends a call whose handler has panicked. The log has told of it.
var ErrPanicked = errors.New("the handler of a call panicked")

func (s *Server) bugText() string {
	return "the agent of node " + s.Cfg.Name + " is at fault: it has met a bug of its own, which its log describes; what was asked for may have been done or not"
}

// Unreachable says that a node did not answer, unless it did, with an error of
// its own.
func (s *Server) Unreachable(node string, err error) error {
	if !Silent(err) {
		return err
	}
	s.Log.Debug("a node does not answer", "node", node, "err", err)
	return Errorf(connect.CodeUnavailable, ExitFailed, "see the machines with \"skein node ls\"", "node %s does not answer", node)
}

// Silent reports whether an error of a call to a node is not the node's own answer.
func Silent(err error) bool {
	var remote *connect.Error
	return !errors.As(err, &remote) || !remote.IsRemote() || remote.Code() == connect.CodeUnavailable
}

// ErrorWithHint turns an error into a message for users that includes its hint.
func (s *Server) ErrorWithHint(ctx context.Context, err error) error {
	if err == nil {
		return nil
	}
	text := s.ErrorText(ctx, err)
	if remedy := s.remedy(ctx, err); remedy != "" {
		text += "; " + remedy
	}
	return errors.New(text)
}

// remedy is what this node, or the other, says to do about an error.
func (s *Server) remedy(ctx context.Context, err error) string {
	var remote *connect.Error
	if !errors.As(err, &remote) {
		_, _, info := s.Explain(ctx, err)
		return info.GetHint()
	}
	for _, detail := range remote.Details() {
		message, err := connectproto.UnmarshalErrorDetail(detail)
		if info, is := message.(*skeinv1.ErrorInfo); err == nil && is {
			return info.GetHint()
		}
	}
	return ""
}
