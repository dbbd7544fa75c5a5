//go:build kernel

package runc

import (
	"os"
	"path/filepath"
	"testing"
)

func TestPrimingKeepsAgentInItsCgroup(t *testing.T) {
	if runUnderShim(t) {
		return
	}
	s := newFixture(t)
	currentCgroups := func() string {
		text, err := os.ReadFile("/proc/self/cgroup")
		s.must(err)
		return string(text)
	}
	before := currentCgroups()
	procs := s.groups.ownProcsFile()
	if procs == "" {
		t.Fatalf("no cgroup.procs file found for\n%s", before)
	}
	s.must(os.WriteFile(procs, []byte("0"), 0))
	if after := currentCgroups(); after != before {
		t.Errorf("writing to %s moved the process from\n%s\nto\n%s", procs, before, after)
	}
	// In another cgroup namespace, the same path refers to a cgroup with other processes.
	other := &cgroups{mountPoints: map[string]string{"pids": s.dir}}
	if rel, err := filepath.Rel(s.groups.mountPoints["pids"], procs); err == nil && !s.groups.unified {
		s.must(os.MkdirAll(filepath.Join(s.dir, filepath.Dir(rel)), 0o755))
		s.must(os.WriteFile(filepath.Join(s.dir, rel), []byte("1\n"), 0o644))
	}
	if got := other.ownProcsFile(); got != "" {
		t.Errorf("ownProcsFile = %s, want none", got)
	}
}
