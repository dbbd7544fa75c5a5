package main

import (
	"errors"
	"fmt"
	"strings"
	"time"

	"golang.org/x/sync/errgroup"
)

// slowdownRound is how long pgbench runs at a time, in seconds.
const slowdownRound = 15

// measureSlowdown compares pgbench during an action with pgbench alone. cleanUp runs between the two.
func (r *releaseBench) measureSlowdown(name string, action, cleanUp func() error) error {
	rate := figure{name: "pgbench during " + name + ": share of its rate", unit: "times", goal: "0.7", higherIsBetter: true}
	with := figure{name: "pgbench during " + name + ": longest transaction", unit: "ms", goal: "200 ms more"}
	without := figure{name: "pgbench without " + name + ": longest transaction", unit: "ms"}
	defer func() { // report partial results on failure
		for _, f := range []figure{rate, with, without} {
			r.b.report(f)
		}
	}()

	for range min(r.b.runs, 3) {
		during, err := r.pgbenchBeside(action)
		if err != nil {
			return err
		}
		if err := cleanUp(); err != nil {
			return err
		}

		baseline, err := r.pgbenchBeside(func() error {
			sleep(r.ctx, during.window)
			return nil
		})
		if err != nil {
			return err
		}

		rate.values = append(rate.values, during.rate()/baseline.rate())
		rate.baseline = number(baseline.rate()) + " tx/s without " + name
		with.values = append(with.values, millis(during.longest))
		without.values = append(without.values, millis(baseline.longest))
	}
	return nil
}

// A loadWindow describes the transactions of pgbench during an action.
type loadWindow struct {
	window       time.Duration
	transactions int
	longest      time.Duration // includes the transactions after the action, such as during its cleanup
}

func (w loadWindow) rate() float64 { return float64(w.transactions) / w.window.Seconds() }

// pgbenchBeside runs action during a round of pgbench. The window ends with the first of the two.
func (r *releaseBench) pgbenchBeside(action func() error) (loadWindow, error) {
	const warmUp = 3 * time.Second
	if err := r.inDatabase("psql", "-Xc", "CHECKPOINT"); err != nil {
		return loadWindow{}, err
	}

	var log string
	var load errgroup.Group
	load.Go(func() (err error) {
		script := fmt.Sprintf("cd /tmp && pgbench -h 127.0.0.1 -n -c 8 -j 2 -T %d -l >/dev/null && cat pgbench_log.* && rm pgbench_log.*", slowdownRound)
		log, err = r.skein("exec", "-n", productionShop.name, "deploy/db", "--", "sh", "-c", script)
		return err
	})

	sleep(r.ctx, warmUp)
	start := time.Now()
	actionErr := action()
	took := time.Since(start)
	if err := errors.Join(actionErr, load.Wait()); err != nil {
		return loadWindow{}, err
	}
	return parseLoadWindow(log, start, took)
}

// parseLoadWindow evaluates the transaction log of pgbench.
func parseLoadWindow(log string, start time.Time, took time.Duration) (w loadWindow, _ error) {
	for line := range strings.Lines(log) {
		var client, transaction, latency, script, epoch, micros int64
		if _, err := fmt.Sscan(line, &client, &transaction, &latency, &script, &epoch, &micros); err != nil {
			return w, fmt.Errorf("pgbench logged %q", line)
		}
		ended := time.Unix(epoch, micros*1000).Sub(start)
		if ended < 0 {
			continue
		}

		w.window = max(w.window, min(ended, took))
		w.longest = max(w.longest, time.Duration(latency)*time.Microsecond)
		if ended <= took {
			w.transactions++
		}
	}
	if w.transactions == 0 {
		return w, errors.New("pgbench has committed nothing")
	}
	return w, nil
}
