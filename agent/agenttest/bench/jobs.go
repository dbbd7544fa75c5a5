package main

import (
	"context"
	"encoding/json"
	"fmt"
	"strings"
	"time"
)

// jobsAtOnce is the number of Jobs submitted together. Short runs use fewer.
const jobsAtOnce = 1000

// rawRuns is the number of containers that plain runc starts before and after the Jobs.
const rawRuns = 100

// jobSpec is the spec of a Job that exits immediately. jobTemplate wraps it for a CronJob.
const (
	jobSpec     = "{template: {spec: {restartPolicy: Never, containers: [{name: c, image: 'skein/demo:v1', args: [exit, '0']}]}}}"
	jobTemplate = "{metadata: {labels: {bench: jobs}}, spec: " + jobSpec + "}"
)

// jobThroughput measures how fast three nodes complete trivial Jobs. As a baseline, it starts
// containers with plain runc in the same lab before and after.
func jobThroughput(ctx context.Context, b *bench) error {
	n := jobsAtOnce
	if b.runs < 4 {
		n = atOnce
	}
	f := figure{name: fmt.Sprintf("%d trivial Jobs on three nodes", n), unit: "/s", goal: "0.6 x plain runc"}
	var raw []float64
	for range max(b.runs/4, 1) {
		err := b.withLab(ctx, 3, func(l *lab) error {
			if err := l.awaitNodes(3); err != nil {
				return err
			}
			if _, err := l.skein("run", "spec", "--image", "skein/demo:v1", "--port", "8080"); err != nil {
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
			rate, err := l.jobs(n)
			if err != nil {
				return err
			}
			f.values = append(f.values, rate)
			after, err := b.rawBest(ctx, bundle, rawRuns)
			raw = append(raw, (before+after)/2)
			return err
		})
		if err != nil {
			return err
		}
	}
	f.baseline = fmt.Sprintf("plain runc with the same spec: %s/s; skein reaches %s times that rate", number(median(raw)), number(median(f.values)/median(raw)))
	b.report(f)
	return nil
}

// jobs submits n trivial Jobs and returns how many complete per second.
func (l *lab) jobs(n int) (rate float64, err error) {
	var manifest strings.Builder
	for i := range n {
		fmt.Fprintf(&manifest, "{apiVersion: batch/v1, kind: Job, metadata: {name: j%d, labels: {bench: jobs}}, spec: %s}\n---\n", i, jobSpec)
	}
	start := time.Now()
	for text := range chunks(manifest.String(), 250) {
		if _, err := l.command(text, "skein", "apply", "-f", "-", "--no-wait"); err != nil {
			return 0, err
		}
	}
	err = l.untilComplete(n)
	return float64(n) / time.Since(start).Seconds(), err
}

// untilComplete waits until n Jobs are complete. It polls less often while many remain, because
// listing the Jobs costs as much CPU time as running several of them.
func (l *lab) untilComplete(n int) error {
	const fastest = 40 // Jobs per second
	for start := time.Now(); ; {
		done, err := l.complete()
		switch {
		case err != nil || done >= n:
			return err
		case time.Since(start) > 10*time.Minute:
			return fmt.Errorf("%d of %d Jobs are complete after 10 minutes", done, n)
		case !sleep(l.ctx, max(250*time.Millisecond, time.Duration(n-done)*time.Second/fastest)):
			return l.ctx.Err()
		}
	}
}

// chunks splits a manifest into chunks of the given number of documents.
func chunks(manifest string, size int) func(yield func(string) bool) {
	return func(yield func(string) bool) {
		documents := strings.SplitAfter(strings.TrimSuffix(manifest, "---\n"), "---\n")
		for first := 0; first < len(documents); first += size {
			if !yield(strings.Join(documents[first:min(len(documents), first+size)], "")) {
				return
			}
		}
	}
}

// complete returns the number of completed Jobs.
func (l *lab) complete() (n int, err error) {
	out, err := l.skein("get", "jobs", "-l", "bench=jobs", "-o", "json")
	if err != nil {
		return 0, err
	}
	var list struct {
		Items []struct {
			Status struct{ CompletionTime string }
		}
	}
	if err := json.Unmarshal([]byte(out), &list); err != nil {
		return 0, fmt.Errorf("read the list of Jobs: %w", err)
	}
	for _, j := range list.Items {
		if j.Status.CompletionTime != "" {
			n++
		}
	}
	return n, nil
}
