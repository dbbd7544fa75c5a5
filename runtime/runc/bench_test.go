//go:build kernel

package runc

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"syscall"
	"testing"
	"time"

	"github.com/skein-dev/skein/internal/storage/atomicfile"
	"github.com/skein-dev/skein/runtime/container"
)

// BenchmarkStart measures the time until a container's process writes its first byte. It alternates
// between Start and a plain "runc run" with a prepared root and spec.
func BenchmarkStart(b *testing.B) {
	s := newFixture(b)
	s.serve()
	s.prepare("pod")
	fifoPath := filepath.Join(s.dir, "word")
	s.must(syscall.Mkfifo(fifoPath, 0o600))
	fifo, err := os.OpenFile(fifoPath, os.O_RDWR, 0)
	s.must(err)
	defer fifo.Close()
	awaitWrite := func() {
		b.Helper()
		if _, err := fifo.Read(make([]byte, len("written"))); err != nil {
			b.Fatal(err)
		}
	}
	var viaDriver, raw []time.Duration
	n := 0
	for b.Loop() {
		n++
		spec := s.spec(container.ID{Pod: "pod", Name: "ours", Attempt: n}, "write", "/word")
		spec.Mounts = []container.Mount{{Type: "bind", Source: fifoPath, Target: "/word", Options: []string{"bind"}}}
		spec.Resources = container.Resources{CPUMilli: 1000, MemoryBytes: 128 << 20, PIDs: 100}
		start := time.Now()
		s.must(s.Start(b.Context(), spec))
		awaitWrite()
		viaDriver = append(viaDriver, time.Since(start))
		s.exited(spec.ID)
		s.must(s.Remove(b.Context(), spec.ID))
		raw = append(raw, s.rawStart(spec, n, awaitWrite))
	}
	for name, list := range map[string][]time.Duration{"start": viaDriver, "runc": raw} {
		slices.Sort(list)
		b.ReportMetric(float64(list[len(list)/2].Microseconds())/1000, name+"-p50-ms")
		b.ReportMetric(float64(list[len(list)*99/100].Microseconds())/1000, name+"-p99-ms")
	}
	b.ReportMetric(0, "ns/op")
}

// rawStart starts the same container with runc directly.
func (s *fixture) rawStart(spec container.Spec, n int, awaitWrite func()) time.Duration {
	s.t.Helper()
	spec.ID.Name = "raw"
	spec.RootFS = s.root(spec.ID)
	spec.Sandbox = container.Sandbox{Pod: "pod", Hostname: "host-pod"}
	bundle := s.bundle(spec.ID)
	s.must(os.MkdirAll(s.rootfs(spec.ID), 0o700))
	s.must(mountAll(spec.RootFS, s.rootfs(spec.ID)))
	s.must(s.createFiles(spec.ID, spec.Sandbox))
	oci, err := s.ociSpec(spec, "")
	s.must(err)
	s.must(writeJSON(filepath.Join(bundle, "config.json"), oci, atomicfile.WriteUnsynced))
	id := fmt.Sprintf("raw%d", n)
	start := time.Now()
	out, err := exec.Command(s.program, "--root", s.runcRoot(), "run", "-d", "--bundle", bundle, id).CombinedOutput()
	if err != nil {
		s.t.Fatalf("%v: %s", err, out)
	}
	awaitWrite()
	took := time.Since(start)
	out, err = exec.Command(s.program, "--root", s.runcRoot(), "delete", "-f", id).CombinedOutput()
	if err != nil {
		s.t.Fatalf("%v: %s", err, out)
	}
	s.must(s.clear(spec.ID))
	return took
}

// BenchmarkExec measures a no-op command, from the call to its exit code.
func BenchmarkExec(b *testing.B) {
	s := newFixture(b)
	s.serve()
	id := s.start(s.newSpec("sleep"))
	var took []time.Duration
	for b.Loop() {
		start := time.Now()
		code, err := s.Exec(b.Context(), id, container.ExecSpec{Args: []string{"/prog", "exit", "0"}})
		if err != nil || code != 0 {
			b.Fatalf("Exec = %d, %v; want exit code 0", code, err)
		}
		took = append(took, time.Since(start))
	}
	slices.Sort(took)
	b.ReportMetric(float64(took[len(took)/2].Microseconds())/1000, "p50-ms")
	b.ReportMetric(float64(took[len(took)*99/100].Microseconds())/1000, "p99-ms")
	b.ReportMetric(0, "ns/op")
}

// BenchmarkUsage samples 200 containers, as the autoscaler does. The cgroups are real, but all
// containers share one idle process.
func BenchmarkUsage(b *testing.B) {
	s := newFixture(b)
	s.serve()
	id := s.start(s.newSpec("sleep"))
	running := s.instance(id)
	const containers = 200
	for i := range containers - 1 {
		other := &instance{id: container.ID{Pod: id.Pod, Name: fmt.Sprint("u", i)}, proc: running.proc, pidfd: running.pidfd}
		for _, root := range s.groups.roots {
			dir := filepath.Join(root, s.cgroup(other.id))
			s.must(os.MkdirAll(dir, 0o755))
			defer func() { _ = os.Remove(dir) }()
		}
		s.mu.Lock()
		s.index(other)
		s.mu.Unlock()
	}
	for _, b := range s.all() {
		_, err := s.usage(b, meterAll)
		s.must(err)
	}
	var before, after syscall.Rusage
	s.must(syscall.Getrusage(syscall.RUSAGE_SELF, &before))
	n := 0
	for b.Loop() {
		n++
		list, err := s.Usage(b.Context(), id.Pod)
		if err != nil || len(list) != containers {
			b.Fatalf("got %d of %d containers, %v", len(list), containers, err)
		}
	}
	s.must(syscall.Getrusage(syscall.RUSAGE_SELF, &after))
	spent := time.Duration(after.Utime.Nano() + after.Stime.Nano() - before.Utime.Nano() - before.Stime.Nano())
	b.ReportMetric(100*spent.Seconds()/float64(n)/2, "%-of-a-core-every-2s")
	s.mu.Lock()
	for other := range s.instances {
		if other != id {
			s.instances[other].meter.close()
			s.unindex(other)
		}
	}
	s.mu.Unlock()
}
