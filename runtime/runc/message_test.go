//go:build kernel

package runc

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/skein-dev/skein/runtime/container"
)

// messageSpec returns a spec with the given termination message path.
func (s *fixture) messageSpec(name, path string, args ...string) container.Spec {
	spec := s.spec(container.ID{Pod: "pod", Name: name}, args...)
	spec.MessagePath = path
	return spec
}

func TestTerminationMessage(t *testing.T) {
	if runUnderShim(t) {
		return
	}
	s := newFixture(t)
	s.serve()
	const defaultPath, deep = "/dev/termination-log", "/var/lib/app/why"
	user, readOnly := s.messageSpec("user", defaultPath, "leave", defaultPath, "as", "redis"), s.messageSpec("sealed", deep, "leave", deep, "all", "else", "is", "read-only")
	user.User = "redis"
	readOnly.Security.ReadOnlyRoot = true
	tests := []struct {
		spec container.Spec
		want string
	}{
		{user, "as redis"},
		{readOnly, "all else is read-only"},
		{s.messageSpec("long", defaultPath, "grow", defaultPath+" 32"), "the last word"},
		{s.messageSpec("endless", defaultPath, "grow", defaultPath+" 100000"), ""}, // only the leading zeros fit
		{s.messageSpec("full", defaultPath, "leave", defaultPath, strings.Repeat("x", 9000)), strings.Repeat("x", container.MaxMessage)},
	}
	for _, tt := range tests {
		s.prepare("pod")
		s.must(s.Start(t.Context(), tt.spec))
		if got := s.exited(tt.spec.ID); got.Message != tt.want {
			t.Errorf("%s: got message %q, want %q; output %q", tt.spec.ID.Name, got.Message, tt.want, s.output(tt.spec.ID))
		}
	}
	s.open() // the message is stored on disk
	for _, tt := range tests {
		if got := s.status(tt.spec.ID); got.Message != tt.want || got.Stale {
			t.Errorf("%s, new driver: got %+v, want %q", tt.spec.ID.Name, got, tt.want)
		}
	}
}

// The message file survives an agent restart.
func TestTerminationMessageAcrossAgentRestart(t *testing.T) {
	if runUnderShim(t) {
		return
	}
	s := newFixture(t)
	v := s.victim(t, "start", "leave /dev/termination-log later ; sleep ; exit 4", "")
	v.awaitLine("started pod.c0.0")
	v.kill()
	s.open()
	s.serve()
	id := container.ID{Pod: "pod", Name: "c0"}
	s.awaitLine(id, "sleeping")
	s.must(s.Stop(t.Context(), id, 1e9))
	if got := s.status(id); got.Message != "later" || got.ExitCode != 4 {
		t.Errorf("got %+v, want exit code 4 and the message", got)
	}
}

func TestMessageFileMustBeRegular(t *testing.T) {
	if runUnderShim(t) {
		return
	}
	s := newFixture(t)
	id := container.ID{Pod: "pod", Name: "c"}
	s.must(os.MkdirAll(s.messageDir(id), 0o700))
	path := filepath.Join(s.messageDir(id), messageFile)
	for name, plant := range map[string]func() error{
		"symlink":   func() error { return os.Symlink("/etc/hostname", path) },
		"directory": func() error { return os.Mkdir(path, 0o700) },
		"nothing":   func() error { return nil },
	} {
		s.must(plant())
		if got := s.message(id); got != "" {
			t.Errorf("%s: got message %q, want none", name, got)
		}
		s.must(os.RemoveAll(path))
	}
	s.must(os.RemoveAll(s.bundle(id)))
}

// Simulate a reboot by removing the sandbox ID.
func TestLostSandboxMakesContainersStale(t *testing.T) {
	if runUnderShim(t) {
		return
	}
	s := newFixture(t)
	stop := s.serve()
	id := s.start(s.spec(container.ID{Pod: "pod", Name: "before"}, "exit", "0"))
	s.exited(id)
	stop()
	s.must(os.Remove(filepath.Join(s.sharedDir("pod"), sandboxIDFile)))
	s.open()
	s.serve()
	if got := s.status(id); !got.Stale || got.ExitCode != 0 {
		t.Errorf("got %+v, want stale with exit code 0", got)
	}
	newID := s.start(s.spec(container.ID{Pod: "pod", Name: "after"}, "exit", "0"))
	if got := s.exited(newID); got.Stale {
		t.Errorf("container of the new sandbox is stale: %+v", got)
	}
	s.open()
	if old, current := s.status(id), s.status(newID); !old.Stale || current.Stale {
		t.Errorf("new driver: got %+v and %+v, want only the first stale", old, current)
	}
}
