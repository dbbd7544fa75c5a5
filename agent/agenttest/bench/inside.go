package main

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"
	"time"
)

// Parameters of the logs benchmark.
const (
	writers  = 50
	lineRate = 1000 // lines per second per writer
	lineTime = 20 * time.Second
)

// logs follows many Pods that write numbered lines continuously, and counts the missing lines.
func logs(ctx context.Context, b *bench) error {
	lost := figure{name: fmt.Sprintf("logs -f, %d Pods at %d lines/s: lost or duplicate lines", writers, lineRate), goal: "0"}
	late := figure{name: "logs -f: delay of the last line", unit: "s"}
	for range min(b.runs, 3) {
		err := b.withLab(ctx, 3, func(l *lab) error {
			bad, delay, err := l.followAll()
			lost.values = append(lost.values, float64(bad))
			late.values = append(late.values, seconds(delay))
			return err
		})
		if err != nil {
			return err
		}
	}
	b.report(lost)
	b.report(late)
	return nil
}

// followAll returns the number of missing or out-of-order lines, and the delay between the time at
// which the writers should finish and the arrival of the last line.
func (l *lab) followAll() (bad int, delay time.Duration, err error) {
	lines := int(lineTime.Seconds()) * lineRate
	var manifest strings.Builder
	for i := range writers {
		fmt.Fprintf(&manifest, `---
apiVersion: v1
kind: Pod
metadata: {name: count-%d, labels: {app: count}}
spec:
  restartPolicy: Never
  containers:
  - {name: c, image: "skein/demo:v1", args: [count, "%d", "%d"]}
`, i, lines, lineRate)
	}
	if _, err := l.command(manifest.String(), "skein", "apply", "-f", "-", "--timeout", "1m"); err != nil {
		return 0, 0, err
	}
	start := time.Now()
	ctx, cancel := context.WithTimeout(l.ctx, 4*lineTime)
	defer cancel()
	cmd := exec.CommandContext(ctx, filepath.Join(l.b.bin, "skein"), "logs", "-f", "-l", "app=count", "--prefix")
	cmd.Env = l.env
	cmd.Stderr = os.Stderr
	out, err := cmd.StdoutPipe()
	if err != nil {
		return 0, 0, err
	}
	if err := cmd.Start(); err != nil {
		return 0, 0, err
	}
	next := map[string]int{}
	unexpected := 0
	for in := bufio.NewScanner(out); in.Scan(); {
		pod, text, _ := strings.Cut(in.Text(), " | line ")
		n, err := strconv.Atoi(text)
		if err != nil || n != next[pod]+1 {
			unexpected++
		}
		next[pod] = max(next[pod], n)
	}
	if err := cmd.Wait(); err != nil {
		return 0, 0, errors.Join(fmt.Errorf("logs -f: %w", err), ctx.Err())
	}
	delay = time.Since(start) - lineTime
	for i := range writers {
		bad += lines - next[fmt.Sprintf("count-%d", i)]
	}
	return bad + unexpected, delay, nil
}

// execs measures "skein exec" of a program that exits immediately, on the leader and on another
// node.
func execs(ctx context.Context, b *bench) error {
	return b.withLab(ctx, 3, func(l *lab) error {
		if _, err := l.skein("run", "web", "--image", "skein/demo:v1", "--replicas", "3", "--port", "8080", "--timeout", "1m"); err != nil {
			return err
		}
		pods, err := l.ready()
		if err != nil {
			return err
		}
		all, err := l.nodes()
		if err != nil {
			return err
		}
		near := figure{name: "skein exec true, including the CLI: on the leader", unit: "ms"}
		far := figure{name: "skein exec true, including the CLI: on another node", unit: "ms"}
		for range b.runs {
			for _, p := range pods {
				took, err := timed(func() error {
					_, err := l.skein("exec", p.name, "--", "/bin/demo", "exit")
					return err
				})
				if err != nil {
					return err
				}
				if p.node == all.leader {
					near.values = append(near.values, millis(took))
				} else {
					far.values = append(far.values, millis(took))
				}
			}
		}
		b.report(near)
		b.report(far)
		return nil
	})
}

// top measures the agent's CPU cost of running "skein top" once per second with many containers.
func top(ctx context.Context, b *bench) error {
	const containers, window = 200, 10 * time.Second
	return b.withLab(ctx, 1, func(l *lab) error {
		if _, err := l.skein("run", "many", "--image", "skein/demo:v1", "--replicas", fmt.Sprint(containers), "--timeout", "4m", "--", "sleep"); err != nil {
			return err
		}
		if !sleep(ctx, settle) {
			return ctx.Err()
		}
		pids, err := l.agents()
		if err != nil {
			return err
		}
		var pid int
		for _, p := range pids {
			pid = p
		}
		cost := func(poll bool) (float64, error) {
			before, err := cpuTime(pid)
			if err != nil {
				return 0, err
			}
			start := time.Now()
			for time.Since(start) < window {
				if poll {
					if _, err := l.skein("top", "pods"); err != nil {
						return 0, err
					}
				}
				if !sleep(ctx, time.Second) {
					return 0, ctx.Err()
				}
			}
			after, err := cpuTime(pid)
			return 100 * float64(after-before) / float64(time.Since(start)), err
		}
		f := figure{name: "skein top every second, 200 containers: agent CPU", unit: "%", goal: "1 % of a core"}
		for range min(b.runs, 5) {
			without, err := cost(false)
			if err != nil {
				return err
			}
			with, err := cost(true)
			if err != nil {
				return err
			}
			f.values = append(f.values, with-without)
		}
		b.report(f)
		return nil
	})
}
