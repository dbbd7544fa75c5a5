//go:build kernel

package runc

import (
	"fmt"
	"os"
	"path/filepath"
	"testing"

	"github.com/skein-dev/skein/runtime/container"
)

// A runtime selected with --runc is driven only through runc's command line, and gets a delete
// command for each container.
func TestCustomRunc(t *testing.T) {
	if runUnderShim(t) {
		return
	}
	s := newFixture(t)
	embedded, err := payloadPath("runc")
	s.must(err)
	commandLog := filepath.Join(s.dir, "verbs")
	cfg := testConfig(t, s.dir)
	cfg.Program = nil
	cfg.Resident = nil
	cfg.Path = filepath.Join(s.dir, "other-runc")
	s.must(os.WriteFile(cfg.Path, fmt.Appendf(nil, "#!/bin/sh\necho $7 >>%s\nexec %s \"$@\"\n", commandLog, embedded), 0o755))
	s.server.Close()
	s.Driver, err = New(cfg)
	s.must(err)
	s.serve()
	id := s.start(s.newSpec("sleep"))
	if out, _, err := s.execOutput(id, container.ExecSpec{Args: []string{"/prog", "say", "here"}}); out != "here\n" {
		t.Errorf("exec: got %q, %v; want here", out, err)
	}
	s.must(s.Remove(t.Context(), id))
	if got, err := os.ReadFile(commandLog); string(got) != "run\nexec\ndelete\n" {
		t.Errorf("got commands %q, %v, want run, exec and delete", got, err)
	}
}

func TestSealedRunc(t *testing.T) {
	if runUnderShim(t) {
		return
	}
	s := newFixture(t)
	data, err := os.ReadFile(s.program)
	s.must(err)
	f, err := Seal("runc", data)
	s.must(err)
	defer f.Close()
	cfg := testConfig(t, s.dir)
	cfg.Path = ""
	cfg.Program = f
	s.Driver, err = New(cfg)
	s.must(err)
	s.serve()
	if got := s.runOutput(s.newSpec("say", "hello")); got != "hello" {
		t.Errorf("got %q, want hello", got)
	}
}
