package main

import (
	"context"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"time"

	"github.com/skein-dev/skein/internal/dev/testsshd"
)

// An sftpServer is an OpenSSH server on a loopback port, with the key that its clients need.
type sftpServer struct {
	url string // without a path
	bin string // has an ssh that uses the key

	ctx      context.Context
	cancel   context.CancelFunc
	dir      string
	cleanups []func()
}

// startSFTPServer starts a server whose files are in dir.
func startSFTPServer(ctx context.Context, dir string, roundTrip time.Duration) (*sftpServer, error) {
	ssh, err := exec.LookPath("ssh")
	if err != nil {
		return nil, err
	}
	key := filepath.Join(dir, "key")
	if out, err := exec.CommandContext(ctx, "ssh-keygen", "-q", "-t", "ed25519", "-N", "", "-f", key).CombinedOutput(); err != nil {
		return nil, fmt.Errorf("ssh-keygen: %w: %s", err, out)
	}
	public, err := os.ReadFile(key + ".pub")
	if err != nil {
		return nil, err
	}

	s := &sftpServer{bin: dir, dir: dir}
	s.ctx, s.cancel = context.WithCancel(ctx)
	server := testsshd.Start(s, roundTrip)
	server.Authorize(string(public))
	s.url = "sftp://root@" + server.Address

	const wrapper = "#!/bin/sh\nexec %s -F none -i %s -o UserKnownHostsFile=%s/known_hosts -o StrictHostKeyChecking=accept-new -o LogLevel=ERROR \"$@\"\n"
	return s, os.WriteFile(filepath.Join(dir, "ssh"), fmt.Appendf(nil, wrapper, ssh, key, dir), 0o700)
}

func (s *sftpServer) stop() {
	s.cancel()
	for _, cleanup := range slices.Backward(s.cleanups) {
		cleanup()
	}
}

// The following methods implement testsshd.T.

func (s *sftpServer) Context() context.Context { return s.ctx }

func (s *sftpServer) Cleanup(f func()) { s.cleanups = append(s.cleanups, f) }

func (*sftpServer) Helper() {}

func (*sftpServer) Error(args ...any) { fmt.Fprintln(os.Stderr, "bench: sshd:", fmt.Sprint(args...)) }

func (s *sftpServer) Fatal(args ...any) { s.Fatalf("%s", fmt.Sprint(args...)) }

// Fatalf panics, so that the lab is removed.
func (*sftpServer) Fatalf(format string, args ...any) { panic("sshd: " + fmt.Sprintf(format, args...)) }

func (s *sftpServer) TempDir() string {
	dir, err := os.MkdirTemp(s.dir, "sshd")
	if err != nil {
		s.Fatal(err)
	}
	return dir
}
