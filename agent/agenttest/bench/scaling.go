package main

import (
	"context"
	"fmt"
	"time"

	"github.com/skein-dev/skein/agent/lab/place"
)

// Each request takes 10 ms of CPU time, and each Pod is limited to 5% of a core. Two Pods therefore
// handle the base load at the autoscaler's target utilization, and five times that load saturates
// more than five Pods.
const (
	baseRate      = 5 // requests per second
	busyRate      = 5 * baseRate
	busyPods      = 6
	scaledTimeout = time.Minute

	scaledManifest = `
apiVersion: apps/v1
kind: Deployment
metadata: {name: web}
spec:
  replicas: 2
  selector: {matchLabels: {app: web}}
  template:
    metadata: {labels: {app: web}}
    spec:
      containers:
      - name: web
        image: skein/demo:v1
        readinessProbe: {httpGet: {path: /healthz, port: 8080}}
        resources: {requests: {cpu: 50m}, limits: {cpu: 50m}}
---
apiVersion: v1
kind: Service
metadata: {name: web}
spec:
  clusterIP: 10.96.77.1
  selector: {app: web}
  ports: [{port: 80, targetPort: 8080}]
---
apiVersion: autoscaling/v2
kind: HorizontalPodAutoscaler
metadata: {name: web}
spec:
  scaleTargetRef: {apiVersion: apps/v1, kind: Deployment, name: web}
  minReplicas: 2
  maxReplicas: 12
  metrics:
  - type: Resource
    resource: {name: cpu, target: {type: Utilization, averageUtilization: 50}}
  behavior: {scaleDown: {stabilizationWindowSeconds: 6}}
`
)

// scaling increases the load on a web server fivefold and then reduces it again.
func scaling(ctx context.Context, b *bench) error {
	up := figure{name: "load × 5 on a CPU-limited server: enough Pods ready", unit: "s", goal: "5 s, max 10 s"}
	lost := figure{name: "failed requests while scaling down", unit: "requests", goal: "0"}
	err := b.withLab(ctx, 3, func(l *lab) error {
		if err := l.awaitNodes(3); err != nil {
			return err
		}
		if err := l.apply(scaledManifest); err != nil {
			return err
		}
		w, err := l.followPods("n1")
		if err != nil {
			return err
		}
		defer w.stop()
		every := func(pod) bool { return true }
		const url = "http://10.96.77.1/burn?ms=10"
		for range b.runs {
			busy := l.load(place.Node(labName, "n1"), url, busyRate)
			took, err := timed(func() error { return w.await(scaledTimeout, every, func(n int) bool { return n >= busyPods }) })
			busy.end()
			if err != nil {
				return err
			}
			up.values = append(up.values, seconds(took))
			base := l.load(place.Node(labName, "n1"), url, baseRate)
			err = w.await(scaledTimeout, every, func(n int) bool { return n == 2 })
			base.end()
			if err != nil {
				return err
			}
			lost.values = append(lost.values, base.lost("").values...)
		}
		return nil
	})
	if err != nil {
		return fmt.Errorf("scale a web server: %w", err)
	}
	b.report(up)
	b.report(lost)
	return nil
}
