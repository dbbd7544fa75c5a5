//go:build kernel

package runc

import (
	"context"
	"errors"
	"slices"
	"strings"
	"testing"

	"github.com/skein-dev/skein/runtime/container"
	"github.com/skein-dev/skein/runtime/shim"
)

// contextWithoutCancel returns a context for cleanups, which run after the test's context is done.
func contextWithoutCancel(t testing.TB) context.Context { return context.WithoutCancel(t.Context()) }

func contextWithCancel(t testing.TB) (context.Context, context.CancelFunc) {
	return context.WithCancel(t.Context())
}

// serve runs the driver until the test ends, or stop is called.
func (s *fixture) serve() (stop func()) {
	ctx, cancel := context.WithCancel(s.t.Context())
	done := make(chan error, 1)
	go func() { done <- s.Run(ctx) }()
	stopped := false
	stop = func() {
		if stopped {
			return
		}
		stopped = true
		cancel()
		if err := <-done; err != nil {
			s.t.Error(err)
		}
	}
	s.t.Cleanup(stop)
	return stop
}

func (s *fixture) must(err error) {
	s.t.Helper()
	if err != nil {
		s.t.Fatal(err)
	}
}

func (s *fixture) prepare(pod string) {
	s.t.Helper()
	s.must(s.Prepare(s.t.Context(), container.Sandbox{Pod: pod, Name: pod, Hostname: "host-" + pod}))
}

// start prepares a sandbox and starts a container in it.
func (s *fixture) start(spec container.Spec) container.ID {
	s.t.Helper()
	s.prepare(spec.ID.Pod)
	s.must(s.Start(s.t.Context(), spec))
	return spec.ID
}

func (s *fixture) status(id container.ID) container.Status {
	s.t.Helper()
	list, err := s.List(s.t.Context())
	s.must(err)
	i := slices.IndexFunc(list, func(x container.Status) bool { return x.ID == id })
	if i < 0 {
		s.t.Fatalf("%s is not listed", id)
	}
	return list[i]
}

// exited waits until a container has exited and returns its status.
func (s *fixture) exited(id container.ID) container.Status {
	s.t.Helper()
	for {
		changed := s.Changed()
		if got := s.status(id); got.State == container.Exited {
			return got
		}
		select {
		case <-changed:
		case <-s.t.Context().Done():
			s.t.Fatal("the container did not exit")
		}
	}
}

// output returns a container's output once it has exited.
func (s *fixture) output(id container.ID) []string {
	s.t.Helper()
	var out []string
	s.must(s.Logs(s.t.Context(), id, container.LogOptions{Tail: -1, Follow: true}, func(l container.LogLine) error {
		out = append(out, string(l.Text))
		return nil
	}))
	return out
}

// runOutput runs a container to completion and returns its output.
func (s *fixture) runOutput(spec container.Spec) string {
	s.t.Helper()
	return strings.Join(s.output(s.start(spec)), "\n")
}

// execOutput runs a command in a container and returns its output and exit code.
func (s *fixture) execOutput(id container.ID, spec container.ExecSpec) (string, int, error) {
	var out, errs strings.Builder
	spec.Stdout = &out
	spec.Stderr = &errs
	code, err := s.Exec(s.t.Context(), id, spec)
	return out.String() + errs.String(), code, err
}

// awaitLine waits until a container writes a line with the given prefix, and returns the line.
func (s *fixture) awaitLine(id container.ID, text string) string {
	s.t.Helper()
	found := ""
	err := s.Logs(s.t.Context(), id, container.LogOptions{Tail: -1, Follow: true}, func(l container.LogLine) error {
		if strings.HasPrefix(string(l.Text), text) {
			found = string(l.Text)
			return context.Canceled
		}
		return nil
	})
	if found == "" {
		s.t.Fatalf("%s did not print %q: %v", id, text, err)
	}
	return found
}

// awaitOnlyInit waits until only the init process is left in a container. Killed processes take a
// moment to exit.
func (s *fixture) awaitOnlyInit(id container.ID) {
	s.t.Helper()
	for _, pid := range s.groups.processes(s.cgroup(id)) {
		p, err := shim.Find(pid)
		if err != nil || pid == s.status(id).PID {
			continue
		}
		f, err := openPidfd(p)
		if errors.Is(err, shim.ErrNoProcess) {
			continue
		}
		s.must(err)
		s.must(awaitPidfd(s.t.Context(), f))
		s.must(f.Close())
	}
}
