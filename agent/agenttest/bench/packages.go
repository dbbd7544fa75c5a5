package main

import (
	"context"
	"fmt"
	"os"
	"os/exec"
	"slices"
	"strconv"
	"strings"
)

// A packageBench is a figure taken from a package's Go benchmark.
type packageBench struct {
	pkg, bench, time string
	count            int
	metric           string // unit in the benchmark's output
	baseline         string // unit of the baseline
	figure           figure
}

var packageBenches = []packageBench{
	{
		pkg: "./agent/scheduling", bench: "BenchmarkChoose$/nodes=5000/present=0/owners=100$", time: "3x", count: 20,
		metric: "Pods/s", figure: figure{name: "placement only, 5,000 nodes", unit: "Pods/s", goal: "20,000 Pods/s"},
	},
	{
		pkg: "./agent/scheduling", bench: "BenchmarkChoose$/nodes=5000/present=100000/owners=100$", time: "3x", count: 20,
		metric: "Pods/s", figure: figure{name: "placement only, 5,000 nodes, 100,000 existing Pods", unit: "Pods/s", goal: "0.9 of the line above"},
	},
	{
		pkg: "./agent/scheduling", bench: "BenchmarkChooseWithRules/nodes=5000/present=100000/all$", time: "3x", count: 20,
		metric: "Pods/s", figure: figure{name: "  with affinity, taints and topology spread", unit: "Pods/s", goal: "100,000 Pods/s"},
	},
	{
		pkg: "./agent/leader/scheduler", bench: "BenchmarkBound/nodes=1000/at-once", time: "1x", count: 20,
		metric: "Pods/s", figure: figure{name: "Pods bound with 3 voters and fsync, 1,000 nodes", unit: "Pods/s", goal: "2,000 Pods/s"},
	},
	{
		pkg: "./agent/leader/scheduler", bench: "BenchmarkBound/nodes=1000/one-by-one", time: "200x", count: 5,
		metric: "p50-ms", figure: figure{name: "  time from creation to binding, p50 of 200", unit: "ms", goal: "5 ms"},
	},
	{
		pkg: "./agent/leader/scheduler", bench: "BenchmarkBound/nodes=1000/one-by-one", time: "200x", count: 5,
		metric: "p99-ms", figure: figure{name: "  time from creation to binding, p99 of 200", unit: "ms", goal: "15 ms"},
	},
	{
		pkg: "./runtime/runc", bench: "BenchmarkStart", time: "50x", count: 4,
		metric: "start-p50-ms", baseline: "runc-p50-ms", figure: figure{name: "container start through the driver, p50 of 50", unit: "ms", goal: ""},
	},
}

// packages runs the packages' benchmarks, each in its own process.
func packages(ctx context.Context, b *bench) error {
	outputs := map[string]string{}
	for _, q := range packageBenches {
		key := q.pkg + " " + q.bench
		if _, done := outputs[key]; !done {
			cmd := exec.CommandContext(ctx, "go", "test", "-tags", "kernel", "-run", "^$", "-bench", q.bench, "-benchtime", q.time, "-count", fmt.Sprint(q.count), q.pkg)
			cmd.Stderr = os.Stderr
			out, err := cmd.Output()
			if err != nil {
				return fmt.Errorf("%s: %w\n%s", key, err, out)
			}
			outputs[key] = string(out)
		}
		f := q.figure
		f.values = metric(outputs[key], q.metric)
		if len(f.values) == 0 {
			return fmt.Errorf("%s reports no %s", key, q.metric)
		}
		if baselines := metric(outputs[key], q.baseline); len(baselines) > 0 {
			f.baseline = "plain runc, interleaved: " + number(median(baselines)) + " " + f.unit
		}
		b.report(f)
	}
	return nil
}

func median(v []float64) float64 {
	slices.Sort(v)
	return v[len(v)/2]
}

// metric returns all values with the given unit in benchmark output.
func metric(out, unit string) []float64 {
	var values []float64
	for line := range strings.Lines(out) {
		fields := strings.Fields(line)
		for i := 1; i < len(fields); i++ {
			if fields[i] != unit || unit == "" {
				continue
			}
			if v, err := strconv.ParseFloat(fields[i-1], 64); err == nil {
				values = append(values, v)
			}
		}
	}
	return values
}
