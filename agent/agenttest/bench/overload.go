package main

import (
	"context"
	"errors"
	"fmt"
	"os"
	"strings"
	"time"
)

const (
	starveFor = 15 * time.Second
	// A cluster has recovered at the start of the first calmWindow in which it keeps its leader, uses
	// at most calmFactor times its idle CPU time, and has all its nodes and Pods ready.
	calmWindow = 4 * time.Second
	calmFactor = 1.5
)

// overload returns a chapter that starves all agents of CPU until the leader is lost, and measures
// the recovery.
func overload(nodes, pods int) func(context.Context, *bench) error {
	return func(ctx context.Context, b *bench) error {
		start := time.Now()
		return b.withLab(ctx, nodes, func(l *lab) error {
			b.report(figure{name: fmt.Sprintf("%d nodes start and join at once", nodes), unit: "s", values: []float64{seconds(time.Since(start))}})
			if _, err := l.skein("run", "web", "--image", "skein/demo:v1", "--replicas", fmt.Sprint(pods), "--timeout", "2m"); err != nil {
				return err
			}
			sleep(ctx, 20*time.Second)
			if err := b.reportElections(fmt.Sprintf("%d nodes join at once and settle", nodes), elections{}); err != nil {
				return err
			}
			before, err := l.skein("get", "pods", "-o", "json")
			if err != nil {
				return err
			}
			idle, err := l.agentLoad(2 * calmWindow)
			if err != nil {
				return err
			}
			f := figure{name: fmt.Sprintf("recovery from starvation: %d nodes, %d Pods", nodes, pods), unit: "s", goal: "30 s"}
			defer func() { b.report(f) }()
			for range b.runs {
				if err := l.starve(); err != nil {
					return err
				}
				took, err := l.awaitRecovery(nodes, pods, idle)
				if err != nil {
					return err
				}
				fmt.Fprintf(os.Stderr, "bench: recovered in %s s\n", number(seconds(took)))
				f.values = append(f.values, seconds(took))
			}
			after, err := l.skein("get", "pods", "-o", "json")
			f.baseline = fmt.Sprintf("%d containers restarted; idle CPU %s %%", countMissing(containerIDs(before), containerIDs(after)), number(idle))
			return err
		})
	}
}

// agentLoad returns the CPU usage of all agents during d, in percent of a core.
func (l *lab) agentLoad(d time.Duration) (float64, error) {
	before, err := l.agentTime()
	start := time.Now()
	sleep(l.ctx, d)
	after, afterErr := l.agentTime()
	return 100 * seconds(after-before) / seconds(time.Since(start)), errors.Join(err, afterErr, l.ctx.Err())
}

// leaderChanges counts how often the agents have lost or found a leader, according to their logs. A
// starved API could not report that.
func leaderChanges() int {
	logs, _ := agentLogs() // without logs, starve fails
	return strings.Count(logs, `msg="leader changed"`)
}

// starve starves all agents for starveFor, or longer until they have logged three changes of leader.
func (l *lab) starve() error {
	before := leaderChanges()
	if err := l.lab("starve"); err != nil {
		return err
	}
	sleep(l.ctx, starveFor-time.Second)
	err := l.until("wait for the loss of the leader", 2*time.Minute, func() (bool, error) {
		return sleep(l.ctx, time.Second) && leaderChanges() > before+2, nil
	})
	return errors.Join(err, l.lab("heal"))
}

// awaitRecovery returns the time until the cluster has recovered.
func (l *lab) awaitRecovery(nodes, pods int, idle float64) (took time.Duration, err error) {
	start := time.Now()
	err = l.until("wait for the recovery", 2*time.Minute, func() (bool, error) {
		all, err := l.nodes()
		ready, podsErr := l.ready()
		if all.leader == "" || all.ready < nodes || len(ready) < pods {
			sleep(l.ctx, time.Second)
			return false, errors.Join(fmt.Errorf("leader %q, %d ready nodes and %d ready Pods", all.leader, all.ready, len(ready)), err, podsErr)
		}
		changes := leaderChanges()
		took = time.Since(start)
		load, err := l.agentLoad(calmWindow)
		if err != nil || load > calmFactor*idle {
			return false, errors.Join(err, fmt.Errorf("the agents use %.1f%% of a core, and %.1f%% when idle", load, idle))
		}
		all, err = l.nodes()
		return all.ready == nodes && leaderChanges() == changes, err
	})
	return took, err
}
