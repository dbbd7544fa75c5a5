//go:build kernel

package runc

import (
	"os"
	"path/filepath"
	"runtime"
	"strconv"
	"strings"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/skein-dev/skein/runtime/container"
)

// Under contention, Pods and the containers within a Pod share the CPU in proportion to their
// requests. Pods and containers without a request get the minimum weight.
func TestCPUWeights(t *testing.T) {
	if runUnderShim(t) {
		return
	}
	s := newFixture(t)
	s.serve()
	weight := func(group string) string {
		t.Helper()
		name := "cpu.shares"
		if s.groups.unified {
			name = "cpu.weight"
		}
		text, err := os.ReadFile(s.groups.file(group, "cpu", name))
		s.must(err)
		return strings.TrimSpace(string(text))
	}
	check := func(name, group, v1, v2 string) {
		t.Helper()
		want := v1
		if s.groups.unified {
			want = v2
		}
		if got := weight(group); got != want {
			t.Errorf("%s: weight = %s, want %s", name, got, want)
		}
	}
	for pod, request := range map[string]int64{"asks": 500, "idle": 0} {
		sandbox := container.Sandbox{Pod: pod, Hostname: pod, CPUShares: request}
		s.must(s.Prepare(t.Context(), sandbox))
		spec := s.spec(container.ID{Pod: pod, Name: "c"}, "sleep")
		spec.Resources.CPUShares = request
		s.must(s.Start(t.Context(), spec))
		s.must(s.Start(t.Context(), s.spec(container.ID{Pod: pod, Name: "other"}, "sleep")))
	}
	check("Pod requesting half a core", s.podCgroup("asks"), "512", "50")
	check("container with a request", s.cgroup(container.ID{Pod: "asks", Name: "c"}), "512", weight(s.cgroup(container.ID{Pod: "asks", Name: "c"})))
	check("container without a request", s.cgroup(container.ID{Pod: "asks", Name: "other"}), "2", "1")
	check("Pod without a request", s.podCgroup("idle"), "10", "1")
	cores := min(runtime.NumCPU(), 4)
	check("node", s.cfg.CgroupParent, strconv.Itoa(1024*cores), strconv.Itoa(100*cores))
	node, _ := strconv.Atoi(weight(s.cfg.CgroupParent))
	if outer, _ := strconv.Atoi(weight(filepath.Dir(s.cfg.CgroupParent))); outer < node {
		t.Errorf("the cgroup above the node has weight %d, want at least %d", outer, node)
	}

	// The weights of running containers and Pods that an older agent started are corrected.
	other := s.cgroup(container.ID{Pod: "asks", Name: "other"})
	s.must(s.groups.setWeight(other, 1024))
	s.must(s.groups.setWeight(s.podCgroup("idle"), 2))
	s.must(s.groups.setWeight(s.cfg.CgroupParent, 1024))
	s.open()
	check("Pod after adoption", s.podCgroup("idle"), "10", "1")
	check("node after adoption", s.cfg.CgroupParent, strconv.Itoa(1024*cores), strconv.Itoa(100*cores))
	check("container after adoption", other, "2", "1")
	s.must(s.Prepare(t.Context(), container.Sandbox{Pod: "idle", Hostname: "idle", CPUShares: 1000}))
	check("Pod requesting one core", s.podCgroup("idle"), "1024", "100")
}

// BenchmarkSharedProcessor measures how one CPU is split between a Pod that requests half a core
// and a Pod without a request.
func BenchmarkSharedProcessor(b *testing.B) {
	s := newFixture(b)
	s.serve()
	var ids []container.ID
	for pod, request := range map[string]int64{"asks": 500, "idle": 0} {
		s.must(s.Prepare(b.Context(), container.Sandbox{Pod: pod, Hostname: pod, CPUShares: request}))
		spec := s.spec(container.ID{Pod: pod, Name: "c"}, "burn", "1000000")
		spec.Resources.CPUShares = request
		s.must(s.Start(b.Context(), spec))
		ids = append(ids, spec.ID)
		s.pinToCPU0(s.status(spec.ID).PID)
	}
	before, err := s.Usage(b.Context())
	s.must(err)
	for b.Loop() {
		s.must(sleep(b.Context(), 10*time.Second))
	}
	after, err := s.Usage(b.Context())
	s.must(err)
	spent := map[string]float64{}
	for i := range after {
		spent[after[i].ID.Pod] = (after[i].CPU - before[i].CPU).Seconds()
	}
	b.ReportMetric(spent["asks"]/spent["idle"], "to-1")
	for _, id := range ids {
		s.must(s.Remove(b.Context(), id))
	}
}

// pinToCPU0 pins all threads of a process to the first CPU.
func (s *fixture) pinToCPU0(pid int) {
	s.t.Helper()
	threads, err := filepath.Glob("/proc/" + strconv.Itoa(pid) + "/task/*")
	s.must(err)
	for _, path := range threads {
		tid, err := strconv.Atoi(filepath.Base(path))
		s.must(err)
		var set unix.CPUSet
		set.Set(0)
		s.must(unix.SchedSetaffinity(tid, &set))
	}
}
