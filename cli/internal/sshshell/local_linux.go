package sshshell

import (
	"context"
	"fmt"
	"os"
	"os/exec"
	"syscall"
)

// OpenLocal starts a shell on this host. Like a login, it has neither the caller's variables nor its
// terminal, so Ctrl-C does not end a script halfway.
func OpenLocal(ctx context.Context, opt Options) (*Shell, error) {
	s := newShell(opt)

	// The outer shell takes the place of ssh. If it is killed, the inner one still runs AtExit's script.
	cmd := exec.CommandContext(ctx, "/bin/sh", "-c", "("+s.greeting()+"); exit")
	cmd.Dir = "/"
	cmd.Env = []string{"PATH=/usr/local/bin:/usr/bin:/bin", "HOME=" + os.Getenv("HOME")}
	cmd.SysProcAttr = &syscall.SysProcAttr{Setsid: true}
	if err := s.start(cmd); err != nil {
		return nil, fmt.Errorf("start a shell: %w", err)
	}

	if _, _, err := s.receiveWithin(s.timeout); err != nil {
		s.Close()
		return nil, fmt.Errorf("start a shell: %w", err)
	}
	return s, nil
}
