package main

import (
	"context"
	"fmt"
	"os"
	"path/filepath"
	"time"
)

// commands measures the latency of common CLI commands.
func commands(ctx context.Context, b *bench) error {
	up := figure{name: "three-node lab: start to first Pod ready", unit: "s", goal: "5 s"}
	for range b.runs {
		start := time.Now()
		err := b.withLab(ctx, 3, func(l *lab) error {
			_, err := l.skein("run", "first", "--image", "skein/demo:v1", "--port", "8080")
			up.values = append(up.values, seconds(time.Since(start)))
			return err
		})
		if err != nil {
			return err
		}
	}
	b.report(up)
	return b.withLab(ctx, 3, func(l *lab) error {
		run := figure{name: "skein run until available, including the CLI", unit: "ms", goal: "p50 1150 ms"}
		get := figure{name: "skein get pods", unit: "ms", goal: "50 ms"}
		for i := range b.runs {
			name := fmt.Sprint("r", i)
			took, err := timed(func() error { _, err := l.skein("run", name, "--image", "skein/demo:v1", "--port", "8080"); return err })
			if err != nil {
				return err
			}
			run.values = append(run.values, millis(took))
			took, err = timed(func() error { _, err := l.skein("get", "pods"); return err })
			if err != nil {
				return err
			}
			get.values = append(get.values, millis(took))
		}
		b.report(run)
		b.report(get)
		return b.restarts(l)
	})
}

// restarts restarts the agents and counts the containers that were restarted as a result.
func (b *bench) restarts(l *lab) error {
	f := figure{name: "containers restarted by an agent restart", unit: "", goal: "0"}
	before, err := l.skein("get", "pods", "-o", "json")
	if err != nil {
		return err
	}
	for range min(b.runs, 5) {
		for _, node := range []string{"n1", "n2", "n3"} {
			if err := l.lab("stop", node); err != nil {
				return err
			}
			if err := l.lab("start", node); err != nil {
				return err
			}
			if err := l.awaitNodes(3); err != nil {
				return err
			}
		}
		after, err := l.skein("get", "pods", "-o", "json")
		if err != nil {
			return err
		}
		f.values = append(f.values, float64(countMissing(containerIDs(before), containerIDs(after))))
	}
	b.report(f)
	info, err := os.Stat(filepath.Join(b.bin, "skeind"))
	if err != nil {
		return err
	}
	b.report(figure{name: "size of the skeind binary", unit: "MB", values: []float64{float64(info.Size()) / 1e6}})
	return nil
}

// settle is how long a cluster must go without requests to count as idle.
const settle = 2 * time.Minute
