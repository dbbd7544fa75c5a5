// Package clierr defines the CLI's errors, with their hints and exit codes.
package clierr

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"strings"

	"connectrpc.com/connect/v2"
	"connectrpc.com/connect/v2/connectproto"
	"github.com/urfave/cli/v2"

	"github.com/skein-dev/skein/internal/signals/interrupt"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

// The exit codes that scripts may rely on.
const (
	ExitFailed       = 1
	ExitUsage        = 2
	ExitNotConverged = 3
	ExitRolledBack   = 4
	ExitUnsafe       = 5
	ExitForbidden    = 6
	ExitNoLeader     = 7
	ExitCanceled     = interrupt.ExitCode
	ExitLost         = 255 // lost the connection to a remote program, as in ssh
)

// Failure is the error shown to the user when a command fails.
type Failure struct {
	Message string
	Hint    string // suggested next step, or ""
	Code    int
}

func (f *Failure) Error() string { return f.Message }

func Failed(hint, format string, args ...any) *Failure {
	return &Failure{Message: fmt.Sprintf(format, args...), Hint: hint, Code: ExitFailed}
}

func Usage(hint, format string, args ...any) *Failure {
	return &Failure{Message: fmt.Sprintf(format, args...), Hint: hint, Code: ExitUsage}
}

// MissingArg returns a usage error for a missing argument, with the usage line as its hint.
func MissingArg(c *cli.Context, what string) *Failure {
	return Usage("usage: "+UsageLine(c.Command), "%s requires %s", c.Command.HelpName, what)
}

// UnexpectedArg returns a usage error for an extra argument.
func UnexpectedArg(c *cli.Context, extra string) *Failure {
	return Usage("usage: "+UsageLine(c.Command), "%s: unexpected argument %q", c.Command.HelpName, extra)
}

// Unreadable returns a usage error for a user-specified file that cannot be read.
func Unreadable(err error) *Failure {
	var pathErr *fs.PathError
	if errors.As(err, &pathErr) {
		return Usage("", "%s: %s", pathErr.Path, pathErr.Err)
	}
	return Usage("", "%s", err)
}

func UsageLine(c *cli.Command) string {
	return strings.TrimSpace(c.HelpName + " " + c.ArgsUsage)
}

// ExitStatus makes the CLI exit with a code and no message. The code comes from a remote program,
// or belongs to a result that has already been printed.
type ExitStatus int

func (e ExitStatus) Error() string { return fmt.Sprintf("exit status %d", int(e)) }

func WorseCode(a, b int) int {
	if a == 0 || a == ExitNotConverged && b != 0 {
		return b
	}
	return a
}

// failures is a list of errors that are reported individually.
type failures []error

func (f failures) Error() string { return errors.Join(f...).Error() }

// Join combines the non-nil errors, and returns nil if there are none.
func Join(all []error) error {
	var errs []error
	for _, err := range all {
		if err != nil {
			errs = append(errs, Flatten(err)...)
		}
	}
	switch len(errs) {
	case 0:
		return nil
	case 1:
		return errs[0]
	default:
		return failures(errs)
	}
}

// ForObject adapts an error that concerns one of several objects. It strips "nothing was changed",
// because the other objects may have been changed.
func ForObject(err error, several bool) error {
	var connectErr *connect.Error
	if f := new(Failure); several && (errors.As(err, &f) || errors.As(err, &connectErr)) {
		failure := *From(err)
		failure.Message = strings.TrimSuffix(failure.Message, "; nothing was changed")
		return &failure
	}
	return err
}

func Flatten(err error) []error {
	var many failures
	if errors.As(err, &many) {
		return many
	}
	return []error{err}
}

// From converts any error into the Failure to show to the user.
func From(err error) *Failure {
	var f *Failure
	if errors.As(err, &f) {
		return f
	}
	if errors.Is(err, context.Canceled) {
		return &Failure{Code: ExitCanceled}
	}
	var remote *connect.Error
	if !errors.As(err, &remote) {
		return &Failure{Message: err.Error(), Code: ExitFailed}
	}
	f = &Failure{Message: remote.Message(), Code: defaultExitCode(remote.Code())}
	if f.Message == "" {
		f.Message = remote.Code().String()
	}
	for _, detail := range remote.Details() {
		message, err := connectproto.UnmarshalErrorDetail(detail)
		if info, ok := message.(*skeinv1.ErrorInfo); err == nil && ok {
			f.Hint = info.GetHint()
			if info.GetExitCode() != 0 {
				f.Code = int(info.GetExitCode())
			}
		}
	}
	if f.Hint == "" {
		f.Hint = fallbackHint(remote.Code())
	}
	return f
}

// defaultExitCode returns the exit code for a server error that does not specify one.
func defaultExitCode(code connect.Code) int {
	switch code {
	case connect.CodeInvalidArgument, connect.CodeOutOfRange:
		return ExitUsage
	case connect.CodeUnauthenticated, connect.CodePermissionDenied:
		return ExitForbidden
	case connect.CodeUnavailable:
		return ExitNoLeader
	case connect.CodeDeadlineExceeded:
		return ExitNotConverged
	case connect.CodeCanceled:
		return ExitCanceled
	default:
		return ExitFailed
	}
}

// ReplaceSelfHint replaces the hint of err if that hint suggests running the command that just
// failed.
func ReplaceSelfHint(err error, command, hint string) error {
	failure := *From(err)
	if !strings.Contains(failure.Hint, command) {
		return err
	}
	failure.Hint = hint
	return &failure
}

func fallbackHint(code connect.Code) string {
	switch code {
	case connect.CodeUnauthenticated:
		return `ask an admin to run "skein token create --role edit", then run the "skein ctx add" command that it prints`
	case connect.CodeUnimplemented:
		return "check whether the cluster runs a different version: skein version"
	case connect.CodeUnavailable:
		return "skein status"
	default:
		return ""
	}
}
