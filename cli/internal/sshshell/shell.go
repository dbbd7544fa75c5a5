// Package sshshell runs shell scripts on another host, through one login with the system's ssh,
// or on this one.
//
// Scripts and data travel on the standard input of a remote sh, so they appear in no command line,
// and the user's login shell never parses them. The client sends nothing until the previous request
// has been answered; otherwise sh could read ahead into data that is not its own.
// Responses are delimited by a random marker, which makes banners and start-up files harmless.
package sshshell

import (
	"bufio"
	"bytes"
	"cmp"
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"io"
	"os/exec"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/skein-dev/skein/cli/internal/clierr"
	"github.com/skein-dev/skein/cli/internal/textutil"
)

// Options configures a login.
type Options struct {
	// Args are the user's options for ssh. They take precedence over those of this package.
	Args []string
	// Interactive lets ssh prompt on the terminal, for example to accept a host key.
	Interactive bool
	// Timeout limits the login, and each later wait that has no context. Zero selects the default.
	Timeout time.Duration
}

const (
	defaultTimeout = time.Minute
	// interactiveTimeout leaves time for prompts. sshd allows two minutes for them by default.
	interactiveTimeout = 130 * time.Second
)

func (o Options) timeout() time.Duration {
	if o.Interactive {
		return cmp.Or(o.Timeout, interactiveTimeout)
	}
	return cmp.Or(o.Timeout, defaultTimeout)
}

// A Shell is a login on a host. It is not safe for concurrent use.
type Shell struct {
	cmd    *exec.Cmd
	in     io.WriteCloser
	out    *bufio.Reader
	pipe   io.Closer    // the source of out
	stderr bytes.Buffer // complete only after Close
	marker string
	closed bool

	timeout time.Duration
	key     string // for secrets that pass through sudo; empty without sudo
}

var errTimeout = errors.New("the host did not respond in time")

// ErrDisconnected means that the connection ended before the response to a script.
var ErrDisconnected = errors.New("the SSH connection was lost")

// An ExitError is the failure of a script.
type ExitError struct {
	Code   int
	Stderr string
}

func (e *ExitError) Error() string {
	if e.Stderr == "" {
		return "exit status " + strconv.Itoa(e.Code)
	}
	return e.Stderr
}

// Open logs in to a host. Canceling ctx later ends the connection.
func Open(ctx context.Context, d Destination, opt Options) (*Shell, error) {
	s := newShell(opt)
	args := slices.Concat(opt.Args, []string{
		"-T", "-o", "RemoteCommand=none", "-o", "ConnectTimeout=30", "-o", "ServerAliveInterval=10", "-o", "ServerAliveCountMax=6",
	})
	if !opt.Interactive {
		args = append(args, "-o", "BatchMode=yes")
	}
	ssh := exec.CommandContext(ctx, "ssh", slices.Concat(args, d.Args(), []string{s.greeting()})...)
	if err := s.start(ssh); err != nil {
		return nil, clierr.Failed("install an OpenSSH client", "run ssh: %v", err)
	}

	text, _, err := s.receiveWithin(s.timeout)
	if errors.Is(err, errTimeout) {
		return nil, clierr.Failed(
			fmt.Sprintf(`check that %q returns; a login script such as ~/.bashrc must run commands like "exec fish" only in interactive shells`, loginCommand(d, opt)+" true"),
			"the login did not finish within %s", s.timeout)
	}
	if err != nil {
		s.Close()
		return nil, clierr.Failed(fmt.Sprintf("check that %q logs in; if it shows an unknown or changed host key, verify the key first", loginCommand(d, opt)),
			"cannot log in: %s", lastLines(text+s.stderr.String()))
	}
	return s, nil
}

func newShell(opt Options) *Shell {
	return &Shell{marker: "skein-" + rand.Text(), timeout: opt.timeout()}
}

// start starts the process that runs the greeting.
func (s *Shell) start(cmd *exec.Cmd) error {
	in, err := cmd.StdinPipe()
	if err != nil {
		return err
	}
	out, err := cmd.StdoutPipe()
	if err != nil {
		return err
	}
	cmd.Stderr = &s.stderr
	cmd.WaitDelay = time.Second // a master connection may keep stderr open

	s.cmd = cmd
	s.in = in
	s.out = bufio.NewReader(out)
	s.pipe = out
	return cmd.Start()
}

// greeting is the command that starts a shell. It is valid in any login shell.
func (s *Shell) greeting() string { return "echo " + s.marker + " ready; exec sh" }

func loginCommand(d Destination, opt Options) string {
	words := []string{"ssh"}
	for _, arg := range slices.Concat(opt.Args, d.Args()) {
		if arg != "--" {
			words = append(words, textutil.ShellQuote(arg))
		}
	}
	return strings.Join(words, " ")
}

// lastLines returns the end of a program's messages, which follows any banner.
func lastLines(text string) string {
	lines := strings.FieldsFunc(text, func(r rune) bool { return r == '\n' || r == '\r' })
	if len(lines) == 0 {
		return "the connection was closed"
	}
	return strings.Join(lines[max(0, len(lines)-2):], " ")
}

// receive returns the output before the next marker, and the word after that marker.
func (s *Shell) receive() (text, word string, err error) {
	var b strings.Builder
	for {
		line, err := s.out.ReadString('\n')
		before, after, found := strings.Cut(line, s.marker+" ")
		b.WriteString(before)
		if err != nil || found {
			return b.String(), strings.TrimSpace(after), err
		}
	}
}

// receiveWithin is like receive. After the timeout, it closes the Shell and returns errTimeout.
func (s *Shell) receiveWithin(timeout time.Duration) (text, word string, err error) {
	timer := time.AfterFunc(timeout, s.kill)
	text, word, err = s.receive()
	if !timer.Stop() {
		s.Close()
		return text, "", errTimeout
	}
	return text, word, err
}

// Quote quotes a word for sh.
func Quote(word string) string { return "'" + strings.ReplaceAll(word, "'", `'\''`) + "'" }

// AtExit sets the script that runs when the connection ends, for whatever reason.
func (s *Shell) AtExit(script string) error {
	return s.configure("trap " + Quote(script) + " EXIT; trap exit HUP PIPE TERM")
}

// configure runs commands in the remote shell itself, so that they affect all later scripts.
func (s *Shell) configure(commands string) error {
	_, err := fmt.Fprintf(s.in, "%s; echo %s done\n", commands, s.marker)
	if err == nil {
		_, _, err = s.receiveWithin(s.timeout)
	}
	if err != nil && !errors.Is(err, errTimeout) {
		return s.disconnected()
	}
	return err
}

// Run runs a script with "set -eu" and returns its standard output. If the connection is lost, a
// script that has started runs to its end, provided that it writes only to standard error.
func (s *Shell) Run(ctx context.Context, script string) (string, error) {
	return s.Feed(ctx, script, nil, 0)
}

// request is a compound command, so sh runs none of it unless all of it arrives. Its arguments are
// the marker, the size of the input and the script.
const request = `{ echo %[1]s started; head -c %[2]d | {
err=$( (set -eu; export LC_ALL=C PATH=/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin:$PATH; eval %[3]s) 2>&1 >&3 3>&-)
code=$?; cat >/dev/null; printf '%[1]s %%s\n%%s%[1]s done\n' "$code" "$err"; } 3>&1; }
`

// Feed is like Run, but the script reads size bytes of input from its standard input.
func (s *Shell) Feed(ctx context.Context, script string, input io.Reader, size int64) (string, error) {
	if s.closed {
		return "", ErrDisconnected
	}
	defer context.AfterFunc(ctx, s.kill)()
	out, err := s.exchange(script, input, size)
	if _, failed := errors.AsType[*ExitError](err); err == nil || failed {
		return out, err
	}
	err = s.disconnected()
	if ctx.Err() != nil {
		return "", context.Cause(ctx)
	}
	return "", err
}

func (s *Shell) exchange(script string, input io.Reader, size int64) (string, error) {
	if _, err := fmt.Fprintf(s.in, request, s.marker, size, Quote(script)); err != nil {
		return "", err
	}
	if _, _, err := s.receive(); err != nil {
		return "", err
	}
	if size > 0 {
		if _, err := io.CopyN(s.in, input, size); err != nil {
			return "", err
		}
	}
	out, status, err := s.receive()
	if err != nil {
		return "", err
	}
	stderr, _, err := s.receive()
	if err != nil {
		return "", err
	}
	code, err := strconv.Atoi(status)
	if code != 0 {
		return out, &ExitError{Code: code, Stderr: strings.TrimSpace(stderr)}
	}
	return out, err
}

func (s *Shell) disconnected() error {
	s.Close()
	return ErrDisconnected
}

// kill also closes the pipes, because a master connection keeps their other ends open.
func (s *Shell) kill() {
	_ = s.cmd.Process.Kill() // fails only if ssh has exited
	s.in.Close()
	s.pipe.Close()
}

// closeTimeout is how long Close waits for the script of AtExit.
const closeTimeout = 10 * time.Second

// Close logs out. It may be called more than once.
func (s *Shell) Close() {
	if s.closed {
		return
	}
	s.closed = true
	defer time.AfterFunc(closeTimeout, s.kill).Stop()
	s.in.Close()
	_ = s.cmd.Wait() // every script has reported its own result
}
