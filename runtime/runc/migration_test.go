//go:build kernel

package runc

import (
	"os"
	"path/filepath"
	"testing"
)

func TestTheAgentMovesItselfOnlyToWhereItIs(t *testing.T) {
	if runUnderShim(t) {
		return
	}
	s := newScene(t)
	where := func() string {
		text, err := os.ReadFile("/proc/self/cgroup")
		s.must(err)
		return string(text)
	}
	before, procs := where(), s.groups.own()
	if procs == "" {
		t.Fatalf("no group is found of a process in\n%s", before)
	}
	s.must(os.WriteFile(procs, []byte("0"), 0))
	if after := where(); after != before {
		t.Errorf("by %s it came from\n%s\nto\n%s", procs, before, after)
	}
	// Another view has a group of that path, with other processes.
	other := &cgroups{of: map[string]string{"pids": s.dir}}
	if rel, err := filepath.Rel(s.groups.of["pids"], procs); err == nil && !s.groups.unified {
		s.must(os.MkdirAll(filepath.Join(s.dir, filepath.Dir(rel)), 0o755))
		s.must(os.WriteFile(filepath.Join(s.dir, rel), []byte("1\n"), 0o644))
	}
	if got := other.own(); got != "" {
		t.Errorf("it would move to %s", got)
	}
}
