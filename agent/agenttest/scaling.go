package agenttest

import (
	"context"
	"fmt"
	"math"
	"math/rand/v2"
	"strings"
	"sync"
	"time"

	appsv1 "k8s.io/api/apps/v1"
	autoscalingv2 "k8s.io/api/autoscaling/v2"
	corev1 "k8s.io/api/core/v1"

	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/autoscaling"
	"github.com/skein-dev/skein/consensus/state"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
	"github.com/skein-dev/skein/runtime/container"
)

// scaled is an autoscaled Deployment that users also scale manually and update.
const (
	scaled            = "scaled"
	scaledMaxReplicas = 12
	scaledCores       = 0.005 // target usage per Pod: half of its request
	// scaledFinalLoad is the final load, expressed as the number of Pods that it requires. With
	// either 9 or 10 replicas, the load stays within the autoscaler's tolerance despite noise.
	scaledFinalLoad = 9.3
)

func scaledManifest(version int) []byte {
	return []byte(strings.Replace(string(deployment(scaled, 2, version)), "        resources:\n",
		"        readinessProbe: {exec: {command: [\"true\"]}, periodSeconds: 10}\n        resources:\n", 1))
}

func autoscalerManifest() []byte {
	return fmt.Appendf(nil, `apiVersion: autoscaling/v2
kind: HorizontalPodAutoscaler
metadata: {name: %[1]s}
spec:
  scaleTargetRef: {apiVersion: apps/v1, kind: Deployment, name: %[1]s}
  maxReplicas: %[2]d
  metrics:
  - type: Resource
    resource: {name: cpu, target: {type: Utilization, averageUtilization: 50}}
  behavior: {scaleDown: {stabilizationWindowSeconds: 8}}
`, scaled, scaledMaxReplicas)
}

// A loadModel computes the load on the autoscaled Deployment as a function of virtual time, and the
// resulting CPU usage of its Pods.
type loadModel struct {
	cluster *Cluster

	mu          sync.Mutex
	random      *rand.Rand
	start       time.Time
	steadySince time.Time                // when the load became constant, or zero
	used        map[string]time.Duration // by UID
	sampledAt   map[string]time.Time
	idle        time.Time // when a Pod that had no load was last sampled
}

func newLoadModel(c *Cluster, seed uint64) *loadModel {
	return &loadModel{cluster: c, random: rand.New(rand.NewPCG(seed, 50)), start: time.Now(), used: map[string]time.Duration{}, sampledAt: map[string]time.Time{}}
}

// pods returns the number of Pods that the load requires at a given time, without noise. The load
// is a sine wave with a period of 40s.
func (load *loadModel) pods(at time.Time) float64 {
	if !load.steadySince.IsZero() && !at.Before(load.steadySince) {
		return scaledFinalLoad
	}
	return 5 + 4*math.Sin(2*math.Pi*at.Sub(load.start).Seconds()/40)
}

// holdSteady makes the load constant from now on.
func (load *loadModel) holdSteady() {
	load.mu.Lock()
	defer load.mu.Unlock()
	load.steadySince = time.Now()
}

// steadyFor returns how long the load has been constant.
func (load *loadModel) steadyFor() time.Duration {
	load.mu.Lock()
	defer load.mu.Unlock()
	return time.Since(load.steadySince)
}

// cpu returns a Pod's cumulative CPU time. The load is shared by the ready Pods that are not
// terminating.
func (load *loadModel) cpu(uid string) time.Duration {
	ready := 0
	serving := false
	if store := load.cluster.stores.latest(); store != nil {
		for _, row := range store.List(object.KindPod, "", object.LabelIndex("app", scaled)) {
			if p, err := read[corev1.Pod](row); err == nil && isReady(p) && p.DeletionTimestamp == nil {
				ready++
				serving = serving || string(p.UID) == uid
			}
		}
	}
	load.mu.Lock()
	defer load.mu.Unlock()
	now := time.Now()
	if last, known := load.sampledAt[uid]; known && serving {
		amplitude := 0.1
		if !load.steadySince.IsZero() {
			amplitude = 0.05 // more could exceed the autoscaler's tolerance at scaledFinalLoad
		}
		noise := 1 + amplitude*(2*load.random.Float64()-1)
		load.used[uid] += time.Duration(load.pods(now) * noise * scaledCores / float64(ready) * float64(now.Sub(last)))
	}
	if !serving {
		load.idle = now
	}
	load.sampledAt[uid] = now
	return load.used[uid]
}

// Usage returns container usage, with CPU time taken from the load model.
func (d *driver) Usage(ctx context.Context, pods ...string) ([]container.Usage, error) {
	if err := d.proc.enter(); err != nil {
		return nil, err
	}
	list, err := d.Driver.Usage(ctx, pods...)
	load := d.proc.machine.cluster.load.Load()
	for i := range list {
		if load != nil && len(pods) > 0 { // only the autoscaler asks for specific Pods
			list[i].CPU = load.cpu(list[i].ID.Pod)
		}
	}
	return list, err
}

// scale scales the Deployment manually and applies new versions whose manifests set a different
// replica count.
func (u *users) scale(ctx context.Context, random *rand.Rand, number int) {
	for ctx.Err() == nil {
		u.call(ctx, random, number, func(ctx context.Context, p *apiClient) {
			var err error
			var action string
			switch random.IntN(20) {
			case 0:
				n := 1 + random.IntN(scaledMaxReplicas)
				action = fmt.Sprintf("scaled to %d", n)
				_, err = p.Patch(ctx, &skeinv1.PatchRequest{
					Object: &skeinv1.ObjectRef{Kind: "deployment", Name: scaled}, MergePatch: fmt.Appendf(nil, `{"spec":{"replicas":%d}}`, n),
				})
			case 1:
				version := 1 + random.IntN(3)
				action = fmt.Sprintf("applied v%d", version)
				_, err = p.Apply(ctx, &skeinv1.ApplyRequest{Manifest: scaledManifest(version)})
			default:
				return
			}
			u.cluster.trace.add("user", "%d %s: %s: %v", number, scaled, action, err)
		})
	}
}

// maxLoadAge is the maximum age of the load on which a scaling decision is based. The load is
// sampled every two seconds, a change must persist for three seconds, and faults can delay the
// write of the decision.
const maxLoadAge = 15 * time.Second

// scalesByLoad returns a check that the autoscaler scales up only when the load requires more
// replicas, and down only when the load requires fewer.
func scalesByLoad() check {
	var last time.Time
	var index uint64
	var lastGrowth, stallStart, stallEnd time.Time // when the Raft log last grew, and when its last stall began and ended
	return func(c *Cluster) {
		store := c.stores.latest()
		load := c.load.Load()
		if store == nil || load == nil {
			return
		}

		now := time.Now()
		if store.Index() != index { // users write continuously
			if index > 0 && now.Sub(lastGrowth) > time.Second {
				stallStart = lastGrowth
				stallEnd = now
			}
			index = store.Index()
			lastGrowth = now
		}
		row, ok := store.Get(state.Key{Kind: object.KindHorizontalPodAutoscaler, Namespace: object.DefaultNamespace, Name: scaled})
		if !ok {
			return
		}
		a, err := read[autoscalingv2.HorizontalPodAutoscaler](row)
		if err != nil || a.Status.LastScaleTime == nil {
			return
		}
		all := autoscaling.Decisions(a)
		if len(all) == 0 || all[len(all)-1].At.Equal(last) {
			return
		}
		d := all[len(all)-1]
		last = d.At
		minLoad := math.Inf(1)
		maxLoad := 0.0
		since := maxLoadAge
		if time.Since(stallEnd) < maxLoadAge { // the next leader may commit an earlier leader's entry
			since += stallEnd.Sub(stallStart)
		}
		load.mu.Lock()
		if time.Since(load.idle) < since {
			minLoad = 0 // load that reaches no Pod cannot be measured
		}
		for at := time.Duration(0); at < since; at += time.Second {
			n := load.pods(time.Now().Add(-at))
			minLoad = min(minLoad, n)
			maxLoad = max(maxLoad, n)
		}
		load.mu.Unlock()
		c.trace.add("autoscaler", "from %d to %d: %s; the load required %.1f to %.1f Pods", d.From, d.To, d.Why, minLoad, maxLoad)
		if d.To > d.From && 1.1*maxLoad < float64(d.From) || d.To < d.From && 0.9*minLoad > float64(d.From) {
			c.fail("%s was scaled from %d to %d (%s) while the load required %.1f to %.1f Pods", scaled, d.From, d.To, d.Why, minLoad, maxLoad)
		}
	}
}

// scaledSettled returns "" once the replica count matches the final load.
func (c *Cluster) scaledSettled() string {
	m := c.leader()
	if m == nil {
		return "there is no leader"
	}
	for _, d := range decoded[appsv1.Deployment](m.proc.current().Consensus().Store(), object.KindDeployment) {
		if n := *d.Spec.Replicas; d.Name == scaled && (float64(n) < scaledFinalLoad/1.1 || float64(n) > scaledFinalLoad/0.9) {
			return fmt.Sprintf("%s has %d replicas, but the load requires %.1f", scaled, n, scaledFinalLoad)
		}
	}
	return ""
}

// stabilityWindow is how long the autoscaler must stay idle. It is the stabilization window plus
// the time to collect the samples for one decision.
const stabilityWindow = 12 * time.Second

// checkScalingStable checks that the autoscaler makes no more decisions once the cluster is healthy
// and the replica count matches the constant load.
func (c *Cluster) checkScalingStable() {
	c.advance(maxLoadAge - c.load.Load().steadyFor())
	if !c.converges("the replica count matches the constant load", c.scaledSettled) {
		return
	}
	before := c.lastDecision()
	c.advance(stabilityWindow, func(c *Cluster) {
		if d := c.lastDecision(); !d.At.Equal(before.At) || d.To != before.To {
			c.fail("%s is flapping: it was scaled from %d to %d (%s) at a constant load of %.1f Pods", scaled, d.From, d.To, d.Why, scaledFinalLoad)
		}
	})
}

// lastDecision returns the autoscaler's last decision, or the zero value.
func (c *Cluster) lastDecision() (last autoscaling.Decision) {
	if store := c.stores.latest(); store != nil {
		for _, a := range decoded[autoscalingv2.HorizontalPodAutoscaler](store, object.KindHorizontalPodAutoscaler) {
			if all := autoscaling.Decisions(a); a.Name == scaled && len(all) > 0 {
				last = all[len(all)-1]
			}
		}
	}
	return last
}
