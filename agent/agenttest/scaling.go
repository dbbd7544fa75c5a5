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

// scaled is a Deployment whose replicas follow a load, while people scale it by hand and
// roll out versions of it.
const (
	scaled      = "scaled"
	scaledMost  = 12
	scaledCores = 0.005 // that each Pod is to use: half of its request
	// scaledRest is what the load asks for in the end. Both 9 and 10 replicas are so far within the
	// tolerance of it that its noise does not leave that.
	scaledRest = 9.3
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
`, scaled, scaledMost)
}

// A demand is the load of that Deployment as a function of virtual time, and what its Pods
// have used of the processor by it.
type demand struct {
	cluster *Cluster

	mu     sync.Mutex
	random *rand.Rand
	began  time.Time
	rested time.Time                // since when it stays as it is; zero: it does not yet
	used   map[string]time.Duration // by uid
	asked  map[string]time.Time
	idle   time.Time // when a Pod was last asked for that no load reached
}

func newDemand(c *Cluster, seed uint64) *demand {
	return &demand{cluster: c, random: rand.New(rand.NewPCG(seed, 50)), began: time.Now(), used: map[string]time.Duration{}, asked: map[string]time.Time{}}
}

// pods is for how many Pods the load is at a time, without noise: a wave of 40 s.
func (d *demand) pods(at time.Time) float64 {
	if !d.rested.IsZero() && !at.Before(d.rested) {
		return scaledRest
	}
	return 5 + 4*math.Sin(2*math.Pi*at.Sub(d.began).Seconds()/40)
}

// rest has the load stay as it is from now on.
func (d *demand) rest() {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.rested = time.Now()
}

// resting is for how long the load has stayed as it is.
func (d *demand) resting() time.Duration {
	d.mu.Lock()
	defer d.mu.Unlock()
	return time.Since(d.rested)
}

// cpu is what a Pod has used. The ready ones share the load, but for those that are to go.
func (d *demand) cpu(uid string) time.Duration {
	ready, is := 0, false
	if store := d.cluster.stores.best(); store != nil {
		for _, row := range store.List(object.KindPod, "", object.LabelIndex("app", scaled)) {
			if p, err := read[corev1.Pod](row); err == nil && isReady(p) && p.DeletionTimestamp == nil {
				ready++
				is = is || string(p.UID) == uid
			}
		}
	}
	d.mu.Lock()
	defer d.mu.Unlock()
	now := time.Now()
	if last, known := d.asked[uid]; known && is {
		noise := 0.9 + 0.2*d.random.Float64()
		d.used[uid] += time.Duration(d.pods(now) * noise * scaledCores / float64(ready) * float64(now.Sub(last)))
	}
	if !is {
		d.idle = now
	}
	d.asked[uid] = now
	return d.used[uid]
}

// Usage is what containers use by the load.
func (d *driver) Usage(ctx context.Context, pods ...string) ([]container.Usage, error) {
	if err := d.life.enter(); err != nil {
		return nil, err
	}
	list, err := d.Driver.Usage(ctx, pods...)
	load := d.life.machine.cluster.load.Load()
	for i := range list {
		if load != nil && len(pods) > 0 { // only autoscalers ask for some, and there is one
			list[i].CPU = load.cpu(list[i].ID.Pod)
		}
	}
	return list, err
}

// scale changes the number by hand, and rolls out versions whose manifest names another one.
func (u *users) scale(ctx context.Context, random *rand.Rand, number int) {
	for ctx.Err() == nil {
		u.with(ctx, random, number, func(ctx context.Context, p *person) {
			var err error
			var what string
			switch random.IntN(20) {
			case 0:
				n := 1 + random.IntN(scaledMost)
				what = fmt.Sprintf("scaled to %d", n)
				_, err = p.Patch(ctx, &skeinv1.PatchRequest{
					Object: &skeinv1.ObjectRef{Kind: "deployment", Name: scaled}, MergePatch: fmt.Appendf(nil, `{"spec":{"replicas":%d}}`, n),
				})
			case 1:
				version := 1 + random.IntN(3)
				what = fmt.Sprintf("applied v%d", version)
				_, err = p.Apply(ctx, &skeinv1.ApplyRequest{Manifest: scaledManifest(version)})
			default:
				return
			}
			u.cluster.trace.add("user", "%d %s: %s: %v", number, scaled, what, err)
		})
	}
}

// heeded is how long a decision may be based on a load that has passed: it is looked at every
// two seconds, has to last for three, and is written under faults.
const heeded = 15 * time.Second

// scalesByLoad returns a check that replicas are added only while the load asks for more, and
// removed only while it asks for fewer.
func scalesByLoad() check {
	var last time.Time
	var index uint64
	var grew, stood, again time.Time // when the log last grew, and when nothing could be written
	return func(c *Cluster) {
		store, load := c.stores.best(), c.load.Load()
		if store == nil || load == nil {
			return
		}
		if now := time.Now(); store.Index() != index { // users write all the time
			if index > 0 && now.Sub(grew) > time.Second {
				stood, again = grew, now
			}
			index, grew = store.Index(), now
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
		least, most := math.Inf(1), 0.0
		since := heeded
		if time.Since(again) < heeded { // what one leader wrote may be committed by the next
			since += again.Sub(stood)
		}
		load.mu.Lock()
		if time.Since(load.idle) < since {
			least = 0 // what reaches no Pod, none can show
		}
		for at := time.Duration(0); at < since; at += time.Second {
			n := load.pods(time.Now().Add(-at))
			least, most = min(least, n), max(most, n)
		}
		load.mu.Unlock()
		c.trace.add("autoscaler", "from %d to %d: %s; the load was for %.1f to %.1f", d.From, d.To, d.Why, least, most)
		if d.To > d.From && 1.1*most < float64(d.From) || d.To < d.From && 0.9*least > float64(d.From) {
			c.fail("%s was scaled from %d to %d (%s) at a load for %.1f to %.1f", scaled, d.From, d.To, d.Why, least, most)
		}
	}
}

// scaledSettled says "" once the number of replicas fits a load that rests.
func (c *Cluster) scaledSettled() string {
	m := c.leader()
	if m == nil {
		return "nobody leads"
	}
	for _, d := range decoded[appsv1.Deployment](m.run.current().Consensus().Store(), object.KindDeployment) {
		if n := *d.Spec.Replicas; d.Name == scaled && (float64(n) < scaledRest/1.1 || float64(n) > scaledRest/0.9) {
			return fmt.Sprintf("%s has %d replicas at a load for %.1f", scaled, n, scaledRest)
		}
	}
	return ""
}

// scaledCalm is for how long an autoscaler is watched that should rest: longer than its window,
// by the looks that a decision takes.
const scaledCalm = 12 * time.Second

// scalingRests fails if the autoscaler decides anything more once all is well, and the number of
// replicas fits a load that rests.
func (c *Cluster) scalingRests() {
	c.pass(heeded - c.load.Load().resting())
	if !c.converges("the replicas fit the load that has lasted", c.scaledSettled) {
		return
	}
	before := c.lastDecision()
	c.pass(scaledCalm, func(c *Cluster) {
		if d := c.lastDecision(); !d.At.Equal(before.At) || d.To != before.To {
			c.fail("%s does not come to rest: it was scaled from %d to %d (%s) at a steady load for %.1f", scaled, d.From, d.To, d.Why, scaledRest)
		}
	})
}

// lastDecision is that of the autoscaler; zero: it has made none.
func (c *Cluster) lastDecision() (last autoscaling.Scaled) {
	if store := c.stores.best(); store != nil {
		for _, a := range decoded[autoscalingv2.HorizontalPodAutoscaler](store, object.KindHorizontalPodAutoscaler) {
			if all := autoscaling.Decisions(a); a.Name == scaled && len(all) > 0 {
				last = all[len(all)-1]
			}
		}
	}
	return last
}
