package mirror

import (
	"context"
	"encoding/json"
	"errors"
	"net"
	"os"
	"testing"
	"testing/synctest"
	"time"

	"golang.org/x/sys/unix"

	"github.com/skein-dev/skein/agent/object/storage"
	"github.com/skein-dev/skein/agent/volume/mirror/process"
	"github.com/skein-dev/skein/internal/storage/mirrorstate"
)

// connectedPair returns the two ends of a Unix socket.
func connectedPair(t *testing.T) (ends [2]*net.UnixConn) {
	t.Helper()
	fds, err := unix.Socketpair(unix.AF_UNIX, unix.SOCK_STREAM|unix.SOCK_CLOEXEC, 0)
	if err != nil {
		t.Fatal(err)
	}

	for i, fd := range fds {
		file := os.NewFile(uintptr(fd), "socket")
		conn, err := net.FileConn(file)
		file.Close()
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() { conn.Close() })
		ends[i] = conn.(*net.UnixConn)
	}
	return ends
}

func TestVersionOfProcessIsReported(t *testing.T) {
	t.Parallel()
	for sent, want := range map[string]string{"v0.5.0": "v0.5.0", "v0.6.0": "", "v0.7.0": "v0.7.0"} {
		s := newIdleSupervisor(t)
		s.cfg.Version = "v0.6.0"
		if _, known := s.OldProcess(); known {
			t.Error("the process is known before it has sent a status")
		}

		ends := connectedPair(t)
		event := process.Event{Copies: map[string]mirrorstate.Status{"v1": {}}, Version: sent}
		if err := json.NewEncoder(ends[0]).Encode(event); err != nil {
			t.Fatal(err)
		}
		go s.serve(t.Context(), ends[1])
		ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
		err := s.await(ctx, func() bool { return s.copies != nil })
		cancel()
		if err != nil {
			t.Fatal(err)
		}

		if got, known := s.OldProcess(); got != want || !known {
			t.Errorf("with version %q: OldProcess = %q, %t; want %q, true", sent, got, known, want)
		}
		copies, _ := s.describe(nil)
		if got := storage.MirrorCopyOf(copies[0].Message()).OldProcess; got != want {
			t.Errorf("with version %q: the leader receives %q, want %q", sent, got, want)
		}
	}
}

// startReplacing begins to replace a process that runs one copy. runsCopy reports whether the
// Supervisor would keep that copy running.
func startReplacing(t *testing.T) (s *Supervisor, result <-chan error, runsCopy func() bool) {
	s = newIdleSupervisor(t)
	s.cfg.Version = "v0.8.0"
	s.setProcessVersion("v0.7.0")
	s.setCopies(map[string]mirrorstate.Status{"v1": {}})

	done := make(chan error, 1)
	go func() { done <- s.ReplaceProcess(t.Context()) }()
	synctest.Wait()

	return s, done, func() bool {
		s.mu.Lock()
		defer s.mu.Unlock()
		return !s.stopped && !s.unmounting
	}
}

// exitProcess lets the Supervisor find that there is no process.
func exitProcess(t *testing.T, s *Supervisor) {
	s.setCopies(nil)
	runFor(t, time.Second, s.keepProcess)
}

func TestReplaceProcessWaitsForExit(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s, result, runsCopy := startReplacing(t)
		desired, _ := s.plan(map[string]storage.NodeMirror{"v1": {}})
		if len(desired.Volumes) > 0 {
			t.Errorf("the old process is still given %v", desired.Volumes)
		}

		s.setCopies(map[string]mirrorstate.Status{})
		synctest.Wait()
		if len(result) > 0 || runsCopy() {
			t.Fatal("the copies start again while the old process is still running")
		}

		exitProcess(t, s)
		if err := <-result; err != nil || !runsCopy() {
			t.Errorf("ReplaceProcess = %v, and the copies start again: %t", err, runsCopy())
		}
		if version, known := s.OldProcess(); version != "" || !known {
			t.Errorf("OldProcess = %q, %t after the exit", version, known)
		}
	})
}

func TestReplaceProcessResumesIfProcessStays(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		_, result, runsCopy := startReplacing(t)
		if err := <-result; !errors.Is(err, context.DeadlineExceeded) || !runsCopy() {
			t.Errorf("ReplaceProcess = %v, and the copies start again: %t", err, runsCopy())
		}
	})
}

func TestReplaceProcessDoesNotUndoShutdown(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s, result, runsCopy := startReplacing(t)
		go s.Shutdown(t.Context())
		synctest.Wait()

		exitProcess(t, s)
		if err := <-result; err != nil || runsCopy() {
			t.Errorf("ReplaceProcess = %v, and the copies start again: %t", err, runsCopy())
		}
	})
}

func TestReplaceProcessKeepsProcessWhoseVolumesAreUnknown(t *testing.T) {
	s := newIdleSupervisor(t)
	if err := s.ReplaceProcess(t.Context()); err == nil || s.stopped || s.unmounting {
		t.Errorf("ReplaceProcess = %v with stopped %t and unmounting %t", err, s.stopped, s.unmounting)
	}
}
