package main

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"time"
)

const cronManifest = `apiVersion: batch/v1
kind: CronJob
metadata: {name: tick}
spec:
  schedule: "* * * * *"
  successfulJobsHistoryLimit: 100
  jobTemplate:
    spec:
      template:
        metadata: {labels: {bench: cron}}
        spec:
          restartPolicy: Never
          containers:
          - {name: c, image: "skein/demo:v1", args: [print, here]}
`

// cron measures the delay from a CronJob's scheduled time to its first line of output. It takes one
// sample per minute.
func cron(ctx context.Context, b *bench) error {
	return b.withLab(ctx, 3, func(l *lab) error {
		if err := l.awaitNodes(3); err != nil {
			return err
		}
		if _, err := l.command(cronManifest, "skein", "apply", "-f", "-"); err != nil {
			return err
		}
		f := figure{name: "CronJob: scheduled time to first output", unit: "ms", goal: "p50 300 ms"}
		var delays []float64
		err := l.until("wait for CronJob runs", time.Duration(b.runs+2)*time.Minute, func() (bool, error) {
			if !sleep(ctx, 10*time.Second) {
				return false, ctx.Err()
			}
			var err error
			delays, err = l.firstLineDelays("bench=cron")
			return len(delays) >= b.runs, err
		})
		f.values = delays
		b.report(f)
		return err
	})
}

// firstLineDelays returns, for each selected Pod, how many milliseconds after the full minute it
// wrote its first line.
func (l *lab) firstLineDelays(selector string) (delays []float64, err error) {
	out, err := l.skein("logs", "-l", selector, "--timestamps", "--prefix", "--tail", "-1")
	if err != nil {
		return nil, err
	}
	var seen []string
	for line := range strings.Lines(out) {
		pod, text, _ := strings.Cut(line, " | ")
		if slices.Contains(seen, pod) {
			continue
		}
		seen = append(seen, pod)
		stamp, _, _ := strings.Cut(text, " ")
		at, err := time.Parse(time.RFC3339Nano, stamp)
		if err != nil {
			return nil, fmt.Errorf("line %q: %w", line, err)
		}
		delays = append(delays, millis(at.Sub(at.Truncate(time.Minute))))
	}
	return delays, nil
}

// schedules measures many CronJobs that are due in the same minute and exit immediately. It first
// runs the same number of plain Jobs as a baseline.
func schedules(ctx context.Context, b *bench) error {
	n := jobsAtOnce
	if b.runs < 4 {
		n = atOnce
	}
	var capacity float64
	err := b.withLab(ctx, 3, func(l *lab) (err error) {
		if err = l.awaitNodes(3); err == nil {
			capacity, err = l.jobs(n)
		}
		return err
	})
	if err != nil {
		return err
	}
	return b.withLab(ctx, 3, func(l *lab) error {
		if err := l.awaitNodes(3); err != nil {
			return err
		}
		due := time.Now().UTC().Add(80 * time.Second).Truncate(time.Minute)
		var manifest strings.Builder
		for i := range n {
			fmt.Fprintf(&manifest, "{apiVersion: batch/v1, kind: CronJob, metadata: {name: c%d}, spec: {schedule: '%d %d * * *', jobTemplate: %s}}\n---\n", i, due.Minute(), due.Hour(), jobTemplate)
		}
		if _, err := l.command(manifest.String(), "skein", "apply", "-f", "-", "--no-wait"); err != nil {
			return err
		}
		all, err := l.nodes()
		if err != nil {
			return err
		}
		pids, err := l.agents()
		if err != nil {
			return err
		}
		if !sleep(ctx, time.Until(due)) {
			return ctx.Err()
		}
		before, err := cpuTime(pids[all.leader])
		if err != nil {
			return err
		}
		if err := l.untilComplete(n); err != nil {
			return err
		}
		took := time.Since(due)
		after, err := cpuTime(pids[all.leader])
		b.report(figure{
			name: fmt.Sprintf("%d CronJobs due at once: until all Jobs complete", n), unit: "s", goal: "same as plain Jobs", values: []float64{seconds(took)},
			baseline: fmt.Sprintf("plain Jobs: %s s", number(float64(n)/capacity)),
		})
		b.report(figure{name: "  leader CPU (its node runs a third of the Pods)", unit: "%", goal: "50 % of a core", values: []float64{100 * seconds(after-before) / seconds(took)}})
		return err
	})
}
