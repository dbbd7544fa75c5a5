package main

import (
	"context"
	"fmt"
	"time"
)

// between is how long a cluster is left alone between two starts: a Deployment's status is
// written for a second after its Pods are ready.
const between = 1500 * time.Millisecond

// alone times "skein run" of one replica until a watch sees it ready, in a cluster that runs
// nothing else and in a full one.
func alone(ctx context.Context, b *bench) error {
	return b.with(ctx, 3, func(l *lab) error {
		if err := l.whole(3); err != nil {
			return err
		}
		w, err := l.followPods("n1")
		if err != nil {
			return err
		}
		defer w.stop()
		for _, others := range []int{0, atOnce} {
			// Three that go again have each node unpack the image, and start its runc.
			if _, err := l.skein("run", fmt.Sprint("others", others), "--image", "skein/demo:v1", "--replicas", fmt.Sprint(max(others, 3)), "--timeout", "4m"); err != nil {
				return err
			}
			if others == 0 {
				if _, err := l.skein("delete", "deployment", "others0"); err != nil {
					return err
				}
			}
			f := figure{name: fmt.Sprintf("skein run until a watch sees its Pod ready, %d other Pods", others), unit: "ms", goal: "p50 100 ms"}
			for i := range b.runs {
				took, err := l.one(w, fmt.Sprintf("one%dof%d", i, others))
				if err != nil {
					return err
				}
				f.values = append(f.values, millis(took))
			}
			b.tell(f)
		}
		return nil
	})
}

// one runs a Deployment of one replica and deletes it, and returns how long it took to be ready.
func (l *lab) one(w *podWatch, name string) (time.Duration, error) {
	if !rest(l.ctx, between) {
		return 0, l.ctx.Err()
	}
	ran := make(chan error, 1)
	began := time.Now()
	go func() {
		_, err := l.skein("run", name, "--image", "skein/demo:v1", "--port", "8080")
		ran <- err
	}()
	err := w.replicas(name, 1)
	took := time.Since(began)
	if failed := <-ran; failed != nil {
		return 0, failed
	}
	if err == nil {
		_, err = l.skein("delete", "deployment", name)
	}
	return took, err
}

// crowd compares the agent's CPU time for ten Pods that come to a node with ten, and for ten
// that make them 500.
func crowd(ctx context.Context, b *bench) error {
	const step, full = 10, 500
	return b.with(ctx, 1, func(l *lab) error {
		scale := func(name string, n int) error {
			_, err := l.skein("scale", "deploy/"+name, "--replicas", fmt.Sprint(n), "--timeout", "5m")
			if err == nil && !rest(ctx, between) {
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
			f := figure{name: fmt.Sprintf("CPU time of the agent for each of Pods %d to %d of its node", from+1, from+step), unit: "ms", goal: "25 ms, no more when full"}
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
			b.tell(f)
		}
		return nil
	}, "--max-pods", fmt.Sprint(full))
}

// beyondIdle is the CPU time that the agent of n1 takes for something, less what it takes in as
// long a time without.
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
	began := time.Now()
	busy, err := cost(do)
	if err != nil {
		return 0, err
	}
	took := time.Since(began)
	idle, err := cost(func() error { rest(l.ctx, took); return l.ctx.Err() })
	return busy - idle, err
}
