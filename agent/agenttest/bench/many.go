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

// atOnce is how many containers are submitted together at most.
const atOnce = 300

// A burst is what was measured of so many containers that were submitted together.
type burst struct {
	replicas           int
	rate, ratio, agent figure
}

// many submits containers to three nodes at once and times until all run. Before each burst and after its
// Pods are gone, it starts containers by nothing but runc on the same spec, with the parallelism that suits
// it best. A burst is compared with the mean of these two: a shared machine's speed changes within minutes.
func many(ctx context.Context, b *bench) error {
	bursts := []*burst{{replicas: 100}, {replicas: atOnce}}
	for _, m := range bursts {
		m.rate = figure{name: fmt.Sprintf("%d containers over three nodes, submitted at once", m.replicas), unit: "/s"}
		m.ratio = figure{name: "the same, relative to raw runc", least: true}
		m.agent = figure{name: "the same: CPU time of all agents, for each", unit: "ms", goal: "25 ms"}
	}
	var raws []float64
	for range max(b.runs/4, 1) {
		err := b.with(ctx, 3, func(l *lab) error {
			if err := l.whole(3); err != nil {
				return err
			}
			// One on each node, so that the image is unpacked there, as the root of raw runc is.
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
				fmt.Fprintf(os.Stderr, "bench: %d at %s /s; raw runc %s /s before, %s /s after\n", m.replicas, number(rate), number(before), number(after))
				m.ratio.values = append(m.ratio.values, 2*rate/(before+after))
				raws, before = append(raws, after), after
			}
			return nil
		})
		if err != nil {
			return err
		}
	}
	for _, m := range bursts {
		m.rate.beside = fmt.Sprintf("raw runc, same spec: %s /s", number(median(raws)))
		b.tell(m.rate)
		b.tell(m.ratio)
		b.tell(m.agent)
	}
	return nil
}

// burst submits containers, and measures until a watch has seen all ready: so far runc goes, too.
// The agents' time counts until the Deployment is available, a second later.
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
	ran := make(chan error, 1)
	began := time.Now()
	go func() {
		_, err := l.skein("run", "web", "--image", "skein/demo:v1", "--replicas", fmt.Sprint(m.replicas), "--port", "8080", "--timeout", "2m")
		ran <- err
	}()
	err = w.replicas("web", m.replicas)
	m.rate.values = append(m.rate.values, float64(m.replicas)/time.Since(began).Seconds())
	if err := errors.Join(err, <-ran); err != nil {
		return err
	}
	after, err := l.agentTime()
	m.agent.values = append(m.agent.values, millis(after-before)/float64(m.replicas))
	return err
}

// agentTime is the CPU time that all agents have used.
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

// rawBest starts n containers by runc alone, and returns the best rate of several
// parallelisms. Its spec is that of a container of the lab, with namespaces of
// its own.
func (b *bench) rawBest(ctx context.Context, bundle map[string]any, n int) (best float64, err error) {
	// The first makes the mount points of the root that all share, which several at once fail at.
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

// bundle writes the spec of some container of the lab for runc alone.
func (b *bench) bundle() (map[string]any, error) {
	paths, err := filepath.Glob(filepath.Join("/run/skein/lab", labName, "n*", "data", "run", "bundles", "*", "config.json"))
	if err != nil {
		return nil, err
	}
	if len(paths) == 0 {
		return nil, errors.New("find the spec of a container of the lab: there is none")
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
	spaces, _ := linux["namespaces"].([]any)
	for _, ns := range spaces {
		if ns, ok := ns.(map[string]any); ok {
			delete(ns, "path") // that of the Pod
		}
	}
	at, err := b.root()
	spec["root"] = map[string]any{"path": at}
	return spec, err
}

// root makes a root with the program of the demo image: that of a container of the lab is
// mounted for itself alone.
func (b *bench) root() (string, error) {
	program, err := os.ReadFile("bin/payload/demo")
	if err != nil {
		return "", err
	}
	at := filepath.Join(b.dir, "root")
	if err := os.MkdirAll(filepath.Join(at, "bin"), 0o755); err != nil { //nolint:gosec // for the users of a container
		return "", err
	}
	return at, os.WriteFile(filepath.Join(at, "bin", "demo"), program, 0o755) //nolint:gosec // as above
}

// raw starts n containers, so many at a time, and takes them away again.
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
			_ = exec.CommandContext(context.WithoutCancel(ctx), runc, "--root", root, "delete", "-f", name(i)).Run() //nolint:gosec // our own
		})
		removeGroups()
	}()
	var failed atomic.Pointer[error]
	began := time.Now()
	inParallel(parallel, n, func(i int) {
		cmd := exec.CommandContext(ctx, runc, "--root", root, "run", "-d", "--bundle", filepath.Join(b.dir, "bundles", name(i)), name(i)) //nolint:gosec // our own
		if err := cmd.Run(); err != nil {                                                                                                 // its output goes to the container, which would keep a pipe open
			err = fmt.Errorf("%s: %w", cmd, err)
			failed.Store(&err)
		}
	})
	rate = float64(n) / time.Since(began).Seconds()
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

// removeGroups removes the cgroups above those that runc has removed.
func removeGroups() {
	paths, _ := filepath.Glob("/sys/fs/cgroup/*/skein-bench")
	for _, path := range append(paths, "/sys/fs/cgroup/skein-bench") {
		_ = os.Remove(path) // where there is none there is nothing to do
	}
}
