//go:build kernel

package runc

import (
	"fmt"
	"os"
	"path/filepath"
	"testing"

	"github.com/skein-dev/skein/runtime/container"
)

// A runtime that --runc names is spoken to by runc's command line alone, and told of each end.
func TestAnotherRuncIsGivenEachCommand(t *testing.T) {
	if runUnderShim(t) {
		return
	}
	s := newScene(t)
	carried, err := payloadPath("runc")
	s.must(err)
	verbs, cfg := filepath.Join(s.dir, "verbs"), testConfig(t, s.dir)
	cfg.Program, cfg.Resident, cfg.Path = nil, nil, filepath.Join(s.dir, "other-runc")
	s.must(os.WriteFile(cfg.Path, fmt.Appendf(nil, "#!/bin/sh\necho $7 >>%s\nexec %s \"$@\"\n", verbs, carried), 0o755))
	s.server.Close()
	s.Driver, err = New(cfg)
	s.must(err)
	s.serve()
	id := s.start(s.one("sleep"))
	if out, _, err := s.execSays(id, container.ExecSpec{Args: []string{"/prog", "say", "here"}}); out != "here\n" {
		t.Errorf("exec says %q, %v", out, err)
	}
	s.must(s.Remove(t.Context(), id))
	if got, err := os.ReadFile(verbs); string(got) != "run\nexec\ndelete\n" {
		t.Errorf("it was given %q, %v", got, err)
	}
}

// A driver runs containers by a sealed runc as well.
func TestContainersStartBySealedRunc(t *testing.T) {
	if runUnderShim(t) {
		return
	}
	s := newScene(t)
	data, err := os.ReadFile(s.program)
	s.must(err)
	f, err := Seal("runc", data)
	s.must(err)
	defer f.Close()
	cfg := testConfig(t, s.dir)
	cfg.Path, cfg.Program = "", f
	s.Driver, err = New(cfg)
	s.must(err)
	s.serve()
	if got := s.says(s.one("say", "hello")); got != "hello" {
		t.Errorf("said %q", got)
	}
}
