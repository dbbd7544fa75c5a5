package main

import (
	"fmt"
	"slices"
	"strings"
	"time"
)

// A figure holds the samples of one measurement.
type figure struct {
	name           string
	unit           string // s, ms, %, MB, /s, or the thing counted
	goal           string
	values         []float64
	higherIsBetter bool   // the goal is a minimum
	baseline       string // result to compare with, as text
}

const layout = "%-58s %5s %10s %21s %10s  %-26s %s\n"

func (b *bench) printHeader() {
	fmt.Fprintf(b.out, layout, "FIGURE", "N", "MEDIAN", "10TH TO 90TH", "WORST", "GOAL", "BESIDE IT")
}

// report prints a figure. The worst value is the largest, or the smallest for a rate.
func (b *bench) report(f figure) {
	if len(f.values) == 0 {
		return
	}
	v := slices.Sorted(slices.Values(f.values))
	quantile := func(q float64) float64 { return v[min(int(q*float64(len(v))), len(v)-1)] }
	worst := v[len(v)-1]
	if f.higherIsBetter || strings.HasSuffix(f.unit, "/s") {
		worst = v[0]
	}
	show := func(x float64) string { return number(x) + " " + f.unit }
	spread := number(quantile(0.1)) + " to " + number(quantile(0.9))
	fmt.Fprintf(b.out, layout, f.name, fmt.Sprint(len(v)), show(quantile(0.5)), spread, show(worst), f.goal, f.baseline)
}

// number formats x with three significant digits.
func number(x float64) string {
	switch {
	case x >= 100 || x == float64(int(x)):
		return fmt.Sprintf("%.0f", x)
	case x >= 10:
		return fmt.Sprintf("%.1f", x)
	}
	return fmt.Sprintf("%.2f", x)
}

func seconds(d time.Duration) float64 { return d.Seconds() }
func millis(d time.Duration) float64  { return float64(d.Microseconds()) / 1000 }

// timed returns how long do takes.
func timed(do func() error) (time.Duration, error) {
	start := time.Now()
	err := do()
	return time.Since(start), err
}
