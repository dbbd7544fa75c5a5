package sshshell

import (
	"bytes"
	"context"
	"fmt"
	"io"
	"os"
	"os/exec"
	"slices"
	"sync/atomic"
	"time"

	"github.com/skein-dev/skein/cli/internal/clierr"
)

// A subsystem is the stream of a service of an SSH server.
type subsystem struct {
	cmd     *exec.Cmd
	in, out *os.File
	login   string // the command that logs in by hand

	answered atomic.Bool
	exited   chan struct{}
	stderr   bytes.Buffer // complete once exited is closed
}

// OpenSubsystem starts a service of the server, such as "sftp". It returns before the login is finished, so
// the first Read or Write reports a failed login. The connection outlives ctx.
func OpenSubsystem(ctx context.Context, d Destination, opt Options, name string) (io.ReadWriteCloser, error) {
	args := slices.Concat(opt.Args, []string{
		"-s", "-T", "-a", "-x", "-o", "ClearAllForwardings=yes", "-o", "RemoteCommand=none", "-o", "PermitLocalCommand=no",
		"-o", "ConnectTimeout=30", "-o", "ServerAliveInterval=10", "-o", "ServerAliveCountMax=6",
	})
	if !opt.Interactive {
		args = append(args, "-o", "BatchMode=yes")
	}

	// With the pipes of package exec, Wait would discard output that has not been read.
	stdin, in, err := os.Pipe()
	if err != nil {
		return nil, err
	}
	defer stdin.Close()
	out, stdout, err := os.Pipe()
	if err != nil {
		in.Close()
		return nil, err
	}
	defer stdout.Close()

	s := &subsystem{in: in, out: out, login: loginCommand(d, opt), exited: make(chan struct{})}
	s.cmd = exec.CommandContext(context.WithoutCancel(ctx), "ssh", slices.Concat(args, d.Args(), []string{name})...)
	s.cmd.Stdin = stdin
	s.cmd.Stdout = stdout
	s.cmd.Stderr = &s.stderr
	s.cmd.WaitDelay = time.Second // a master connection may keep stderr open
	if err := s.cmd.Start(); err != nil {
		in.Close()
		out.Close()
		return nil, clierr.Failed("install an OpenSSH client", "run ssh: %v", err)
	}

	go func() {
		defer close(s.exited)
		_ = s.cmd.Wait() // stderr has the reason
	}()
	return s, nil
}

func (s *subsystem) Read(b []byte) (int, error) {
	n, err := s.out.Read(b)
	if n > 0 {
		s.answered.Store(true)
	}
	return n, s.explain(err)
}

func (s *subsystem) Write(b []byte) (int, error) {
	n, err := s.in.Write(b)
	return n, s.explain(err)
}

// explain replaces the error of a pipe with the reason for a failed login.
func (s *subsystem) explain(err error) error {
	if err == nil || s.answered.Load() {
		return err
	}
	select {
	case <-s.exited:
	case <-time.After(closeTimeout):
		return err
	}
	return clierr.Failed(fmt.Sprintf("check that %q logs in; if it shows an unknown or changed host key, verify the key first", s.login),
		"cannot log in: %s", lastLines(s.stderr.String()))
}

// Close also closes the pipes, because a master connection keeps their other ends open.
func (s *subsystem) Close() error {
	_ = s.cmd.Process.Kill() // fails only if ssh has exited
	s.in.Close()
	s.out.Close()
	return nil
}
