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

// cron tells how long after its time the program of a CronJob writes its first line, once
// a minute.
func cron(ctx context.Context, b *bench) error {
	return b.with(ctx, 3, func(l *lab) error {
		if err := l.whole(3); err != nil {
			return err
		}
		if _, err := l.command(cronManifest, "skein", "apply", "-f", "-"); err != nil {
			return err
		}
		f := figure{name: "CronJob: from its time until its program writes", unit: "ms", goal: "p50 300 ms"}
		var late []float64
		err := l.until("wait for the runs of a CronJob", time.Duration(b.runs+2)*time.Minute, func() (bool, error) {
			if !rest(ctx, 10*time.Second) {
				return false, ctx.Err()
			}
			var err error
			late, err = l.afterTheMinute("bench=cron")
			return len(late) >= b.runs, err
		})
		f.values = late
		b.tell(f)
		return err
	})
}

// afterTheMinute tells how many milliseconds after a full minute each of some Pods wrote
// its first line.
func (l *lab) afterTheMinute(selector string) (late []float64, err error) {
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
		late = append(late, millis(at.Sub(at.Truncate(time.Minute))))
	}
	return late, nil
}

// schedules has many CronJobs come due on one minute, each of which runs a program that ends at
// once. As many Jobs tell before what the machine can do.
func schedules(ctx context.Context, b *bench) error {
	n := jobsAtOnce
	if b.runs < 4 {
		n = atOnce
	}
	var capacity float64
	err := b.with(ctx, 3, func(l *lab) (err error) {
		if err = l.whole(3); err == nil {
			capacity, err = l.jobs(n)
		}
		return err
	})
	if err != nil {
		return err
	}
	return b.with(ctx, 3, func(l *lab) error {
		if err := l.whole(3); err != nil {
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
		if !rest(ctx, time.Until(due)) {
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
		b.tell(figure{
			name: fmt.Sprintf("%d CronJobs on one minute: until the last Job is complete", n), unit: "s", goal: "as so many Jobs", values: []float64{seconds(took)},
			beside: fmt.Sprintf("as many Jobs: %s s", number(float64(n)/capacity)),
		})
		b.tell(figure{name: "the same: CPU of the leader, which starts a third of them", unit: "%", goal: "50 % of a core", values: []float64{100 * seconds(after-before) / seconds(took)}})
		return err
	})
}
