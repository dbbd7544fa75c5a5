package main

import (
	"context"
	"fmt"
	"time"

	"github.com/skein-dev/skein/agent/lab/place"
)

const (
	drainedPods = 50
	drainBudget = `
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata: {name: web}
spec:
  minAvailable: 100%
  selector: {matchLabels: {app: web}}
`
)

// drainRate is the number of requests per second. It is low enough to leave CPU for starting Pods
// on the two cores that the lab's nodes share. 1,000 requests per second take a whole core and
// stall some Pods for seconds, even without a drain.
const drainRate = 200

// drains drains a node that runs all Pods of a Service under load. Then the leader transfers
// leadership, as it would before a shutdown.
func drains(ctx context.Context, b *bench) error {
	drained := figure{name: "drain of a node with 50 Pods under load", unit: "s"}
	handover := figure{name: "leader handover under load", unit: "s"}
	var lost []figure
	for range min(b.runs, 5) {
		err := b.withLab(ctx, 3, func(l *lab) error {
			ld, err := l.loadOneNode()
			if err != nil {
				return err
			}
			defer ld.end()
			took, err := timed(func() error { _, err := l.skein("node", "drain", "n3"); return err })
			if err != nil {
				return err
			}
			drained.values = append(drained.values, seconds(took))
			lost = append(lost, ld.lost("failed requests during the drain"))
			all, err := l.nodes()
			if err != nil {
				return err
			}
			if _, err := l.skein("node", "uncordon", "n3"); err != nil {
				return err
			}
			took, err = timed(func() error {
				_, err := l.skeind("handover", "--now", "--socket", "/run/skein/lab/"+labName+"/"+all.leader+"/skein.sock")
				return err
			})
			if err != nil {
				return err
			}
			ld.end()
			handover.values = append(handover.values, seconds(took))
			lost = append(lost, ld.lost("failed requests during the handover"))
			return nil
		})
		if err != nil {
			return err
		}
	}
	b.report(drained)
	b.report(handover)
	for _, f := range lost {
		b.report(f)
	}
	return nil
}

// loadOneNode puts all Pods of a Service on n3 and starts sending requests to them. Their
// disruption budget allows no disruption.
func (l *lab) loadOneNode() (*load, error) {
	if err := l.awaitNodes(3); err != nil {
		return nil, err
	}
	if _, err := l.skein("node", "cordon", "n1", "n2"); err != nil {
		return nil, err
	}
	if err := l.apply(drainBudget + "---\n" + fmt.Sprintf(shopManifest, "web", drainedPods, "10.96.77.1")); err != nil {
		return nil, err
	}
	if _, err := l.skein("node", "uncordon", "n1", "n2"); err != nil {
		return nil, err
	}
	ld := l.load(place.Node(labName, "n1"), "http://10.96.77.1/healthz", drainRate)
	err := l.until("wait for load", 10*time.Second, func() (bool, error) { return ld.count() > drainRate, nil })
	if err != nil {
		ld.end()
	}
	return ld, err
}
