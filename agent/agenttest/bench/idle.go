package main

import (
	"context"
	"encoding/json"
	"fmt"
	"os"
	"slices"
	"strconv"
	"strings"
	"time"

	"golang.org/x/sys/unix"
)

// idle measures the resource usage of three idle nodes with ten Pods each.
func idle(ctx context.Context, b *bench) error {
	return b.withLab(ctx, 3, func(l *lab) error {
		if _, err := l.skein("run", "web", "--image", "skein/demo:v1", "--replicas", "30", "--port", "8080", "--timeout", "1m"); err != nil {
			return err
		}
		if err := l.awaitNodes(3); err != nil {
			return err
		}
		if !sleep(ctx, settle) {
			return ctx.Err()
		}
		all, err := l.nodes()
		if err != nil {
			return err
		}
		return b.sampleAgents(ctx, l, all.leader)
	})
}

func sleep(ctx context.Context, d time.Duration) bool {
	select {
	case <-ctx.Done():
		return false
	case <-time.After(d):
		return true
	}
}

// sampleAgents samples the CPU and memory usage of every agent once per run.
func (b *bench) sampleAgents(ctx context.Context, l *lab, leader string) error {
	const window = 5 * time.Second
	pids, err := l.agents()
	if err != nil {
		return err
	}
	lead := figure{name: "idle agent, 10 Pods per node: CPU, leader", unit: "%", goal: "1.5 % of a core"}
	follow := figure{name: "idle agent, 10 Pods per node: CPU, followers", unit: "%", goal: "0.5 % of a core"}
	pss := figure{name: "idle agent, 10 Pods per node: memory, PSS", unit: "MB", goal: "45 MB"}
	anon := figure{name: "idle agent, 10 Pods per node: memory, anonymous", unit: "MB", goal: "25 MB"}
	rss := figure{name: "idle agent, 10 Pods per node: memory, RSS", unit: "MB"} // the agents of a lab share their binary
	for range b.runs {
		before := map[string]time.Duration{}
		for node, pid := range pids {
			if before[node], err = cpuTime(pid); err != nil {
				return err
			}
		}
		start := time.Now()
		if !sleep(ctx, window) {
			return ctx.Err()
		}
		for node, pid := range pids {
			now, err := cpuTime(pid)
			if err != nil {
				return err
			}
			percent := 100 * (now - before[node]).Seconds() / time.Since(start).Seconds()
			if node == leader {
				lead.values = append(lead.values, percent)
			} else {
				follow.values = append(follow.values, percent)
			}
			m, err := memory(pid)
			if err != nil {
				return err
			}
			pss.values = append(pss.values, m["Pss"])
			anon.values = append(anon.values, m["Anonymous"])
			rss.values = append(rss.values, m["Rss"])
		}
	}
	for _, f := range []figure{lead, follow, pss, anon, rss} {
		b.report(f)
	}
	return nil
}

// cpuTime returns the CPU time of a process, including threads that have exited. It has nanosecond
// precision, because the ticks in /proc/PID/stat are too coarse for an idle process.
func cpuTime(pid int) (time.Duration, error) {
	const scheduled = 2 // CPUCLOCK_SCHED, as in clock_getcpuclockid(3)
	var t unix.Timespec
	err := unix.ClockGettime(int32(^pid<<3|scheduled), &t)
	return time.Duration(t.Nano()), os.NewSyscallError("clock_gettime", err)
}

// memory returns the memory statistics of a process, in MB.
func memory(pid int) (map[string]float64, error) {
	maps, err := os.ReadFile(fmt.Sprintf("/proc/%d/smaps_rollup", pid))
	if err != nil {
		return nil, err
	}
	status, err := os.ReadFile(fmt.Sprintf("/proc/%d/status", pid))
	if err != nil {
		return nil, err
	}
	out := map[string]float64{}
	for line := range strings.Lines(string(maps) + string(status)) {
		name, value, ok := strings.Cut(line, ":")
		fields := strings.Fields(value)
		if !ok || len(fields) != 2 {
			continue
		}
		kb, err := strconv.ParseFloat(fields[0], 64)
		if err == nil {
			out[name] = kb * 1024 / 1e6
		}
	}
	return out, nil
}

// containerIDs returns the container IDs in a JSON list of Pods.
func containerIDs(list string) []string {
	var pods struct {
		Items []struct {
			Status struct {
				ContainerStatuses []struct{ ContainerID string }
			}
		}
	}
	if json.Unmarshal([]byte(list), &pods) != nil {
		return nil
	}
	var ids []string
	for _, p := range pods.Items {
		for _, c := range p.Status.ContainerStatuses {
			ids = append(ids, c.ContainerID)
		}
	}
	return ids
}

// countMissing returns the number of elements of before that are not in after.
func countMissing(before, after []string) int {
	n := 0
	for _, id := range before {
		if !slices.Contains(after, id) {
			n++
		}
	}
	return n
}
