package main

import (
	"context"
	"fmt"
	"os"
	"time"
)

// growth adds real agents to one lab for as long as they fit in one core when idle. At each size it
// measures their cost and the failover of a node.
func growth(ctx context.Context, b *bench) error {
	return b.withLab(ctx, 3, func(l *lab) error {
		nodes := 3
		for _, size := range []int{3, 10, 25, 50, 75, 100} {
			before, err := countElections()
			if err != nil {
				return err
			}
			for nodes < size { // chapter "overload-nodes" joins many nodes at once
				nodes = min(nodes+5, size)
				if err := l.lab("up", "--nodes", fmt.Sprint(nodes)); err != nil {
					return err
				}
			}
			sleep(ctx, 20*time.Second)
			if err := b.reportElections(fmt.Sprintf("the cluster grows to %d nodes", size), before); err != nil {
				return err
			}
			total, err := l.reportIdleCost(size)
			if err == nil {
				err = l.reportFailover(size)
			}
			if err != nil {
				return err
			}
			if total > 100 {
				fmt.Fprintf(os.Stderr, "bench: %d idle agents need more than one core\n", size)
				break
			}
		}
		return nil
	})
}

// reportIdleCost reports the agents' usage, and returns the sum of their CPU usage in percent.
func (l *lab) reportIdleCost(size int) (total float64, err error) {
	all, err := l.nodes()
	if err != nil {
		return 0, err
	}
	pids, err := l.agents()
	if err != nil {
		return 0, err
	}
	before := map[string]time.Duration{}
	start := time.Now()
	for node, pid := range pids {
		if before[node], err = cpuTime(pid); err != nil {
			return 0, err
		}
	}
	sleep(l.ctx, 15*time.Second)
	cpu := map[string][]float64{}
	mem := map[string][]float64{}
	for node, pid := range pids {
		after, err := cpuTime(pid)
		if err != nil {
			return 0, err
		}
		percent := 100 * seconds(after-before[node]) / seconds(time.Since(start))
		m, err := memory(pid)
		if err != nil {
			return 0, err
		}
		role := "others"
		if node == all.leader {
			role = "leader"
		}
		cpu[role] = append(cpu[role], percent)
		mem[role] = append(mem[role], m["Anonymous"])
		total += percent
	}
	for _, role := range []string{"leader", "others"} {
		l.b.report(figure{name: fmt.Sprintf("%d idle nodes: CPU, %s", size, role), unit: "%", values: cpu[role], baseline: "all agents: " + number(total) + " %"})
		l.b.report(figure{name: fmt.Sprintf("%d idle nodes: anonymous memory, %s", size, role), unit: "MB", values: mem[role]})
	}
	return total, nil
}

// reportFailover reports the time from a follower's power loss until its Pods are ready elsewhere.
func (l *lab) reportFailover(size int) error {
	f := figure{name: fmt.Sprintf("%d nodes: power loss until Pods are ready", size), unit: "s", goal: "p50 1 s, 3 s"}
	for range min(l.b.runs, 3, size/3) { // more losses would reach the flapping limit
		if _, err := l.skein("run", "web", "--image", "skein/demo:v1", "--replicas", fmt.Sprint(replicas)); err != nil {
			return err
		}
		all, err := l.nodes()
		if err != nil {
			return err
		}
		victim, err := l.fullest(all.leader)
		if err != nil {
			return err
		}
		took, err := l.lose(victim)
		if err != nil {
			return err
		}
		f.values = append(f.values, seconds(took))
		if err := l.lab("heal"); err != nil {
			return err
		}
		if err := l.awaitNodes(size); err != nil {
			return err
		}
		if _, err := l.skein("delete", "deployment", "web"); err != nil {
			return err
		}
	}
	l.b.report(f)
	return nil
}
