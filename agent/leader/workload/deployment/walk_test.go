package deployment_test

import (
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"
	"time"

	appsv1 "k8s.io/api/apps/v1"

	"github.com/skein-dev/skein/agent/leader/leadertest"
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/consensus/state"
)

// After any interleaving of user actions and node failures, a Deployment must end up with all its
// Pods, and the controller must stop writing. The Pods must run the last requested version or, if
// that version is bad, a healthy version.
func TestDeploymentConvergesAfterRandomActions(t *testing.T) {
	t.Parallel()
	strategies := map[string]func(*appsv1.Deployment){
		"start first": leadertest.Rolling(1, 0), "stop first": leadertest.Rolling(0, 1), "many": leadertest.Rolling(2, 2), "recreate": leadertest.Recreate, "folder": withHostPath(false), "port": onPort(8080),
		"exclusive": leadertest.Exclusive, "full": func(d *appsv1.Deployment) { leadertest.Rolling(0, 1)(d); withCPU("3")(d) },
	}
	bounds := map[string][2]int{"start first": {4, 3}, "stop first": {3, 2}, "many": {5, 1}, "folder": {3, 2}, "full": {3, 2}, "exclusive": {1, 0}, "port": {4, 2}}
	names := slices.Sorted(maps.Keys(strategies))
	for seed := range leadertest.Seeds(40) {
		name := names[seed%uint64(len(names))]
		t.Run(fmt.Sprint(seed, " ", name), func(t *testing.T) {
			leadertest.Run(t, leadertest.ThreeNodes, func(w *leadertest.World) {
				r := rand.New(rand.NewPCG(seed, 3))
				walk := &walk{World: w, r: r, strategy: strategies[name], n: 3, canary: r.IntN(2) == 0, useConfig: r.IntN(2) == 0 && name != "folder", calm: r.IntN(2) == 0}
				walk.hasData = name == "folder"
				if name == "exclusive" {
					walk.n = 1
				}
				setMode(w, "a")
				setPassword(w, "one")
				walk.deploy("v1")
				w.Settle()
				if b, ok := bounds[name]; ok && walk.calm {
					w.EnforceBounds(b[0], b[1])
				}
				for range 3 + r.IntN(8) {
					walk.step()
					w.Sleep(time.Duration(r.IntN(1500)) * time.Millisecond)
				}
				walk.finish()
				if t.Failed() {
					t.Log(strings.Join(walk.history, "\n"))
				}
			})
		})
	}
}

var badTags = []string{"crash", "missing", "bad"}

// A walk applies random actions to a Deployment.
type walk struct {
	*leadertest.World
	r         *rand.Rand
	strategy  func(*appsv1.Deployment)
	canary    bool
	useConfig bool
	hasData   bool
	calm      bool  // no scaling or power loss, so only the controller removes Pods
	n         int32 // replica count, unless scaled
	requested string
	history   []string
	off       string // the powered-off node, if any
}

func (w *walk) deploy(tag string) {
	change := []func(*appsv1.Deployment){w.strategy, leadertest.ProgressDeadline(60)}
	if w.canary {
		change = append(change, annotated(object.AnnotationCanary, "1"))
	}
	if w.useConfig {
		change = append(change, withConfig)
	}
	n := w.n
	if row, ok := w.Store.Get(leadertest.DeploymentKey("web")); ok {
		n = *leadertest.Decode[appsv1.Deployment](w.World, row).Spec.Replicas
	}
	w.requested = tag
	if w.hasData && object.ImageOf(w.Store, "web:"+tag) == nil {
		w.PushImages("web:" + tag)
	}
	w.World.Deploy("web", n, "web:"+tag, change...)
}

func (w *walk) step() {
	node := leadertest.ThreeNodes[1+w.r.IntN(2)]
	steps := map[string]func(){
		"a version":     func() { w.deploy(fmt.Sprint("v", 1+w.r.IntN(4))) },
		"bad version":   func() { w.deploy(badTags[w.r.IntN(len(badTags))]) },
		"scale":         func() { w.EditDeployment("web", leadertest.Replicas(w.r.Int32N(w.n+1))) },
		"drain":         func() { w.Drain(node, time.Hour, false) },
		"drain briefly": func() { w.Drain(node, time.Duration(w.r.IntN(3000))*time.Millisecond, false) },
		"uncordon":      func() { w.Uncordon(node) },
		"pause":         func() { w.EditDeployment("web", paused(true)) },
		"resume":        func() { w.EditDeployment("web", paused(false)) },
		"promote":       func() { promoteAll(w.World, "web") },
		"guard":         func() { w.PutBudget("web", 2) },
		"unguard":       w.deleteBudget,
		"config":        func() { setMode(w.World, []string{"a", "b", "c"}[w.r.IntN(3)]) },
		"no config":     func() { w.Delete(state.Key{Kind: object.KindConfigMap, Namespace: "default", Name: "app"}) },
		"undo": func() {
			if w.Count(object.KindRevision) > 1 {
				w.requested = "v1"
				undoTo(w.World, "web:v1")
			}
		},
		"restart leader": w.restartLeader,
		"power": func() {
			if w.off == "" {
				w.off = node
				w.PowerOff(node)
				return
			}
			w.Restore(w.off)
			w.off = ""
		},
	}
	if w.calm {
		delete(steps, "scale")
		delete(steps, "power")
	}
	name := slices.Sorted(maps.Keys(steps))[w.r.IntN(len(steps))]
	w.history = append(w.history, fmt.Sprintf("%s %s", time.Now().Format("05.000"), name))
	steps[name]()
	if strings.Contains(name, "version") || name == "undo" {
		w.history[len(w.history)-1] += " " + w.requested
	}
}

// restartLeader stops the leader after one of its next transactions, or earlier, and starts a new
// one.
func (w *walk) restartLeader() {
	w.StopLeaderAfter(1 + w.r.IntN(8))
	w.Sleep(time.Duration(w.r.IntN(500)) * time.Millisecond)
	w.StopLeader()
	w.StartLeader()
}

func (w *walk) deleteBudget() {
	w.Delete(state.Key{Kind: object.KindPodDisruptionBudget, Namespace: "default", Name: "web"})
}

// finish undoes all disruptions and checks the final state.
func (w *walk) finish() {
	if !w.calm {
		w.Watch(nil)
	}
	if w.off != "" {
		w.Restore(w.off)
	}
	w.Uncordon("n2")
	w.Uncordon("n3")
	w.deleteBudget()
	setMode(w.World, "a")
	w.EditDeployment("web", paused(false))
	w.EditDeployment("web", leadertest.Replicas(w.n))
	if slices.Contains(badTags, w.requested) {
		w.Sleep(5 * time.Minute)
		w.WantProgress("at the end", object.ReasonRolledBack)
	} else {
		w.Sleep(10 * time.Second)
		promoteAll(w.World, "web")
		w.Sleep(5 * time.Minute)
		wantImages(w.World, "at the end", map[string]int{"web:" + w.requested: int(w.n)})
		w.WantProgress("at the end", object.ReasonComplete)
	}
	for _, tag := range badTags {
		if got := podsByImage(w.World); got["web:"+tag] > 0 || w.Deployment("web").Status.AvailableReplicas != w.n {
			w.T.Errorf("final Pods = %v, %d available; want all replicas available and no bad version", got, w.Deployment("web").Status.AvailableReplicas)
		}
	}
	before := len(w.Transactions())
	w.Sleep(10 * time.Minute)
	if n := len(w.Transactions()) - before; n > 0 {
		w.T.Errorf("got %d transactions in ten idle minutes, want 0", n)
	}
}
