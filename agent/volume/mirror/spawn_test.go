package mirror

import (
	"os"
	"path/filepath"
	"testing"
)

// This test is not parallel: a process that another test forks would keep the new script busy.
func TestSpawnReportsEarlyExit(t *testing.T) {
	for code, want := range map[string]string{
		"0": "the process exited before it opened its socket",
		"3": "the process exited: exit status 3",
	} {
		s := newIdleSupervisor(t)
		s.cfg.Program = filepath.Join(t.TempDir(), "skeind")
		if err := os.WriteFile(s.cfg.Program, []byte("#!/bin/sh\nexit "+code+"\n"), 0o700); err != nil {
			t.Fatal(err)
		}

		if _, err := s.spawn(t.Context()); err == nil || err.Error() != want {
			t.Errorf("after exit code %s, spawn() = %v, want %q", code, err, want)
		}
	}
}
