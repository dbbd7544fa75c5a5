package main

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"sync"
	"sync/atomic"
	"time"
)

// atOnce is the maximum number of containers submitted together.
const atOnce = 300

// A burst holds the measurements for one batch size.
type burst struct {
	replicas           int
	rate, ratio, agent figure
}

// many submits many containers to three nodes at once and measures the time until all are running.
// Before and after each burst, it starts containers from the same spec with plain runc at its best
// parallelism. A burst is compared with the mean of those two baselines, because the speed of a
// shared host changes within minutes.
func many(ctx context.Context, b *bench) error {
	bursts := []*burst{{replicas: 100}, {replicas: atOnce}}
	for _, m := range bursts {
		m.rate = figure{name: fmt.Sprintf("%d containers over three nodes, submitted at once", m.replicas), unit: "/s"}
		m.ratio = figure{name: "  relative to plain runc", higherIsBetter: true}
		m.agent = figure{name: "  CPU time of all agents per container", unit: "ms", goal: "25 ms"}
	}
	var raws []float64
	for range max(b.runs/4, 1) {
		err := b.withLab(ctx, 3, func(l *lab) error {
			if err := l.awaitNodes(3); err != nil {
				return err
			}
			// Run one Pod per node to unpack the image, because plain runc also starts from an
			// unpacked root file system.
			if _, err := l.skein("run", "spec", "--image", "skein/demo:v1", "--replicas", "3", "--port", "8080"); err != nil {
				return err
			}
			bundle, err := b.bundle()
			if err != nil {
				return err
			}
			before, err := b.rawBest(ctx, bundle, rawRuns)
			if err != nil {
				return err
			}
			raws = append(raws, before)
			for _, m := range bursts {
				if err := l.burst(m); err != nil {
					return err
				}
				if _, err := l.skein("delete", "deployment", "web", "--timeout", "2m"); err != nil {
					return err
				}
				after, err := b.rawBest(ctx, bundle, rawRuns)
				if err != nil {
					return err
				}
				rate := m.rate.values[len(m.rate.values)-1]
				fmt.Fprintf(os.Stderr, "bench: started %d containers at %s/s; plain runc started %s/s before and %s/s after\n", m.replicas, number(rate), number(before), number(after))
				m.ratio.values = append(m.ratio.values, 2*rate/(before+after))
				raws = append(raws, after)
				before = after
			}
			return nil
		})
		if err != nil {
			return err
		}
	}
	for _, m := range bursts {
		m.rate.baseline = fmt.Sprintf("plain runc with the same spec: %s/s", number(median(raws)))
		b.report(m.rate)
		b.report(m.ratio)
		b.report(m.agent)
	}
	return nil
}

// burst submits containers and measures the time until a watch shows all of them ready. That time
// is comparable to the time that runc takes. The agents' CPU time is counted until the Deployment
// is available, a second later.
func (l *lab) burst(m *burst) error {
	w, err := l.followPods("n1")
	if err != nil {
		return err
	}
	defer w.stop()
	before, err := l.agentTime()
	if err != nil {
		return err
	}
	runErr := make(chan error, 1)
	start := time.Now()
	go func() {
		_, err := l.skein("run", "web", "--image", "skein/demo:v1", "--replicas", fmt.Sprint(m.replicas), "--port", "8080", "--timeout", "2m")
		runErr <- err
	}()
	err = w.replicas("web", m.replicas)
	m.rate.values = append(m.rate.values, float64(m.replicas)/time.Since(start).Seconds())
	if err := errors.Join(err, <-runErr); err != nil {
		return err
	}
	after, err := l.agentTime()
	m.agent.values = append(m.agent.values, millis(after-before)/float64(m.replicas))
	return err
}

// agentTime returns the total CPU time of all agents.
func (l *lab) agentTime() (sum time.Duration, err error) {
	pids, err := l.agents()
	if err != nil {
		return 0, err
	}
	for _, pid := range pids {
		used, err := cpuTime(pid)
		if err != nil {
			return 0, err
		}
		sum += used
	}
	return sum, nil
}

// rawBest starts n containers with plain runc and returns the best rate over several levels of
// parallelism. The spec is that of a lab container, but with new namespaces.
func (b *bench) rawBest(ctx context.Context, bundle map[string]any, n int) (best float64, err error) {
	// Start one container first to create the mount points in the shared root. Concurrent starts
	// would race to create them and fail.
	if _, err := b.raw(ctx, bundle, 1, 1); err != nil {
		return 0, err
	}
	for _, parallel := range []int{2, 4, 8, 16} {
		rate, err := b.raw(ctx, bundle, parallel, n)
		if err != nil {
			return 0, err
		}
		best = max(best, rate)
	}
	return best, nil
}

// bundle returns the spec of a lab container, adapted for plain runc.
func (b *bench) bundle() (map[string]any, error) {
	paths, err := filepath.Glob(filepath.Join("/run/skein/lab", labName, "n*", "data", "run", "bundles", "*", "config.json"))
	if err != nil {
		return nil, err
	}
	if len(paths) == 0 {
		return nil, errors.New("no container spec found in the lab")
	}
	text, err := os.ReadFile(paths[0])
	if err != nil {
		return nil, err
	}
	var spec map[string]any
	if err := json.Unmarshal(text, &spec); err != nil {
		return nil, fmt.Errorf("%s: %w", paths[0], err)
	}
	linux, _ := spec["linux"].(map[string]any)
	namespaces, _ := linux["namespaces"].([]any)
	for _, ns := range namespaces {
		if ns, ok := ns.(map[string]any); ok {
			delete(ns, "path") // do not join the Pod's namespaces
		}
	}
	rootDir, err := b.root()
	spec["root"] = map[string]any{"path": rootDir}
	return spec, err
}

// root creates a root file system with the demo binary. The root of a lab container cannot be
// reused, because it is mounted only in the container's mount namespace.
func (b *bench) root() (string, error) {
	program, err := os.ReadFile("bin/payload/demo")
	if err != nil {
		return "", err
	}
	dir := filepath.Join(b.dir, "root")
	if err := os.MkdirAll(filepath.Join(dir, "bin"), 0o755); err != nil {
		return "", err
	}
	return dir, os.WriteFile(filepath.Join(dir, "bin", "demo"), program, 0o755)
}

// raw starts n containers with the given parallelism, deletes them, and returns the start rate.
func (b *bench) raw(ctx context.Context, spec map[string]any, parallel, n int) (rate float64, err error) {
	runc, err := filepath.Abs("bin/payload/runc")
	if err != nil {
		return 0, err
	}
	root := filepath.Join(b.dir, "runc")
	name := func(i int) string { return fmt.Sprintf("skein-bench-%d-%d", parallel, i) }
	for i := range n {
		dir := filepath.Join(b.dir, "bundles", name(i))
		if err := os.MkdirAll(dir, 0o700); err != nil {
			return 0, err
		}
		spec["linux"].(map[string]any)["cgroupsPath"] = "/skein-bench/" + name(i)
		text, err := json.Marshal(spec)
		if err != nil {
			return 0, err
		}
		if err := os.WriteFile(filepath.Join(dir, "config.json"), text, 0o600); err != nil {
			return 0, err
		}
	}
	defer func() {
		inParallel(parallel, n, func(i int) {
			_ = exec.CommandContext(context.WithoutCancel(ctx), runc, "--root", root, "delete", "-f", name(i)).Run()
		})
		removeGroups()
	}()
	var failed atomic.Pointer[error]
	start := time.Now()
	inParallel(parallel, n, func(i int) {
		cmd := exec.CommandContext(ctx, runc, "--root", root, "run", "-d", "--bundle", filepath.Join(b.dir, "bundles", name(i)), name(i))
		if err := cmd.Run(); err != nil { // no output capture: the container would keep the pipe open
			err = fmt.Errorf("%s: %w", cmd, err)
			failed.Store(&err)
		}
	})
	rate = float64(n) / time.Since(start).Seconds()
	if err := failed.Load(); err != nil {
		return 0, *err
	}
	return rate, nil
}

func inParallel(workers, n int, do func(i int)) {
	var all sync.WaitGroup
	next := make(chan int)
	for range workers {
		all.Go(func() {
			for i := range next {
				do(i)
			}
		})
	}
	for i := range n {
		next <- i
	}
	close(next)
	all.Wait()
}

// removeGroups removes the parent cgroups that runc leaves behind.
func removeGroups() {
	paths, _ := filepath.Glob("/sys/fs/cgroup/*/skein-bench")
	for _, path := range append(paths, "/sys/fs/cgroup/skein-bench") {
		_ = os.Remove(path) // may not exist
	}
}
