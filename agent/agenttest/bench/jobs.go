package main

import (
	"context"
	"encoding/json"
	"fmt"
	"strings"
	"time"
)

// jobsAtOnce is how many Jobs are submitted together, or fewer where few runs are asked for.
const jobsAtOnce = 1000

// rawRuns is how many containers runc starts by itself before the Jobs, and after them.
const rawRuns = 100

// jobSpec is that of a Job whose program ends at once, and jobTemplate has it for a CronJob.
const (
	jobSpec     = "{template: {spec: {restartPolicy: Never, containers: [{name: c, image: 'skein/demo:v1', args: [exit, '0']}]}}}"
	jobTemplate = "{metadata: {labels: {bench: jobs}}, spec: " + jobSpec + "}"
)

// ends submits Jobs that end at once to three nodes. Before and after, it starts containers
// by nothing but runc in the same lab.
func ends(ctx context.Context, b *bench) error {
	n := jobsAtOnce
	if b.runs < 4 {
		n = atOnce
	}
	f := figure{name: fmt.Sprintf("%d Jobs that end at once, over three nodes", n), unit: "/s", goal: "0.6 of raw runc"}
	var raw []float64
	for range max(b.runs/4, 1) {
		err := b.with(ctx, 3, func(l *lab) error {
			if err := l.whole(3); err != nil {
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
	f.beside = fmt.Sprintf("raw runc, same spec: %s /s, ratio %s", number(median(raw)), number(median(f.values)/median(raw)))
	b.tell(f)
	return nil
}

// jobs submits Jobs whose program ends at once, and tells how many a second are complete.
func (l *lab) jobs(n int) (rate float64, err error) {
	var manifest strings.Builder
	for i := range n {
		fmt.Fprintf(&manifest, "{apiVersion: batch/v1, kind: Job, metadata: {name: j%d, labels: {bench: jobs}}, spec: %s}\n---\n", i, jobSpec)
	}
	began := time.Now()
	for text := range chunks(manifest.String(), 250) {
		if _, err := l.command(text, "skein", "apply", "-f", "-", "--no-wait"); err != nil {
			return 0, err
		}
	}
	err = l.untilComplete(n)
	return float64(n) / time.Since(began).Seconds(), err
}

// untilComplete waits until so many Jobs are. It asks seldom while many are missing: a list of
// all takes as much as several of them.
func (l *lab) untilComplete(n int) error {
	const fastest = 40 // Jobs a second
	for began := time.Now(); ; {
		done, err := l.complete()
		switch {
		case err != nil || done >= n:
			return err
		case time.Since(began) > 10*time.Minute:
			return fmt.Errorf("%d of %d Jobs are complete after 10 minutes", done, n)
		case !rest(l.ctx, max(250*time.Millisecond, time.Duration(n-done)*time.Second/fastest)):
			return l.ctx.Err()
		}
	}
}

// chunks yields so many documents of a manifest at a time.
func chunks(manifest string, each int) func(yield func(string) bool) {
	return func(yield func(string) bool) {
		documents := strings.SplitAfter(strings.TrimSuffix(manifest, "---\n"), "---\n")
		for first := 0; first < len(documents); first += each {
			if !yield(strings.Join(documents[first:min(len(documents), first+each)], "")) {
				return
			}
		}
	}
}

// complete counts the Jobs that are.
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
