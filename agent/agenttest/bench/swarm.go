package main

import (
	"bufio"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"sync"
	"syscall"
	"time"
)

// joinTimeout is how long the scenario waits for the next simulated agent. The leader sets the pace
// of the joins, so their total time has no limit.
const joinTimeout = time.Minute

// swarmState is a progress line printed by the swarm command.
type swarmState struct {
	Joined, Following, Reported, Pods, Running int
}

// swarm joins simulated agents to three real ones and measures the idle leader's resource usage.
func swarm(ctx context.Context, b *bench) error {
	program := filepath.Join(b.dir, "swarm")
	if out, err := exec.CommandContext(ctx, "go", "build", "-o", program, "./agent/agenttest/swarm").CombinedOutput(); err != nil {
		return fmt.Errorf("build the swarm: %w\n%s", err, out)
	}
	return b.withLab(ctx, 3, func(l *lab) error {
		if err := l.awaitNodes(3); err != nil {
			return err
		}
		cleanup, err := l.createSwarmNetns()
		defer cleanup()
		if err != nil {
			return err
		}
		token, err := l.skein("token", "create")
		if err != nil {
			return err
		}
		before, err := countElections()
		if err != nil {
			return err
		}
		ctx, stop := context.WithCancel(ctx)
		defer stop()
		s, err := b.startSwarm(ctx, program, parseToken(token))
		if err != nil {
			return err
		}
		defer s.wait()
		defer stop()
		start := time.Now()
		most := 0
		lastJoin := start
		for most < b.machines && time.Since(lastJoin) < joinTimeout {
			if !sleep(ctx, 20*time.Millisecond) {
				return ctx.Err()
			}
			if ready := s.ready(); ready > most {
				most = ready
				lastJoin = time.Now()
			}
		}
		joined := s.ready()
		took := time.Since(start)
		agents, agentsErr := l.agentTime()
		simulated, simulatedErr := cpuTime(s.cmd.Process.Pid)
		if err := errors.Join(agentsErr, simulatedErr); err != nil {
			return err
		}
		b.report(figure{
			name: fmt.Sprintf("%d simulated agents join, sync and report", joined), unit: "s", goal: "20 s for 1,000", values: []float64{seconds(took)},
			baseline: fmt.Sprintf("CPU time: real agents %s s, simulated ones %s s", number(seconds(agents)), number(seconds(simulated))),
		})
		if joined < b.machines {
			s.pause() // stop further joins, and measure with the agents that have joined
		}
		if !sleep(ctx, 30*time.Second) {
			return ctx.Err()
		}
		if err := b.reportElections(fmt.Sprintf("%d simulated agents join and settle", joined), before); err != nil {
			return err
		}
		return b.sampleLeader(ctx, l, joined)
	}, "--pod-cidr", "10.0.0.0/10") // the default range fits 2,040 nodes
}

// sampleLeader samples the CPU and memory usage of the leader of n idle nodes.
func (b *bench) sampleLeader(ctx context.Context, l *lab, n int) error {
	nodes, err := l.nodes()
	if err != nil {
		return err
	}
	if nodes.leader == "" {
		return fmt.Errorf("the cluster has no leader with %d simulated agents; %d nodes are ready", n, nodes.ready)
	}
	pids, err := l.agents()
	if err != nil {
		return err
	}
	prefix := fmt.Sprintf("leader of %d idle agents: ", n)
	cpu := figure{name: prefix + "CPU", unit: "%", goal: "5 % of a core for 1,000"}
	mem := figure{name: prefix + "memory, PSS", unit: "MB", goal: "150 MB for 1,000"}
	pid := pids[nodes.leader]
	for range b.runs {
		before, err := cpuTime(pid)
		if err != nil {
			return err
		}
		start := time.Now()
		if !sleep(ctx, 3*time.Second) {
			return ctx.Err()
		}
		after, err := cpuTime(pid)
		if err != nil {
			return err
		}
		m, err := memory(pid)
		if err != nil {
			return err
		}
		cpu.values = append(cpu.values, 100*(after-before).Seconds()/time.Since(start).Seconds())
		mem.values = append(mem.values, m["Pss"])
	}
	b.report(cpu)
	b.report(mem)
	return nil
}

// parseToken returns the token in the output of "skein token create".
func parseToken(text string) string {
	for _, word := range strings.Fields(text) {
		if strings.HasPrefix(word, "skein1-") {
			return word
		}
	}
	return ""
}

const (
	swarmNetns = "skein-" + labName + "-swarm"
	switchName = "skein-" + labName + "-switch"
	swarmAddr  = "10.213.0.200"
)

// createSwarmNetns creates a network namespace in which every address of 10.214.0.0/16 is local,
// and connects it to the lab's switch.
func (l *lab) createSwarmNetns() (cleanup func(), err error) {
	ip := func(args ...string) error {
		out, err := exec.CommandContext(context.WithoutCancel(l.ctx), "ip", args...).CombinedOutput()
		if err != nil {
			return fmt.Errorf("ip %s: %w: %s", strings.Join(args, " "), err, out)
		}
		return nil
	}
	cleanup = func() {
		if err := ip("netns", "del", swarmNetns); err != nil {
			fmt.Fprintln(os.Stderr, "bench:", err)
		}
	}
	steps := [][]string{
		{"netns", "add", swarmNetns},
		{"link", "add", "sw0", "netns", switchName, "type", "veth", "peer", "name", "eth0", "netns", swarmNetns},
		{"-n", switchName, "link", "set", "sw0", "master", "br0", "up"},
		{"-n", swarmNetns, "link", "set", "lo", "up"},
		{"-n", swarmNetns, "link", "set", "eth0", "up"},
		{"-n", swarmNetns, "addr", "add", swarmAddr + "/24", "dev", "eth0"},
		{"-n", swarmNetns, "route", "add", "local", "10.214.0.0/16", "dev", "lo"},
	}
	for _, node := range []string{"n1", "n2", "n3"} {
		steps = append(steps, []string{"-n", "skein-" + labName + "-" + node, "route", "add", "10.214.0.0/16", "via", swarmAddr})
	}
	for _, args := range steps {
		if err := ip(args...); err != nil {
			return cleanup, err
		}
	}
	return cleanup, nil
}

// A swarmProcess is a running swarm command and its last progress report.
type swarmProcess struct {
	cmd  *exec.Cmd
	done sync.WaitGroup
	mu   sync.Mutex
	last swarmState
}

func (b *bench) startSwarm(ctx context.Context, program, token string) (*swarmProcess, error) {
	join := "10.213.0.1:7373,10.213.0.2:7373,10.213.0.3:7373"
	cmd := exec.CommandContext(ctx, "ip", "netns", "exec", swarmNetns, program, "-join", join, "-token", token, "-nodes", fmt.Sprint(b.machines))
	cmd.Stderr = os.Stderr
	out, err := cmd.StdoutPipe()
	if err != nil {
		return nil, err
	}
	if err := cmd.Start(); err != nil {
		return nil, err
	}
	s := &swarmProcess{cmd: cmd}
	s.done.Go(func() {
		for lines := bufio.NewScanner(out); lines.Scan(); {
			var now swarmState
			if json.Unmarshal(lines.Bytes(), &now) == nil {
				s.mu.Lock()
				s.last = now
				s.mu.Unlock()
			}
		}
	})
	return s, nil
}

func (s *swarmProcess) state() swarmState {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.last
}

// ready returns the number of agents that have both synced and reported.
func (s *swarmProcess) ready() int {
	now := s.state()
	return min(now.Following, now.Reported)
}

// pause stops further join attempts.
func (s *swarmProcess) pause() { _ = s.cmd.Process.Signal(syscall.SIGUSR1) }

func (s *swarmProcess) wait() {
	s.done.Wait()
	_ = s.cmd.Wait() // it was killed
}
