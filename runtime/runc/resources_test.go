//go:build kernel

package runc

import (
	"fmt"
	"os"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"

	"github.com/skein-dev/skein/runtime/container"
)

func TestOOMKillIsReported(t *testing.T) {
	if runUnderShim(t) {
		return
	}
	s := newFixture(t)
	s.serve()
	spec := s.newSpec("say", "eating", ";", "eat", "200")
	spec.Resources.MemoryBytes = 64 << 20
	id := s.start(spec)
	if got := s.exited(id); got.ExitCode != 137 || got.Signal != 9 || !got.OOMKilled {
		t.Errorf("got %+v, want OOM-killed", got)
	}
	s.open()
	if got := s.status(id); !got.OOMKilled {
		t.Errorf("new driver: got %+v, want OOM-killed", got)
	}
}

func TestResourceLimits(t *testing.T) {
	if runUnderShim(t) {
		return
	}
	s := newFixture(t)
	s.serve()
	spec := s.newSpec("sleep")
	spec.Resources = container.Resources{CPUMilli: 250, CPUShares: 500, MemoryBytes: 64 << 20, PIDs: 50, OOMScoreAdj: 300}
	id := s.start(spec)
	s.awaitLine(id, "sleeping")
	read := func(controller, v1, v2 string) string {
		name := v1
		if s.groups.unified {
			name = v2
		}
		text, err := os.ReadFile(s.groups.file(s.cgroup(id), controller, name))
		s.must(err)
		return strings.TrimSpace(string(text))
	}
	got := []string{
		read("memory", "memory.limit_in_bytes", "memory.max"), read("pids", "pids.max", "pids.max"),
		read("cpu", "cpu.cfs_quota_us", "cpu.max"),
	}
	want := []string{"67108864", "50", "25000"}
	if s.groups.unified {
		want[2] = "25000 100000"
	}
	if diff := cmp.Diff(want, got); diff != "" {
		t.Errorf("limits (-want +got):\n%s", diff)
	}
	text, err := os.ReadFile(fmt.Sprintf("/proc/%d/oom_score_adj", s.status(id).PID))
	if err != nil || strings.TrimSpace(string(text)) != "300" {
		t.Errorf("oom_score_adj = %s, %v; want 300", text, err)
	}
}

func TestUsage(t *testing.T) {
	if runUnderShim(t) {
		return
	}
	s := newFixture(t)
	s.serve()
	id := s.start(s.newSpec("eat", "40", ";", "burn", "50", ";", "sleep"))
	s.awaitLine(id, "sleeping")
	for range 2 { // the second call reuses the open files
		list, err := s.Usage(t.Context())
		s.must(err)
		if len(list) != 1 || list[0].ID != id || list[0].MemoryBytes < 40<<20 || list[0].MemoryBytes > 80<<20 || list[0].CPU <= 0 || list[0].PIDs < 1 {
			t.Errorf("Usage = %+v, want one container with 40 to 80 MiB of memory and nonzero CPU time and PIDs", list)
		}
	}
	s.must(s.Stop(t.Context(), id, time.Minute))
	if list, err := s.Usage(t.Context()); err != nil || len(list) != 0 {
		t.Errorf("Usage after exit = %+v, %v, want none", list, err)
	}
}

// The container tries to fork 10,000 children. It gets only as many as its limit allows, other
// containers are unaffected, and all children are removed with the container.
func TestForkBomb(t *testing.T) {
	if runUnderShim(t) {
		return
	}
	s := newFixture(t)
	s.serve()
	spec := s.newSpec("fork", "10000", ";", "sleep")
	spec.Resources.PIDs = 100
	bomb := s.start(spec)
	line := s.awaitLine(bomb, "forked ")
	if n, err := strconv.Atoi(strings.TrimPrefix(line, "forked ")); err != nil || n < 10 || n >= 100 {
		t.Errorf("got %s, want between 10 and 99 children", line)
	}
	if got := s.runOutput(s.newSpec("say", "hello")); got != "hello" {
		t.Errorf("another container printed %q, want hello", got)
	}
	s.must(s.Remove(t.Context(), bomb)) // the cleanup fails the test if anything is left
}
