package runc

import (
	"io"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"syscall"

	"github.com/skein-dev/skein/runtime/container"
)

// runc reports errors only as text. All parsing of that text is in this file, and tests check it
// against the embedded runc.
const (
	// startFailed is the prefix of runc's message when a command fails to start in a running
	// container. runc writes the message both to its log and to the command's stderr.
	startFailed = "exec failed: unable to start container process: "
	// initFailed and initKilled indicate that a container's init process failed.
	initFailed = "error during container init"
	initKilled = "container init was OOM-killed"
)

// badProgram matches runc's message for a program that cannot be started, capturing the name and
// the reason.
var badProgram = regexp.MustCompile(`unable to start container process: (?:error during container init: )?exec: ("(?:[^"\\]|\\.)*"): (.+)$`)

// A CommandError is an error reported by runc. It wraps a [container.ProgramError] if a program
// could not be started.
type CommandError struct{ Text string }

func (e *CommandError) Error() string {
	if p := e.program(); p != nil {
		return p.Error()
	}
	return "runc: " + e.Text
}

func (e *CommandError) Unwrap() error {
	if p := e.program(); p != nil {
		return p
	}
	return nil
}

func (e *CommandError) program() *container.ProgramError {
	m := badProgram.FindStringSubmatch(e.Text)
	if m == nil {
		return nil
	}
	name, err := strconv.Unquote(m[1])
	if err != nil {
		return nil //nolint:nilerr // the text is not the message that badProgram describes
	}
	reason := m[2]
	missing := strings.HasSuffix(reason, "executable file not found in $PATH") || strings.HasSuffix(reason, syscall.ENOENT.Error())
	return &container.ProgramError{Program: name, Missing: missing, Message: reason}
}

// isInitFailure reports whether the container's init process failed.
func (e *CommandError) isInitFailure() bool {
	return strings.Contains(e.Text, initFailed) || strings.Contains(e.Text, initKilled)
}

// isHostFailure reports whether runc's message names an error that would prevent any container from
// starting on this host.
func (e *CommandError) isHostFailure() bool {
	return slices.ContainsFunc(hostErrnos, func(errno syscall.Errno) bool { return strings.Contains(e.Text, errno.Error()) })
}

// heldOutput withholds output that looks like runc's start failure message. It releases the output
// once it is clear that the command wrote it, and not runc.
type heldOutput struct {
	dst     io.Writer
	started bool
	held    []byte
}

func (h *heldOutput) Write(b []byte) (int, error) {
	if !h.started && strings.HasPrefix(string(b), startFailed) {
		h.started = true
		h.held = append(h.held, b...)
		return len(b), nil
	}
	h.started = true
	h.release()
	return h.dst.Write(b)
}

func (h *heldOutput) release() {
	if h.held != nil {
		_, _ = h.dst.Write(h.held) // if the reader has gone, the Exec call ends anyway
		h.held = nil
	}
}
