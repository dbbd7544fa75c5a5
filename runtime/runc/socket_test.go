//go:build kernel

package runc

import (
	"errors"
	"io"
	"net"
	"strings"
	"testing"

	"github.com/skein-dev/skein/runtime/container"
)

// answerOnce sends a text to the next client of a Pod's socket, and then closes its listener.
func (s *fixture) answerOnce(pod, text string) {
	s.t.Helper()
	listener, err := s.ListenSocket(pod)
	s.must(err)
	defer listener.Close()

	conn, err := listener.Accept()
	s.must(err)
	defer conn.Close()
	_, err = io.WriteString(conn, text)
	s.must(err)
}

func TestSocketOutlivesTheDriver(t *testing.T) {
	if runUnderShim(t) {
		return
	}
	s := newFixture(t)
	stop := s.serve()
	id := container.ID{Pod: "proxy", Name: "main"}
	s.prepare(id.Pod)
	if _, err := s.ListenSocket(id.Pod); !errors.Is(err, container.ErrNotFound) {
		t.Fatalf("before CreateSocket: got %v, want ErrNotFound", err)
	}

	path, err := s.CreateSocket(t.Context(), id.Pod)
	s.must(err)
	spec := s.spec(id, "dial", "/run/docker.sock", ";", "dial", "/run/docker.sock", ";", "say", "done")
	spec.User = "1000"
	spec.Mounts = append(spec.Mounts, container.Mount{Type: "bind", Source: path, Target: "/run/docker.sock", Options: []string{"rbind", "rprivate", "ro", "nodev"}})
	s.start(spec)
	s.answerOnce(id.Pod, "first")
	s.awaitLine(id, "first") // the container connects again, and nothing accepts

	stop()
	s.open()
	s.serve()
	if again, err := s.CreateSocket(t.Context(), id.Pod); err != nil || again != path {
		t.Fatalf("second CreateSocket() = %q, %v; want %q", again, err, path)
	}
	s.answerOnce(id.Pod, "second")
	if got := strings.Join(s.output(id), " "); got != "first second done" {
		t.Errorf("the container has printed %q", got)
	}

	listener, err := s.ListenSocket(id.Pod)
	s.must(err)
	defer listener.Close()
	s.must(s.ReleaseSandbox(t.Context(), id.Pod))
	if _, err := listener.Accept(); !errors.Is(err, net.ErrClosed) {
		t.Errorf("Accept() after the release: got %v, want net.ErrClosed", err)
	}
	if _, err := s.ListenSocket(id.Pod); !errors.Is(err, container.ErrNotFound) {
		t.Errorf("after the release: got %v, want ErrNotFound", err)
	}
}
