package main

import (
	"cmp"
	"context"
	"errors"
	"flag"
	"fmt"
	"net"
	"os"
	"os/exec"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"time"
)

var routerRound = flag.Duration("round", 2*time.Second, `duration of each measurement in chapter "router"`)

const streamBytes = 1_000_000_000

// routers compares the router with other proxies. A child process does the work, so that all
// servers run in a network namespace of their own.
func routers(ctx context.Context, b *bench) error {
	cmd := exec.CommandContext(ctx, "/proc/self/exe", "router", b.bin, strconv.Itoa(b.runs), routerRound.String())
	cmd.SysProcAttr = &syscall.SysProcAttr{Cloneflags: syscall.CLONE_NEWNET}
	cmd.Cancel = func() error { return cmd.Process.Signal(syscall.SIGTERM) }
	cmd.Stdout = b.out
	cmd.Stderr = os.Stderr
	return cmd.Run()
}

func routerChild(ctx context.Context, bin, runs, round string) error {
	if addrs, err := net.InterfaceAddrs(); err != nil || len(addrs) > 0 {
		return errors.New("not in a new network namespace; use -run router")
	}
	n, err1 := strconv.Atoi(runs)
	d, err2 := time.ParseDuration(round)
	dir, err3 := os.MkdirTemp("", "skein-bench-")
	if err := errors.Join(err1, err2, err3); err != nil {
		return err
	}
	defer func() { _ = os.RemoveAll(dir) }() // temporary
	b := &bench{runs: n, bin: bin, dir: dir, out: os.Stdout}
	set := &proxySet{dir: dir}
	defer set.stop()
	if err := set.start(ctx, bin); err != nil {
		return err
	}
	// Measure memory first, because the router's memory stays high for a while after the load
	// tests.
	if err := b.streamMemory(ctx, set); err != nil {
		return err
	}
	if err := b.requestRates(ctx, "HTTP/1.1", d, false, "--h1", "--clients=64"); err != nil {
		return err
	}
	return b.requestRates(ctx, "HTTP/2 with TLS", d, true, "--clients=8", "--max-concurrent-streams=8")
}

// requestRates measures each proxy once per round, and compares the proxies within each round.
func (b *bench) requestRates(ctx context.Context, protocol string, round time.Duration, secure bool, flags ...string) error {
	rates := make([][]float64, len(proxies))
	for run := range b.runs {
		for turn := range proxies {
			i := (run + turn) % len(proxies)
			rate, err := h2load(ctx, proxies[i], round, secure, flags)
			if err != nil {
				return fmt.Errorf("%s, %s: %w", proxies[i].name, protocol, err)
			}
			rates[i] = append(rates[i], rate)
		}
	}
	b.report(figure{name: "router, " + protocol + ", 64 requests at a time", unit: "/s", values: rates[0]})
	for i, p := range proxies[1:] {
		f := figure{
			name: "  relative to " + p.name, unit: "x", goal: p.goal, higherIsBetter: true,
			baseline: p.name + ", interleaved: " + number(median(slices.Clone(rates[i+1]))) + " /s",
		}
		for run, rate := range rates[i+1] {
			f.values = append(f.values, rates[0][run]/rate)
		}
		b.report(f)
	}
	return nil
}

var h2loadStatuses = regexp.MustCompile(`(?s) 0 failed, 0 errored, 0 timeout.*status codes: ([1-9]\d*) 2xx, 0 3xx, 0 4xx, 0 5xx`)

// h2load runs h2load and returns the requests per second. It returns an error if any request fails.
func h2load(ctx context.Context, p proxy, round time.Duration, secure bool, flags []string) (float64, error) {
	ctx, cancel := context.WithTimeout(ctx, 2*round+time.Minute)
	defer cancel()
	url, address := p.target(secure)
	args := append(slices.Clone(flags), "--connect-to="+address,
		fmt.Sprintf("--duration=%dms", round.Milliseconds()), fmt.Sprintf("--warm-up-time=%dms", round.Milliseconds()/4), url)
	out, err := exec.CommandContext(ctx, "h2load", args...).CombinedOutput()
	m := h2loadStatuses.FindSubmatch(out)
	if err != nil || m == nil || secure && !strings.Contains(string(out), "Application protocol: h2") {
		return 0, fmt.Errorf("h2load: %w\n%s", cmp.Or(err, errors.New("requests failed or used another protocol")), out)
	}
	n, err := strconv.ParseFloat(string(m[1]), 64)
	return n / round.Seconds(), err
}

// streamMemory samples the router's memory while 1 GB passes through it.
func (b *bench) streamMemory(ctx context.Context, set *proxySet) error {
	pid := set.router.Status().PID
	before, err := memory(pid)
	if err != nil {
		return err
	}
	resident := figure{name: "router streaming 1 GB, peak resident memory", unit: "MB", goal: "30 MB"}
	anonymous := figure{name: "  excluding the pages of the binary", unit: "MB"}
	resident.baseline = "idle: " + number(before["Rss"]) + " MB"
	anonymous.baseline = "idle: " + number(before["Anonymous"]) + " MB"
	for run := range min(b.runs, 4) {
		done := make(chan error, 1)
		go func() { done <- download(ctx, proxies[0], run%2 == 1, "large", streamBytes) }()
		var rss, anon float64
		for finished := false; !finished; {
			select {
			case err := <-done:
				finished = true
				if err != nil {
					return err
				}
			case <-time.After(20 * time.Millisecond):
			}
			m, err := memory(pid)
			if err != nil {
				return err
			}
			rss, anon = max(rss, m["Rss"]), max(anon, m["Anonymous"])
		}
		resident.values = append(resident.values, rss)
		anonymous.values = append(anonymous.values, anon)
	}
	b.report(resident)
	b.report(anonymous)
	return nil
}
