package main

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/vishvananda/netlink"

	"github.com/skein-dev/skein/agent/lab/place"
)

const (
	versusBurst  = 100
	versusSettle = 15 * time.Second // before idle usage is sampled
	versusWindow = 5 * time.Second  // of one CPU sample; equal to Swarm's heartbeat period
)

var versusNodes = []string{"n1", "n2", "n3"}

// An orchestrator is a cluster of versusNodes that has the beacon image.
type orchestrator interface {
	// deploy and remove each run one CLI command, which does not wait for the containers.
	deploy(name string, replicas int) error
	remove(name string) error
	// empty reports whether all containers have been cleaned up.
	empty() (bool, error)
	leader() (string, error)
	// network returns the namespace of a node, or of "switch", which has a link named after each node.
	network(node string) place.Place
	// processes returns the PIDs of the orchestrator's own processes on a node.
	processes(node string) ([]int, error)
	// kill sends SIGKILL to everything on a node.
	kill(node string) error
	down()
}

// A contender is one side of the comparison, with its samples.
type contender struct {
	name  string
	start func(context.Context, *beaconFiles) (orchestrator, error)

	one, burst, loss []float64
	follower, leader idleSamples
}

type idleSamples struct{ pss, rss, cpu []float64 }

// A comparison holds the samples of one figure for both systems. Lower values are better.
type comparison struct {
	name, unit   string
	skein, swarm []float64
}

func (c comparison) ratio() float64 { return median(c.swarm) / median(c.skein) }

// dockerSwarm measures skein and Docker Swarm with the same code. Their clusters take turns, because
// the speed of a shared host changes within minutes.
func dockerSwarm(ctx context.Context, b *bench) error {
	version, err := dockerVersion(ctx)
	if err != nil {
		return err
	}
	files, err := buildBeacon(ctx, b.dir)
	if err != nil {
		return err
	}
	ours := &contender{name: "skein", start: b.startSkeinCluster}
	theirs := &contender{name: "Docker Swarm " + version, start: startDockerCluster}
	for range (b.runs + 1) / 2 { // the slow figures get half of the runs
		for _, c := range []*contender{ours, theirs} {
			err := c.withCluster(ctx, files, func(t trial) error { return c.measureStarts(ctx, t, b.runs) })
			if err == nil {
				err = c.withCluster(ctx, files, func(t trial) error { return c.measureLoss(ctx, t) })
			}
			if err != nil {
				return fmt.Errorf("%s: %w", c.name, err)
			}
		}
	}
	rows := []comparison{
		{"start 1 replica", "ms", ours.one, theirs.one},
		{fmt.Sprintf("start %d replicas", versusBurst), "s", ours.burst, theirs.burst},
		{"replace a lost node's replicas", "s", ours.loss, theirs.loss},
		{"idle follower: memory, PSS", "MB", ours.follower.pss, theirs.follower.pss},
		{"idle leader: memory, PSS", "MB", ours.leader.pss, theirs.leader.pss},
		{"idle follower: memory, RSS", "MB", ours.follower.rss, theirs.follower.rss},
		{"idle leader: memory, RSS", "MB", ours.leader.rss, theirs.leader.rss},
		{"idle follower: CPU", "%", ours.follower.cpu, theirs.follower.cpu},
		{"idle leader: CPU", "%", ours.leader.cpu, theirs.leader.cpu},
	}
	for _, r := range rows {
		b.report(figure{name: r.name, unit: r.unit, values: r.skein})
		b.report(figure{name: "  " + theirs.name, unit: r.unit, values: r.swarm, baseline: number(r.ratio()) + " × skein"})
	}
	if b.chart == "" {
		return nil
	}
	return os.WriteFile(b.chart, barChart(theirs.name, rows), 0o644)
}

// withCluster calls measure on a new cluster. That is faster than removing a burst from Swarm, and
// earlier node losses cannot affect the result.
func (c *contender) withCluster(ctx context.Context, files *beaconFiles, measure func(trial) error) error {
	w, err := watchBeacons(files)
	if err != nil {
		return err
	}
	defer w.stop()
	o, err := c.start(ctx, files)
	if err != nil {
		return err
	}
	defer o.down()
	return measure(trial{o, w})
}

// measureStarts measures one burst. The first call also takes all samples of idle usage and of single
// starts.
func (c *contender) measureStarts(ctx context.Context, t trial, runs int) error {
	// After this, every node has unpacked the image and started a container.
	if err := t.startEvenly(ctx, "first", len(versusNodes)); err != nil {
		return err
	}
	if len(c.leader.cpu) == 0 {
		if err := c.sampleIdle(ctx, t, runs); err != nil {
			return err
		}
	}
	if err := t.discard(ctx, "first"); err != nil {
		return err
	}
	for len(c.one) < runs {
		name := fmt.Sprint("one", len(c.one))
		took, err := t.start(ctx, name, 1)
		if err != nil {
			return err
		}
		c.one = append(c.one, millis(took))
		if err := t.discard(ctx, name); err != nil {
			return err
		}
	}
	took, err := t.start(ctx, "burst", versusBurst)
	c.burst = append(c.burst, seconds(took))
	return err
}

func (c *contender) measureLoss(ctx context.Context, t trial) error {
	took, err := t.loseFollower(ctx)
	c.loss = append(c.loss, seconds(took))
	return err
}

// A trial runs one workload at a time on a cluster.
type trial struct {
	orchestrator
	watch *beaconWatch
}

// start returns the time from the start of the command until all processes run.
func (t trial) start(ctx context.Context, name string, replicas int) (time.Duration, error) {
	if !sleep(ctx, startInterval) {
		return 0, ctx.Err()
	}
	start := time.Now()
	if err := t.deploy(name, replicas); err != nil {
		return 0, err
	}
	end, err := t.watch.await(ctx, replicas, versusNodes)
	return end.Sub(start), err
}

// startEvenly fails unless all nodes get the same number of replicas.
func (t trial) startEvenly(ctx context.Context, name string, replicas int) error {
	if _, err := t.start(ctx, name, replicas); err != nil {
		return err
	}
	for _, node := range versusNodes {
		if t.watch.running[node] != replicas/len(versusNodes) {
			return fmt.Errorf("replicas of %s are spread unevenly: %v", name, t.watch.running)
		}
	}
	return nil
}

// discard removes a workload and waits for the cleanup, which would slow the next measurement.
func (t trial) discard(ctx context.Context, name string) error {
	if err := t.remove(name); err != nil {
		return err
	}
	if _, err := t.watch.await(ctx, 0, versusNodes); err != nil {
		return err
	}
	return pollUntil(ctx, "remove "+name, t.empty)
}

// loseFollower returns the time from a follower's power loss until all replicas run on other nodes.
func (t trial) loseFollower(ctx context.Context) (time.Duration, error) {
	if err := t.startEvenly(ctx, "loss", replicas); err != nil {
		return 0, err
	}
	if !sleep(ctx, startInterval+rand.N(versusWindow)) { // a random point between two heartbeats
		return 0, ctx.Err()
	}
	leader, err := t.leader()
	if err != nil {
		return 0, err
	}
	victim := otherNode(leader)
	// The link goes down first, so that the other nodes do not see connections being closed.
	var start time.Time
	err = t.network("switch").Do(func() error {
		link, err := netlink.LinkByName(victim)
		if err != nil {
			return err
		}
		start = time.Now()
		return netlink.LinkSetDown(link)
	})
	if err != nil {
		return 0, fmt.Errorf("disconnect %s: %w", victim, err)
	}
	if err := t.kill(victim); err != nil {
		return 0, err
	}
	end, err := t.watch.await(ctx, replicas, []string{leader, otherNode(leader, victim)})
	return end.Sub(start), err
}

// sampleIdle samples the usage of every node once per run.
func (c *contender) sampleIdle(ctx context.Context, o orchestrator, runs int) error {
	leader, err := o.leader()
	if err != nil {
		return err
	}
	if !sleep(ctx, versusSettle) {
		return ctx.Err()
	}
	before, err := readUsage(o)
	if err != nil {
		return err
	}
	fmt.Fprintf(os.Stderr, "bench: %s runs these processes on its leader: %s\n", c.name, strings.Join(before[leader].programs, ", "))
	for range runs {
		if !sleep(ctx, versusWindow) {
			return ctx.Err()
		}
		after, err := readUsage(o)
		if err != nil {
			return err
		}
		for node, u := range after {
			s := &c.follower
			if node == leader {
				s = &c.leader
			}
			var cpu time.Duration
			for pid, total := range u.cpu {
				cpu += total - before[node].cpu[pid]
			}
			s.cpu = append(s.cpu, 100*cpu.Seconds()/u.at.Sub(before[node].at).Seconds())
			s.pss = append(s.pss, u.pss)
			s.rss = append(s.rss, u.rss)
		}
		before = after
	}
	if now, err := o.leader(); err != nil || now == leader {
		return err
	}
	return errors.New("the leader changed while the cluster was idle")
}

// nodeUsage is the resource usage of an orchestrator's processes on one node.
type nodeUsage struct {
	at       time.Time
	programs []string
	cpu      map[int]time.Duration // by PID, since the process started
	pss, rss float64
}

func readUsage(o orchestrator) (map[string]nodeUsage, error) {
	all := map[string]nodeUsage{}
	for _, node := range versusNodes {
		pids, err := o.processes(node)
		if err != nil {
			return nil, err
		}
		u := nodeUsage{at: time.Now(), cpu: map[int]time.Duration{}}
		for _, pid := range pids {
			cpu, cpuErr := cpuTime(pid)
			m, memoryErr := memory(pid)
			args, argsErr := os.ReadFile(fmt.Sprintf("/proc/%d/cmdline", pid))
			if err := errors.Join(cpuErr, memoryErr, argsErr); err != nil {
				return nil, fmt.Errorf("read usage of node %s: %w", node, err)
			}
			u.cpu[pid] = cpu
			u.pss += m["Pss"]
			u.rss += m["Rss"]
			program, _, _ := strings.Cut(string(args), "\x00")
			u.programs = append(u.programs, filepath.Base(program))
		}
		slices.Sort(u.programs)
		all[node] = u
	}
	return all, nil
}

// processesIn returns the processes in a node's network namespace. Containers have their own.
func processesIn(p place.Place) (pids []int, err error) {
	var want os.FileInfo
	err = p.Do(func() (err error) {
		want, err = os.Stat("/proc/thread-self/ns/net")
		return err
	})
	if err != nil {
		return nil, err
	}
	entries, err := os.ReadDir("/proc")
	if err != nil {
		return nil, err
	}
	for _, e := range entries {
		pid, err := strconv.Atoi(e.Name())
		if err != nil || pid == os.Getpid() {
			continue
		}
		if ns, err := os.Stat(filepath.Join("/proc", e.Name(), "ns", "net")); err == nil && os.SameFile(ns, want) {
			pids = append(pids, pid)
		}
	}
	return pids, nil
}

// pollUntil waits for cond between measurements. It retries on errors.
func pollUntil(ctx context.Context, desc string, cond func() (bool, error)) error {
	ctx, cancel := context.WithTimeout(ctx, 2*time.Minute)
	defer cancel()
	for {
		ok, err := cond()
		if ok && err == nil {
			return nil
		}
		if !sleep(ctx, 250*time.Millisecond) {
			return fmt.Errorf("%s: %w", desc, errors.Join(ctx.Err(), err))
		}
	}
}
