package main

import (
	"context"
	"errors"
	"fmt"
	"os"
	"strconv"
	"strings"
	"time"
)

// lossesPerNode is how often a node can be lost before the flapping limit applies to it.
const lossesPerNode = 2

// A mirrorLoss holds the figures for the power loss of one kind of node.
type mirrorLoss struct {
	primary, leader bool
	started, pause  figure
}

// mirrorFailover cuts the power of a mirrored volume's nodes while PostgreSQL accepts payments.
func mirrorFailover(ctx context.Context, b *bench) error {
	timing := func(name, goal string) figure { return figure{name: name, unit: "s", goal: goal} }
	kinds := []*mirrorLoss{ // the leader is first, because it is less often available as a victim
		{true, true, timing("primary and leader lost: first container starts", "p50 4 s"), timing("primary and leader lost: next payment", "5 s")},
		{false, true, figure{}, timing("mirror and leader lost: next payment", "3 s")},
		{true, false, timing("primary lost: first container starts", "p50 3 s"), timing("primary lost: next payment", "5 s")},
		{false, false, figure{}, timing("mirror lost: next payment", "2 s")},
	}
	lost := figure{name: "mirrored volume: payments lost", unit: "lost", goal: "0"}
	wrong := figure{name: "mirrored volume: wrong totals and split-brain payments", unit: "wrong", goal: "0"}
	acked := 0
	defer func() { // report partial results on failure
		for _, kind := range kinds {
			b.report(kind.started)
			b.report(kind.pause)
		}
		lost.baseline = fmt.Sprintf("%d payments were acknowledged", acked)
		b.report(lost)
		b.report(wrong)
	}()
	measure := func(l *lab) error {
		db := postgreSQL(50)
		db.manifest = strings.Replace(db.manifest, "accessModes:", "storageClassName: mirrored, accessModes:", 1)
		db.prepare += "CHECKPOINT;"
		k, err := l.startDatabase(db)
		if err != nil {
			return err
		}
		if err := l.unpackEverywhere("postgres:15"); err != nil {
			return err
		}
		defer func() { acked += len(k.acked) }()
		for losses := map[string]int{}; ; {
			kind, victim, err := l.nextVictim(kinds, losses)
			if err != nil || victim == "" {
				return err
			}
			losses[victim]++
			if kind == nil {
				if err := l.cutPower(victim); err != nil {
					return err
				}
				continue
			}
			out, err := k.loseCopy(kind, victim)
			if err != nil {
				return err
			}
			fmt.Fprintf(os.Stderr, "bench: %s: %s: %s s\n", victim, kind.pause.name, number(seconds(out.pause)))
			lost.values = append(lost.values, float64(len(out.lost)))
			wrong.values = append(wrong.values, float64(out.inconsistent))
		}
	}
	for labs := 0; len(lost.values) < len(kinds)*b.runs; labs++ {
		if labs == 10*b.runs {
			return errors.New("the leader was too rarely on the volume's nodes")
		}
		if err := b.withLab(ctx, 3, measure, "--disk", "12G"); err != nil {
			return err
		}
	}
	return nil
}

// unpackEverywhere runs an image on each node, so that no pull competes with a measurement. A
// mirror's node pulls the image by itself, but needs some seconds for that.
func (l *lab) unpackEverywhere(image string) error {
	var manifest strings.Builder
	for _, node := range []string{"n1", "n2", "n3"} {
		fmt.Fprintf(&manifest, `---
apiVersion: v1
kind: Pod
metadata: {name: pull-%s}
spec:
  nodeSelector: {kubernetes.io/hostname: %[1]s}
  terminationGracePeriodSeconds: 0
  containers: [{name: main, image: %q, command: [sleep, "600"]}]
`, node, image)
	}
	if err := l.apply(manifest.String(), "--timeout", "3m"); err != nil {
		return err
	}
	_, err := l.command(manifest.String(), "skein", "delete", "-f", "-")
	return err
}

// nextVictim waits for a healthy cluster and returns a node whose loss needs more runs. If only the
// loss of a leader does, and the leader has no copy, it returns that node without a kind, so that
// another is elected. It returns no node if this lab is of no further use.
func (l *lab) nextVictim(kinds []*mirrorLoss, losses map[string]int) (*mirrorLoss, string, error) {
	if err := l.awaitNodes(3); err != nil {
		return nil, "", err
	}
	c, err := l.awaitInSync(1, 1)
	if err != nil {
		return nil, "", err
	}
	all, err := l.nodes()
	if err != nil {
		return nil, "", err
	}
	var best *mirrorLoss
	victim := ""
	needsLeader := false
	for _, kind := range kinds {
		node := c.mirrors[0]
		runs := len(kind.pause.values)
		if kind.primary {
			node = c.primary
		}
		if runs >= l.b.runs {
			continue
		}
		needsLeader = needsLeader || kind.leader
		if kind.leader == (node == all.leader) && losses[node] < lossesPerNode && (best == nil || runs < len(best.pause.values)) {
			best = kind
			victim = node
		}
	}
	if best == nil && needsLeader && losses[all.leader] < lossesPerNode {
		victim = all.leader
	}
	return best, victim, nil
}

// loseCopy cuts the power of a node during payments, records the times and restores the node.
func (k *ledger) loseCopy(kind *mirrorLoss, victim string) (*outcome, error) {
	var cut time.Time
	k.off = victim
	out, err := k.during(func(string) error {
		time.Sleep(time.Second) // gives PostgreSQL a log to replay
		cut = time.Now()
		return k.lab.lab("kill", victim)
	})
	if err != nil {
		return nil, err
	}
	kind.pause.values = append(kind.pause.values, seconds(out.pause))
	if kind.primary {
		started, err := k.lab.databaseStart()
		if err != nil {
			return nil, err
		}
		kind.started.values = append(kind.started.values, seconds(started.Sub(cut)))
	}
	return out, k.lab.restore(victim)
}

// databaseStart returns the time that the first container of PostgreSQL's Pod has printed. The
// Pod's status has only whole seconds.
func (l *lab) databaseStart() (time.Time, error) {
	p, err := l.onlyPod()
	if err != nil {
		return time.Time{}, err
	}
	out, err := l.skein("logs", p.name, "-c", "own")
	if err != nil {
		return time.Time{}, err
	}
	nanos, err := strconv.ParseInt(strings.TrimSpace(out), 10, 64)
	return time.Unix(0, nanos), err
}
