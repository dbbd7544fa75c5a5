package lab

import (
	"context"
	"errors"
	"slices"
	"strings"
	"time"

	"golang.org/x/sync/errgroup"
	"golang.org/x/sys/unix"
)

// Partition silently drops all traffic between groups of nodes, in both directions. Nodes that are
// in no group can still reach every node. The new partition replaces any earlier one.
func (l *Lab) Partition(groups [][]string) error {
	if len(groups) < 2 {
		return usageError("for example \"skeind lab partition n1,n2 n3\"", "a partition needs at least two groups")
	}
	var seen []string
	for _, g := range groups {
		for _, name := range g {
			if _, err := l.node(name); err != nil {
				return err
			}
			if slices.Contains(seen, name) {
				return usageError("", "node %s cannot be on two sides of a partition", name)
			}
			seen = append(seen, name)
		}
	}
	l.Partitions = groups
	return l.apply()
}

// Slow sets the packet loss and delay of a node's link, in both directions. A zero value clears
// that setting.
func (l *Lab) Slow(name string, loss float64, delay time.Duration) error {
	n, err := l.runningNode(name)
	if err != nil {
		return err
	}
	n.Loss = loss
	n.Delay = delay
	if err := l.setDelay(n); err != nil {
		if errors.Is(err, unix.ENOENT) || errors.Is(err, unix.EOPNOTSUPP) || errors.Is(err, unix.EINVAL) {
			return hintError("use --loss, which needs no kernel module, or use a kernel with CONFIG_NET_SCH_NETEM", "cannot delay packets: this kernel has no netem; nothing was changed")
		}
		return err
	}
	return l.apply()
}

func (l *Lab) apply() error {
	if err := l.setOffload(); err != nil {
		return err
	}
	if err := l.setRules(); err != nil {
		return err
	}
	return l.save()
}

// Heal undoes partitions, slow links, disk faults and kills, and restores the environment that Up
// set. It restarts killed nodes with their existing data and waits until they respond.
func (l *Lab) Heal(ctx context.Context) error {
	if err := errors.Join(l.healCPUs(), l.healDisks(ctx)); err != nil {
		return err
	}
	var killed []*node
	l.Partitions = nil
	for _, n := range l.Nodes {
		slow := n.Delay > 0
		n.Loss = 0
		n.Delay = 0
		if slow {
			if err := l.setDelay(n); err != nil {
				return err
			}
		}
		if n.Killed {
			killed = append(killed, n)
		}
	}
	if err := l.SetEnvironment(ctx, nil, func(e *Environment) { *e = l.Baseline }); err != nil {
		return err
	}
	return l.powerOn(ctx, killed...)
}

// powerOn restarts killed nodes with their existing data and waits until they respond.
func (l *Lab) powerOn(ctx context.Context, killed ...*node) error {
	var g errgroup.Group
	for _, n := range killed {
		if err := l.plug(n); err != nil {
			return err
		}
		n.Killed = false
		if !n.Joined || l.removed(n) {
			continue // not a member; "lab up" will join it
		}
		w, err := l.start(n)
		if err != nil {
			return err
		}
		g.Go(func() error { return l.awaitAPI(ctx, w) })
	}
	return errors.Join(l.save(), g.Wait())
}

// linkStatus returns the LINK column of "lab status" for n.
func (l *Lab) linkStatus(n *node) string {
	if !l.plugged(n) {
		return "down"
	}
	out := []string{"up"}
	group := slices.IndexFunc(l.Partitions, func(g []string) bool { return slices.Contains(g, n.Name) })
	if group >= 0 {
		var cut []string
		for i, g := range l.Partitions {
			if i != group {
				cut = append(cut, g...)
			}
		}
		out = append(out, "cut off from "+strings.Join(cut, ","))
	}
	if n.Loss > 0 {
		out = append(out, "loses "+percent(n.Loss))
	}
	if n.Delay > 0 {
		out = append(out, "delays "+n.Delay.String())
	}
	if n.CPU > 0 {
		out = append(out, "starved to "+percent(n.CPU)+" of a core")
	}
	if l.NAT {
		out = append(out, "NAT to "+n.addr().String())
	}
	return strings.Join(append(out, n.Env.describe()...), ", ")
}

// reachable returns the number of nodes that n can reach, including itself. Nodes with the highest
// count are the most likely to have a quorum.
func (l *Lab) reachable(n *node) int {
	if n.Killed || l.removed(n) {
		return 0
	}
	group := slices.IndexFunc(l.Partitions, func(g []string) bool { return slices.Contains(g, n.Name) })
	count := 0
	for _, other := range l.Nodes {
		otherGroup := slices.IndexFunc(l.Partitions, func(g []string) bool { return slices.Contains(g, other.Name) })
		if !other.Killed && !l.removed(other) && (group < 0 || otherGroup < 0 || group == otherGroup) {
			count++
		}
	}
	return count
}
