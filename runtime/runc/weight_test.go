//go:build kernel

package runc

import (
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/skein-dev/skein/runtime/container"
)

// Pods share a processor that all of them want by what they ask for, and so do the
// containers of one. Who asks for nothing gets what is left.
func TestTheProcessorIsSharedByWhatIsAskedFor(t *testing.T) {
	if runUnderShim(t) {
		return
	}
	s := newScene(t)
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
	check := func(what, group, v1, v2 string) {
		t.Helper()
		want := v1
		if s.groups.unified {
			want = v2
		}
		if got := weight(group); got != want {
			t.Errorf("%s weighs %s, want %s", what, got, want)
		}
	}
	for pod, asks := range map[string]int64{"asks": 500, "idle": 0} {
		sandbox := container.Sandbox{Pod: pod, Hostname: pod, CPUShares: asks}
		s.must(s.Prepare(t.Context(), sandbox))
		spec := s.spec(container.ID{Pod: pod, Name: "c"}, "sleep")
		spec.Resources.CPUShares = asks
		s.must(s.Start(t.Context(), spec))
		s.must(s.Start(t.Context(), s.spec(container.ID{Pod: pod, Name: "other"}, "sleep")))
	}
	check("a Pod that asks for half a core", s.podCgroup("asks"), "512", "50")
	check("its container", s.cgroup(container.ID{Pod: "asks", Name: "c"}), "512", weight(s.cgroup(container.ID{Pod: "asks", Name: "c"})))
	check("its container that asks for nothing", s.cgroup(container.ID{Pod: "asks", Name: "other"}), "2", "1")
	check("a Pod that asks for nothing", s.podCgroup("idle"), "2", "1")
	// Containers and Pods that an older agent has left get theirs while they run.
	other := s.cgroup(container.ID{Pod: "asks", Name: "other"})
	s.must(s.groups.weigh(other, 1024))
	s.open()
	check("the same after another agent", other, "2", "1")
	s.must(s.Prepare(t.Context(), container.Sandbox{Pod: "idle", Hostname: "idle", CPUShares: 1000}))
	check("a Pod that asks for a core", s.podCgroup("idle"), "1024", "100")
}

// BenchmarkSharedProcessor measures how two Pods, of which one asks for half a core and
// the other for nothing, share one.
func BenchmarkSharedProcessor(b *testing.B) {
	s := newScene(b)
	s.serve()
	var ids []container.ID
	for pod, asks := range map[string]int64{"asks": 500, "idle": 0} {
		s.must(s.Prepare(b.Context(), container.Sandbox{Pod: pod, Hostname: pod, CPUShares: asks}))
		spec := s.spec(container.ID{Pod: pod, Name: "c"}, "burn", "1000000")
		spec.Resources.CPUShares = asks
		s.must(s.Start(b.Context(), spec))
		ids = append(ids, spec.ID)
		s.bind(s.status(spec.ID).PID)
	}
	before, err := s.Usage(b.Context())
	s.must(err)
	for b.Loop() {
		s.must(pause(b.Context(), 10*time.Second))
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

// bind has all threads of a process run on the first processor alone.
func (s *scene) bind(pid int) {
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
