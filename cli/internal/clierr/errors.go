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
	ExitCanceled     = 130
	ExitLost         = 255 // the connection to a program, as ssh has it
)

// A Failure is what a person is told when a command could not do its work.
type Failure struct {
	Message string
	Hint    string // what to run next, or ""
	Code    int
}

func (f *Failure) Error() string { return f.Message }

func Failed(hint, format string, args ...any) *Failure {
	return &Failure{Message: fmt.Sprintf(format, args...), Hint: hint, Code: ExitFailed}
}

func Usage(hint, format string, args ...any) *Failure {
	return &Failure{Message: fmt.Sprintf(format, args...), Hint: hint, Code: ExitUsage}
}

// MissingArg refuses a command line that lacks arguments and shows what it takes.
func MissingArg(c *cli.Context, what string) *Failure {
	return Usage("usage: "+UsageLine(c.Command), "%s needs %s", c.Command.HelpName, what)
}

// UnexpectedArg refuses arguments that a verb has no use for.
func UnexpectedArg(c *cli.Context, extra string) *Failure {
	return Usage("usage: "+UsageLine(c.Command), "%s has no use for %q", c.Command.HelpName, extra)
}

// Unreadable says of a file that was named why it cannot be read.
func Unreadable(err error) *Failure {
	var at *fs.PathError
	if errors.As(err, &at) {
		return Usage("", "%s: %s", at.Path, at.Err)
	}
	return Usage("", "%s", err)
}

func UsageLine(c *cli.Command) string {
	return strings.TrimSpace(c.HelpName + " " + c.ArgsUsage)
}

// ExitStatus ends skein with the code of a program that ran elsewhere, or of an
// outcome that was told already.
type ExitStatus int

func (e ExitStatus) Error() string { return fmt.Sprintf("exit status %d", int(e)) }

func WorseCode(a, b int) int {
	if a == 0 || a == ExitNotConverged && b != 0 {
		return b
	}
	return a
}

// failures are several that are told one by one.
type failures []error

func (f failures) Error() string { return errors.Join(f...).Error() }

// Join drops those that are nil, and is nil when none is left.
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

// ForObject is what is told of an object of several: what it says of the others is not so.
func ForObject(err error, several bool) error {
	var answer *connect.Error
	if f := new(Failure); several && (errors.As(err, &f) || errors.As(err, &answer)) {
		told := *From(err)
		told.Message = strings.TrimSuffix(told.Message, "; nothing was changed")
		return &told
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

// From finds what to tell a person about any error.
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
	f = &Failure{Message: remote.Message(), Code: codeOf(remote.Code())}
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

// codeOf is the exit code of an answer that names none.
func codeOf(code connect.Code) int {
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

// ReplaceSelfHint gives an error another hint if that names the command which has just failed.
func ReplaceSelfHint(err error, command, hint string) error {
	told := *From(err)
	if !strings.Contains(told.Hint, command) {
		return err
	}
	told.Hint = hint
	return &told
}

func fallbackHint(code connect.Code) string {
	switch code {
	case connect.CodeUnauthenticated:
		return "ask an admin for \"skein token create --role edit\", then \"skein ctx add\" what it prints"
	case connect.CodeUnimplemented:
		return "the cluster may run another version: skein version"
	case connect.CodeUnavailable:
		return "skein status"
	default:
		return ""
	}
}
