package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"regexp"
	"slices"
	"strings"
	"time"

	"github.com/skein-dev/skein/agent/lab/place"
)

// The volume size that the goals assume.
const (
	volumeFiles = 10_000
	fileKB      = 105 // 1 GB in total
	changeEvery = 50  // one file in 50 (20 MB) is rewritten during replication
)

const volumeManifest = `
apiVersion: v1
kind: PersistentVolumeClaim
metadata: {name: data}
spec: {accessModes: [ReadWriteOncePod], resources: {requests: {storage: 2Gi}}}
---
apiVersion: apps/v1
kind: Deployment
metadata: {name: keep}
spec:
  strategy: {type: Recreate}
  selector: {matchLabels: {app: keep}}
  template:
    metadata: {labels: {app: keep}}
    spec:
      containers:
      - name: main
        image: "skein/demo:v1"
        args: [lines, /data]
        ports: [{containerPort: 8080}]
        readinessProbe: {httpGet: {path: /healthz, port: 8080}, periodSeconds: 1}
        volumeMounts: [{name: data, mountPath: /data}]
      volumes: [{name: data, persistentVolumeClaim: {claimName: data}}]
---
apiVersion: v1
kind: Service
metadata: {name: keep}
spec: {clusterIP: 10.96.77.2, selector: {app: keep}, ports: [{port: 80, targetPort: 8080}]}
`

// appURL is the address of the stateful demo program.
const appURL = "http://10.96.77.2"

// volumes measures how replication, moves and node loss affect a program with 1 GB in 10,000 files.
// It also counts acknowledged lines that are lost.
func volumes(ctx context.Context, b *bench) error {
	return errors.Join(
		b.withLab(ctx, 3, func(l *lab) error { return b.measureMoves(l) }),
		b.measureFailover(ctx),
	)
}

// startApp starts the program and writes its files.
func (l *lab) startApp() error {
	if err := errors.Join(l.awaitNodes(3), l.apply(volumeManifest, "--timeout", "3m")); err != nil {
		return err
	}
	return l.writeFiles(1)
}

// measureMoves replicates and moves the volume, drains its node and cuts the node's power.
func (b *bench) measureMoves(l *lab) error {
	frozen := figure{name: "freeze for replication, 20 MB changing", unit: "ms", goal: "p99 250 ms"}
	restarted := figure{name: "restart of a program with a volume: downtime", unit: "s"}
	moved := figure{name: "move of 1 GB in 10,000 files: downtime", unit: "s", goal: "restart + 1 s"}
	drained := figure{name: "drain: acknowledged lines lost", unit: "lines", goal: "0"}
	cut := figure{name: "power loss and restart: acknowledged lines lost", unit: "lines", goal: "0"}
	defer func() { // report partial results on failure
		for _, f := range []figure{frozen, restarted, moved, drained, cut} {
			b.report(f)
		}
	}()
	if err := l.startApp(); err != nil {
		return err
	}
	if _, err := l.copyVolume(); err != nil { // the first sync is a full copy
		return err
	}
	for range b.runs {
		ms, err := l.copyWhileChanging()
		if err != nil {
			return err
		}
		frozen.values = append(frozen.values, ms)
	}
	for range min(b.runs, 20) {
		for _, step := range []struct {
			f       *figure
			command []string
		}{{&restarted, []string{"restart", "deploy/keep"}}, {&moved, []string{"volume", "move", "data"}}} {
			downtime, err := l.downtime(step.command...)
			if err != nil {
				return err
			}
			step.f.values = append(step.f.values, seconds(downtime))
		}
		for _, step := range []struct {
			f  *figure
			do func(node string) error
		}{{&drained, l.drainData}, {&cut, l.cutPower}} {
			lost, err := l.lostWhile(step.do)
			if err != nil {
				return err
			}
			step.f.values = append(step.f.values, float64(lost))
		}
	}
	return nil
}

// measureFailover permanently powers off the volume's node, in a new lab for each run.
func (b *bench) measureFailover(ctx context.Context) error {
	failover := figure{name: "failover of 1 GB: request to first write", unit: "s", goal: "2 s"}
	early := figure{name: "failover: lines lost before the reported time", unit: "lines", goal: "0"}
	defer func() {
		b.report(failover)
		b.report(early)
	}()
	for range min(b.runs, 5) {
		err := b.withLab(ctx, 3, func(l *lab) error {
			if err := l.startApp(); err != nil {
				return err
			}
			took, lost, err := l.takeOver()
			if err != nil {
				return err
			}
			failover.values = append(failover.values, seconds(took))
			early.values = append(early.values, float64(lost))
			return nil
		})
		if err != nil {
			return err
		}
	}
	return nil
}

// owner returns the node that runs the program.
func (l *lab) owner() (string, error) {
	p, err := l.onlyPod()
	return p.node, err
}

// onlyPod waits until exactly one Pod is ready, and returns it. After a node failure, a Pod's status
// can lag behind the Pod.
func (l *lab) onlyPod() (only pod, err error) {
	err = l.until("wait for one ready Pod", 30*time.Second, func() (bool, error) {
		pods, err := l.ready()
		if err != nil || len(pods) != 1 {
			return false, errors.Join(err, fmt.Errorf("%d Pods are ready", len(pods)))
		}
		only = pods[0]
		return true, nil
	})
	return only, err
}

// otherNode returns a node other than the given ones, for use as a client.
func otherNode(nodes ...string) string {
	for _, n := range []string{"n1", "n2"} {
		if !slices.Contains(nodes, n) {
			return n
		}
	}
	return "n3"
}

// writeFiles makes the program rewrite some of its files: all if every is 1, half if it is 2, etc.
func (l *lab) writeFiles(every int) error {
	node, err := l.owner()
	if err != nil {
		return err
	}
	client := place.Node(labName, otherNode(node)).Client(false)
	client.Timeout = 5 * time.Minute
	return postFiles(l.ctx, client, every)
}

func postFiles(ctx context.Context, client *http.Client, every int) error {
	req, err := http.NewRequestWithContext(ctx, http.MethodPost, fmt.Sprintf("%s/files?n=%d&kb=%d&every=%d", appURL, volumeFiles, fileKB, every), http.NoBody)
	if err != nil {
		return err
	}
	res, err := client.Do(req)
	if err != nil {
		return err
	}
	body, err := io.ReadAll(res.Body)
	_ = res.Body.Close()
	if err == nil && res.StatusCode != http.StatusOK {
		err = fmt.Errorf("write files: %s", body)
	}
	return err
}

var freezeTimePattern = regexp.MustCompile(`were frozen for ([0-9.]+[µm]?s)`)

// copyVolume replicates the volume now and returns how long the Pod was frozen, in milliseconds.
func (l *lab) copyVolume() (float64, error) {
	out, err := l.skein("volume", "copy", "data")
	if err != nil {
		return 0, err
	}
	match := freezeTimePattern.FindStringSubmatch(out)
	if match == nil {
		return 0, fmt.Errorf("the output of volume copy does not include the freeze time: %s", out)
	}
	took, err := time.ParseDuration(match[1])
	return millis(took), err
}

// copyWhileChanging replicates the volume while the program repeatedly writes 20 MB.
func (l *lab) copyWhileChanging() (float64, error) {
	node, err := l.owner()
	if err != nil {
		return 0, err
	}
	client := place.Node(labName, otherNode(node)).Client(false)
	client.Timeout = time.Minute
	ctx, stop := context.WithCancel(l.ctx)
	done := make(chan error, 1)
	go func() {
		for {
			if err := postFiles(ctx, client, changeEvery); err != nil {
				if ctx.Err() != nil {
					err = nil
				}
				done <- err
				return
			}
		}
	}()
	ms, err := l.copyVolume()
	stop()
	return ms, errors.Join(err, <-done)
}

// downtime writes lines while a command runs, and returns the longest gap between two lines.
func (l *lab) downtime(command ...string) (time.Duration, error) {
	node, err := l.owner()
	if err != nil {
		return 0, err
	}
	s := l.writeLines(otherNode(node))
	defer s.end()
	if err := l.until("wait for lines", 30*time.Second, func() (bool, error) { return s.count() > 20, nil }); err != nil {
		return 0, err
	}
	start := time.Now()
	if _, err := l.skein(command...); err != nil {
		return 0, err
	}
	after := s.count()
	if err := l.until("wait for more lines", 30*time.Second, func() (bool, error) { return s.count() > after+20, nil }); err != nil {
		return 0, err
	}
	s.end()
	return s.pause(start), s.checkNoLoss()
}

// lostWhile calls do with the volume's node and returns the number of acknowledged lines that were
// lost.
func (l *lab) lostWhile(do func(node string) error) (int, error) {
	node, err := l.owner()
	if err != nil {
		return 0, err
	}
	s := l.writeLines(otherNode(node))
	defer s.end()
	if err := l.until("wait for lines", 30*time.Second, func() (bool, error) { return s.count() > 50, nil }); err != nil {
		return 0, err
	}
	if err := do(node); err != nil {
		return 0, err
	}
	after := s.count()
	if err := l.until("wait for more lines", time.Minute, func() (bool, error) { return s.count() > after+20, nil }); err != nil {
		return 0, err
	}
	s.end()
	return s.lost(time.Time{}), nil
}

func (l *lab) drainData(node string) error {
	_, err := l.skein("node", "drain", node, "--move-volumes", "--timeout", "3m")
	if err == nil {
		_, err = l.skein("node", "uncordon", node)
	}
	return err
}

func (l *lab) cutPower(node string) error {
	if err := l.lab("kill", node); err != nil {
		return err
	}
	if err := l.restore(node); err != nil {
		return err
	}
	return l.awaitNodes(3)
}

var replicaTimePattern = regexp.MustCompile(`is from (\d{4}-\d\d-\d\d \d\d:\d\d:\d\d) UTC`)

// takeOver powers off the volume's node and fails over to the replica. It returns the time from the
// failover request to the first write, and the number of lost lines that were acknowledged before
// the replica's reported time.
func (l *lab) takeOver() (took time.Duration, lost int, err error) {
	victim, err := l.owner()
	if err != nil {
		return 0, 0, err
	}
	s := l.writeLines(otherNode(victim))
	defer s.end()
	if _, err := l.copyVolume(); err != nil {
		return 0, 0, err
	}
	time.Sleep(time.Second) // accept lines that the replica lacks
	requested, replicaTime, err := l.failOver(victim)
	if err != nil {
		return 0, 0, err
	}
	if err := l.until("wait for lines after the failover", time.Minute, func() (bool, error) { return s.last().After(requested), nil }); err != nil {
		return 0, 0, err
	}
	s.end()
	return s.first(requested).Sub(requested), s.lost(replicaTime), nil
}

// failOver powers off a node and fails its volume over. It returns the time of the failover request
// and the replica's reported time.
func (l *lab) failOver(victim string) (requested, replicaTime time.Time, err error) {
	if err := l.lab("kill", victim); err != nil {
		return requested, replicaTime, err
	}
	err = l.until("wait for the loss of "+victim, time.Minute, func() (bool, error) {
		out, err := l.skein("get", "node", victim, "-o", `jsonpath={.status.conditions[?(@.type=="Ready")].reason}`)
		return strings.TrimSpace(out) == "NodeLost", err
	})
	if err != nil {
		return requested, replicaTime, err
	}
	requested = time.Now()
	out, err := l.skein("volume", "failover", "data", "--node-is-off")
	if err != nil {
		return requested, replicaTime, err
	}
	match := replicaTimePattern.FindStringSubmatch(out)
	if match == nil {
		return requested, replicaTime, fmt.Errorf("the failover response does not include the replica's time: %s", out)
	}
	replicaTime, err = time.Parse(time.DateTime, match[1])
	return requested, replicaTime, err
}
