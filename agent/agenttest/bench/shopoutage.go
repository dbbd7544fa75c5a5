package main

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"slices"
	"strings"
	"time"

	"github.com/vishvananda/netlink"

	"github.com/skein-dev/skein/agent/lab/place"
)

const (
	outageNamespace = "shop"
	outagePort      = "8101"
	// outageTimeout bounds the wait for orders after a cut.
	outageTimeout = 2 * time.Minute
	// ordersAround is the number of orders that must succeed before and after a cut.
	ordersAround = 30
	// loopsPerCore is the number of busy loops for each core of a busy host.
	loopsPerCore = 2
)

// outageProject runs the shop of the drill, and has no keys of skein. Like many web frameworks, the
// web service exits if it cannot connect to the database when it starts.
const outageProject = `
services:
  web:
    image: python:3.11
    command: [bash, -c, "</dev/tcp/db/5432 && exec python3 /shop.py"]
    init: true
    restart: unless-stopped
    ports: ["` + outagePort + `:8000"]
    volumes: ["./shop.py:/shop.py:ro", "uploads:/uploads"]
    healthcheck: {test: [CMD, bash, -c, "</dev/tcp/127.0.0.1/8000"], interval: 30s, timeout: 10s, retries: 3}
    depends_on: {db: {condition: service_healthy}}
` + shopDatabase + `
    restart: unless-stopped
    healthcheck: {test: "pg_isready -h localhost", interval: 10s, timeout: 5s, retries: 5}
    volumes: ["data:/var/lib/postgresql"]
volumes:
  data:
  uploads:
`

// An outageCut describes a node that loses its power.
type outageCut struct {
	name            string
	db, web, leader bool // what the node runs
}

// outageCuts alternate between followers and the leader. A new leader has no flapping points, so no
// node is lost more than lossesPerNode times under one leader.
var outageCuts = []outageCut{
	{name: "database", db: true},
	{name: "database and leader", db: true, leader: true},
	{name: "web service", web: true},
	{name: "web service and leader", web: true, leader: true},
	{name: "database and web service", db: true, web: true},
}

// An outageBench is a shop whose volumes are mirrored by default.
type outageBench struct {
	*lab
	customer *shopCustomer
	losses   map[string]int // by node, since the last loss of a leader
	lost     figure
}

// shopOutage measures the time from a power cut to a customer's next order.
func shopOutage(ctx context.Context, b *bench) error {
	return b.withLab(ctx, 3, func(l *lab) error {
		o := &outageBench{
			lab: l, customer: newShopCustomer(), losses: map[string]int{},
			lost: figure{name: "shop: acknowledged orders lost", unit: "lost", goal: "0"},
		}
		if err := o.openShop(outageProject); err != nil {
			return err
		}

		defer func() { b.report(o.lost) }()
		if err := o.measure("idle", 0, "p50 5 s, max 10 s"); err != nil {
			return err
		}
		return o.measure("busy", loopsPerCore*runtime.NumCPU(), "max 20 s")
	}, "--disk", "12G")
}

func (o *outageBench) openShop(project string) error {
	if err := o.mirrorByDefault(); err != nil {
		return err
	}
	for _, image := range []string{"postgres:15", "python:3.11"} {
		program, _, _ := strings.Cut(image, ":")
		if _, err := o.skein("image", "import", filepath.Join(".cache", "images", program+".tar")); err != nil {
			return err
		}
		if err := o.unpackEverywhere(image); err != nil {
			return err
		}
	}
	return o.applyShop(project)
}

func (o *outageBench) applyShop(project string, flags ...string) error {
	code, err := os.ReadFile(filepath.Join("docs", "examples", "drill", "shop.py"))
	if err != nil {
		return err
	}
	dir := filepath.Join(o.b.dir, "shop-outage")
	if err := os.MkdirAll(dir, 0o700); err != nil {
		return err
	}
	for name, content := range map[string][]byte{"shop.py": code, "compose.yaml": []byte(project)} {
		if err := os.WriteFile(filepath.Join(dir, name), content, 0o600); err != nil {
			return err
		}
	}

	args := []string{"apply", "-f", filepath.Join(dir, "compose.yaml"), "-p", outageNamespace, "--timeout", "5m"}
	_, err = o.skein(append(args, flags...)...)
	return err
}

// measure runs each cut, beside a number of busy loops.
func (o *outageBench) measure(host string, loops int, goal string) error {
	next := make([]figure, len(outageCuts))
	for i, cut := range outageCuts {
		next[i] = figure{name: host + ": " + cut.name + " lost: next order", unit: "s"}
	}
	all := figure{name: host + ": any node lost: next order", unit: "s", goal: goal}
	slowest := figure{name: host + ": longest wait for a response or an error", unit: "s"}
	defer func() { // report partial results on failure
		for _, f := range slices.Concat(next, []figure{all, slowest}) {
			o.b.report(f)
		}
	}()

	for range o.b.runs {
		for i, cut := range outageCuts {
			victim, err := o.arrange(cut)
			if err != nil {
				return err
			}
			fmt.Fprintf(os.Stderr, "bench: %s: power cut of %s (%s)\n", host, victim, cut.name)

			got, err := o.loseNode(victim, loops)
			if err != nil {
				return err
			}
			next[i].values = append(next[i].values, seconds(got.untilNext))
			all.values = append(all.values, seconds(got.untilNext))
			slowest.values = append(slowest.values, seconds(got.longestWait))

			if err := o.restore(victim); err != nil {
				return err
			}
		}
	}
	return nil
}

// arrange chooses a node for a cut, and moves the services on or off that node.
func (o *outageBench) arrange(cut outageCut) (victim string, err error) {
	if err := o.awaitNodes(3); err != nil {
		return "", err
	}
	all, err := o.nodes()
	if err != nil {
		return "", err
	}

	if cut.leader {
		victim = all.leader
		clear(o.losses)
	} else {
		victim = otherNode(all.leader)
		if second := otherNode(all.leader, victim); o.losses[second] < o.losses[victim] {
			victim = second
		}
	}
	o.losses[victim]++

	if err := o.moveService("db", "data", victim, cut.db); err != nil {
		return "", err
	}
	if err := o.moveService("web", "uploads", victim, cut.web); err != nil {
		return "", err
	}
	if _, err := o.awaitInSync(2, 1); err != nil {
		return "", err
	}

	after, err := o.nodes()
	if err == nil && after.leader != all.leader {
		err = fmt.Errorf("the leader changed from %s to %s without a failure", all.leader, after.leader)
	}
	return victim, err
}

// moveService moves a service and its claim on or off a node, unless that is unnecessary.
func (o *outageBench) moveService(service, claim, node string, on bool) error {
	if _, err := o.awaitInSync(2, 1); err != nil {
		return err
	}
	out, err := o.skein("get", "pods", "-n", outageNamespace, "-l", "app="+service, "-o", "jsonpath={.items[*].spec.nodeName}")
	if err != nil {
		return err
	}
	if isOn := strings.TrimSpace(out) == node; isOn == on {
		return nil
	}

	args := []string{"volume", "move", claim, "-n", outageNamespace}
	if on {
		args = append(args, "--to", node)
	}
	_, err = o.skein(args...)
	return err
}

// loseNode cuts a node's power while the customer orders through another node. It prints a timeline,
// and checks that the shop has all acknowledged orders.
func (o *outageBench) loseNode(victim string, loops int) (shopDowntime, error) {
	survivor := otherNode(victim)
	address, err := o.nodeAddress(survivor)
	if err != nil {
		return shopDowntime{}, err
	}
	url := "http://" + address + ":" + outagePort + "/orders"

	events, err := o.startTimeline(survivor, outageNamespace)
	if err != nil {
		return shopDowntime{}, err
	}
	defer events.stop()

	cutAt, err := o.cutDuringOrders(victim, url, loops)
	events.stop()
	if cutAt.IsZero() {
		return shopDowntime{}, err
	}

	got := o.customer.downtime(cutAt, events)
	events.addAgentLogs(victim)
	events.addContainerLog(o.lab, outageNamespace, "db", `LOG: +(starting|redo|database system)`)
	events.print(cutAt)
	if err != nil {
		return got, err
	}

	lost, err := o.customer.countLost(o.ctx, url)
	if err != nil {
		return got, err
	}
	o.lost.values = append(o.lost.values, float64(lost))
	if lost > 0 {
		return got, fmt.Errorf("%d acknowledged orders are lost", lost)
	}
	return got, nil
}

// cutDuringOrders returns when orders succeed again. cutAt is zero if the power was not cut.
func (o *outageBench) cutDuringOrders(victim, url string, loops int) (cutAt time.Time, err error) {
	stopOrders := o.customer.start(o.ctx, url)
	defer stopOrders()
	if err := o.awaitOrders(time.Now()); err != nil {
		return cutAt, err
	}

	stopLoops, err := startBusyLoops(o.ctx, loops)
	defer stopLoops()
	if err != nil {
		return cutAt, err
	}
	sleep(o.ctx, time.Second+rand.N(time.Second)) // a random point between two heartbeats

	// The command would disconnect the node too, but at an unknown time.
	err = place.Node(labName, "switch").Do(func() error {
		link, err := netlink.LinkByName(victim)
		if err != nil {
			return err
		}
		return netlink.LinkSetDown(link)
	})
	if err != nil {
		return cutAt, fmt.Errorf("disconnect %s: %w", victim, err)
	}
	cutAt = time.Now()

	killErr := o.lab.lab("kill", victim)
	return cutAt, errors.Join(killErr, o.awaitOrders(cutAt))
}

func (o *outageBench) awaitOrders(sentAfter time.Time) error {
	return o.until("wait for orders", outageTimeout, func() (bool, error) {
		sleep(o.ctx, orderInterval)
		return o.customer.countAcked(sentAfter) >= ordersAround, nil
	})
}

// startBusyLoops starts processes that only use CPU time. The caller must call stop, even after an
// error.
func startBusyLoops(ctx context.Context, count int) (stop func(), err error) {
	ctx, cancel := context.WithCancel(ctx)
	var started []*exec.Cmd
	stop = func() {
		cancel()
		for _, cmd := range started {
			_ = cmd.Wait() // it was killed
		}
	}

	// The limit ends a loop even if this process is killed.
	script := fmt.Sprintf("ulimit -t %.0f; while :; do :; done", outageTimeout.Seconds())
	for range count {
		cmd := exec.CommandContext(ctx, "sh", "-c", script)
		if err := cmd.Start(); err != nil {
			return stop, err
		}
		started = append(started, cmd)
	}
	return stop, nil
}
