package main

import (
	"context"
	"errors"
	"fmt"
	"net"
	"net/http"
	"os/exec"
	"strings"
	"time"

	"github.com/skein-dev/skein/agent/lab/place"
	"github.com/skein-dev/skein/agent/object/release"
)

const (
	trialHost   = "shop.example.com"
	trialOrders = "http://" + trialHost + "/orders"

	goodWeb     = "exec python3 /shop.py"
	crashingWeb = "python3 /shop.py 'drop table orders'; exit 1"

	exitUndone = 4 // of "skein apply"
)

// trialProject runs the shop of the drill behind the router. The arguments are a version and the
// script of the web service.
const trialProject = `
services:
  web:
    image: python:3.11
    command: [sh, -c, %[2]q]
    init: true
    restart: unless-stopped
    environment: {VERSION: "%[1]d"}
    expose: [8000]
    labels: {skein.dev/host: ` + trialHost + `, skein.dev/tls: "off"}
    volumes: ["./shop.py:/shop.py:ro", "uploads:/uploads"]
    healthcheck: {test: [CMD, bash, -c, "</dev/tcp/127.0.0.1/8000"]}
    depends_on: {migrate: {condition: service_completed_successfully}}
  migrate:
    image: python:3.11
    command: [python3, /shop.py, "select %[1]d"]
    volumes: ["./shop.py:/shop.py:ro"]
    depends_on: {db: {condition: service_healthy}}
` + shopDatabase + `
    restart: unless-stopped
    healthcheck: {test: "pg_isready -h localhost"}
    volumes: ["data:/var/lib/postgresql"]
volumes:
  data:
  uploads:
`

// A trialBench is a shop that takes orders during its trials.
type trialBench struct {
	*outageBench
	version int
	// The times in which the programs start and stop without skein.
	database, shop time.Duration
}

func newTrialBench(l *lab) *trialBench {
	dial := func(ctx context.Context, network, _ string) (net.Conn, error) {
		return place.Node(labName, "switch").Dial(ctx, network, releaseAddress+":80")
	}
	client := &http.Client{Timeout: outageTimeout, Transport: &http.Transport{DialContext: dial, DisableKeepAlives: true}}
	return &trialBench{outageBench: &outageBench{lab: l, customer: &shopCustomer{client: client}}}
}

// trials measures the pause of a trial that passes, and of one that is undone.
func trials(ctx context.Context, b *bench) error {
	return b.withLab(ctx, 3, func(l *lab) error {
		t := newTrialBench(l)
		if err := t.openShop(fmt.Sprintf(trialProject, t.version, goodWeb)); err != nil {
			return err
		}
		if err := t.timePrograms(); err != nil {
			return err
		}

		// The shop's program runs as the migration and as the web service. An undo starts both services again.
		restart := t.database + 2*t.shop
		if err := t.measureTrials("trial that passes", goodWeb, restart+release.DefaultSettle, "5 s"); err != nil {
			return err
		}
		return t.measureTrials("trial that is undone", crashingWeb, restart+t.database+t.shop, "10 s")
	})
}

// timePrograms runs a second instance of each program in its container, from its start to its exit.
func (t *trialBench) timePrograms() (err error) {
	t.database, err = t.timeIn("db", "initdb /tmp/second", "postgres --single -D /tmp/second postgres")
	if err != nil {
		return err
	}
	t.shop, err = t.timeIn("web", "true", "python3 /shop.py 'select 1'")
	return err
}

func (t *trialBench) timeIn(service, setUp, command string) (time.Duration, error) {
	script := fmt.Sprintf("%s &>/dev/null; TIMEFORMAT=%%Rs; { time %s </dev/null &>/dev/null; } 2>&1", setUp, command)
	out, err := t.skein("exec", "-n", outageNamespace, "deploy/"+service, "--", "bash", "-ec", script)
	if err != nil {
		return 0, err
	}
	return time.ParseDuration(strings.TrimSpace(out))
}

// measureTrials tries versions of the web service. own is the part of a pause that skein does not add.
func (t *trialBench) measureTrials(name, script string, own time.Duration, goal string) error {
	pause := figure{name: name + ": longest wait of an order", unit: "s"}
	added := figure{name: name + ": added by skein", unit: "s", goal: goal, baseline: number(seconds(own)) + " s of its own"}
	failed := figure{name: name + ": failed orders", unit: "failed", goal: "0"}
	defer func() { // report partial results on failure
		for _, f := range []figure{pause, added, failed} {
			t.b.report(f)
		}
	}()

	for range t.b.runs {
		if _, err := t.awaitInSync(2, 1); err != nil {
			return err
		}
		t.version++
		got, err := t.measureTrial(fmt.Sprintf(trialProject, t.version, script), script == goodWeb)
		if err != nil {
			return err
		}
		pause.values = append(pause.values, seconds(got.longestWait))
		added.values = append(added.values, seconds(got.longestWait-own))
		failed.values = append(failed.values, float64(got.failed))
	}
	return nil
}

// measureTrial prints the timeline of one trial, and checks that the shop has all acknowledged orders.
func (t *trialBench) measureTrial(project string, good bool) (got shopDowntime, _ error) {
	events, err := t.startTimeline(releaseNode, outageNamespace)
	if err != nil {
		return got, err
	}

	start, err := t.tryDuringOrders(project, good)
	events.stop()
	if err != nil {
		return got, err
	}
	got = t.customer.downtime(start, events)
	events.print(start)

	lost, err := t.customer.countLost(t.ctx, trialOrders)
	if lost > 0 {
		return got, fmt.Errorf("%d acknowledged orders are lost", lost)
	}
	return got, err
}

func (t *trialBench) tryDuringOrders(project string, good bool) (start time.Time, _ error) {
	stopOrders := t.customer.start(t.ctx, trialOrders)
	defer stopOrders()
	if err := t.awaitOrders(time.Now()); err != nil {
		return start, err
	}

	start = time.Now()
	err := t.applyShop(project, "--trial")
	exit, exited := errors.AsType[*exec.ExitError](err)
	undone := exited && exit.ExitCode() == exitUndone
	switch {
	case good && err != nil:
		return start, err
	case !good && !undone:
		return start, errors.Join(errors.New("the bad version was not undone"), err)
	}
	return start, t.awaitOrders(time.Now())
}
