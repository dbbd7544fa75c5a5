package main

import (
	"context"
	"fmt"
	"time"
)

// startInterval is the idle time between two starts. A Deployment's status is still being written
// for a second after its Pods are ready.
const startInterval = 1500 * time.Millisecond

// alone measures the time from "skein run" with one replica until a watch shows the Pod ready, in
// an empty cluster and in a full one.
func alone(ctx context.Context, b *bench) error {
	return b.withLab(ctx, 3, func(l *lab) error {
		if err := l.awaitNodes(3); err != nil {
			return err
		}
		w, err := l.followPods("n1")
		if err != nil {
			return err
		}
		defer w.stop()
		for _, others := range []int{0, atOnce} {
			// Three temporary Pods make each node unpack the image and warm up runc.
			if _, err := l.skein("run", fmt.Sprint("others", others), "--image", "skein/demo:v1", "--replicas", fmt.Sprint(max(others, 3)), "--timeout", "4m"); err != nil {
				return err
			}
			if others == 0 {
				if _, err := l.skein("delete", "deployment", "others0"); err != nil {
					return err
				}
			}
			f := figure{name: fmt.Sprintf("skein run until the Pod is ready, %d other Pods", others), unit: "ms", goal: "p50 100 ms"}
			for i := range b.runs {
				took, err := l.runOne(w, fmt.Sprintf("one%dof%d", i, others))
				if err != nil {
					return err
				}
				f.values = append(f.values, millis(took))
			}
			b.report(f)
		}
		return nil
	})
}

// runOne creates and deletes a Deployment with one replica, and returns how long it took to become
// ready.
func (l *lab) runOne(w *podWatch, name string) (time.Duration, error) {
	if !sleep(l.ctx, startInterval) {
		return 0, l.ctx.Err()
	}
	runErr := make(chan error, 1)
	start := time.Now()
	go func() {
		_, err := l.skein("run", name, "--image", "skein/demo:v1", "--port", "8080")
		runErr <- err
	}()
	err := w.replicas(name, 1)
	took := time.Since(start)
	if failed := <-runErr; failed != nil {
		return 0, failed
	}
	if err == nil {
		_, err = l.skein("delete", "deployment", name)
	}
	return took, err
}

// crowd compares the agent's CPU time for starting ten Pods on a node that has 10 Pods and on one
// that has 490.
func crowd(ctx context.Context, b *bench) error {
	const step, full = 10, 500
	return b.withLab(ctx, 1, func(l *lab) error {
		scale := func(name string, n int) error {
			_, err := l.skein("scale", "deploy/"+name, "--replicas", fmt.Sprint(n), "--timeout", "5m")
			if err == nil && !sleep(ctx, startInterval) {
				return ctx.Err()
			}
			return err
		}
		for _, name := range []string{"others", "web"} {
			if _, err := l.skein("run", name, "--image", "skein/demo:v1", "--", "sleep"); err != nil {
				return err
			}
		}
		for _, from := range []int{step, full - step} {
			if err := scale("others", from); err != nil {
				return err
			}
			f := figure{name: fmt.Sprintf("agent CPU time per Pod, Pods %d to %d on its node", from+1, from+step), unit: "ms", goal: "25 ms, even when full"}
			for range max(b.runs/2, 1) {
				if err := scale("web", 0); err != nil {
					return err
				}
				took, err := l.beyondIdle(func() error { return scale("web", step) })
				if err != nil {
					return err
				}
				f.values = append(f.values, millis(took)/step)
			}
			b.report(f)
		}
		return nil
	}, "--max-pods", fmt.Sprint(full))
}

// beyondIdle returns the CPU time that n1's agent uses during do, minus what it uses while idle for
// the same duration.
func (l *lab) beyondIdle(do func() error) (time.Duration, error) {
	pids, err := l.agents()
	if err != nil {
		return 0, err
	}
	cost := func(do func() error) (time.Duration, error) {
		before, err := cpuTime(pids["n1"])
		if err == nil {
			err = do()
		}
		if err != nil {
			return 0, err
		}
		after, err := cpuTime(pids["n1"])
		return after - before, err
	}
	start := time.Now()
	busy, err := cost(do)
	if err != nil {
		return 0, err
	}
	took := time.Since(start)
	idle, err := cost(func() error { sleep(l.ctx, took); return l.ctx.Err() })
	return busy - idle, err
}
