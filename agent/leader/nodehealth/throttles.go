package nodehealth

import (
	"cmp"
	"fmt"
	"slices"
	"sync"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/skein-dev/skein/agent/leader/controller"
	"github.com/skein-dev/skein/agent/leader/verdict"
)

// Names of the leader's throttles.
const (
	throttleNewLeader = "new-leader"
	throttleVerdicts  = "verdicts"
	ThrottleMoves     = "moves"
	ThrottleNode      = "node"
	ThrottleReturn    = "return"
)

// movesPause is how long to let the move budget refill before moving more Pods.
const movesPause = time.Second

// A Throttle describes work that the leader is delaying to prevent a cascading failure.
type Throttle struct {
	Name  string    // verdicts, moves, node, return or new-leader
	Node  string    // affected node; empty for the whole cluster
	Since time.Time // start time
	Until time.Time // end time or, if Open, the time of the next check
	Open  bool      // the throttle may last beyond Until
	Why   string    // one-line explanation for the user
}

// throttles holds the active throttles of one term.
type throttles struct {
	mu   sync.Mutex
	held map[Throttle]Throttle // keyed by Name and Node only
}

func throttleKey(name, node string) Throttle { return Throttle{Name: name, Node: node} }

// hold activates a throttle and reports whether it was inactive before. An active throttle keeps
// its start time.
func (b *throttles) hold(throttle Throttle) (isNew bool) {
	b.mu.Lock()
	defer b.mu.Unlock()
	now := time.Now()
	throttle.Since = now
	old, active := b.held[throttleKey(throttle.Name, throttle.Node)]
	active = active && (old.Open || now.Before(old.Until))
	if active {
		throttle.Since = old.Since
	}
	b.held[throttleKey(throttle.Name, throttle.Node)] = throttle
	return !active
}

func (b *throttles) release(name, node string) {
	b.mu.Lock()
	defer b.mu.Unlock()
	delete(b.held, throttleKey(name, node))
}

// holds reports whether a cluster-wide throttle is active.
func (b *throttles) holds(name string) bool {
	b.mu.Lock()
	defer b.mu.Unlock()
	_, held := b.held[throttleKey(name, "")]
	return held
}

// List returns the active throttles, sorted by name and node.
func (b *throttles) List(now time.Time) []Throttle {
	b.mu.Lock()
	defer b.mu.Unlock()
	var out []Throttle
	for key, throttle := range b.held {
		if !throttle.Open && !now.Before(throttle.Until) {
			delete(b.held, key)
			continue
		}
		out = append(out, throttle)
	}
	slices.SortFunc(out, func(x, y Throttle) int { return cmp.Or(cmp.Compare(x.Name, y.Name), cmp.Compare(x.Node, y.Node)) })
	return out
}

// movesLeft returns how many Pods may be moved now. The caller must hold the cache's lock.
func (l *nodeLoss) movesLeft() int {
	var perNode []int
	for name := range l.Cache.ByNode {
		perNode = append(perNode, len(l.Cache.ByNode[name]))
	}
	return l.budget.Left(l.now, verdict.Allowance(perNode))
}

// throttleMoves activates the move throttle while Pods wait for the budget, and releases it when
// none do. If more is set, some waiting Pods may not have been counted.
func (l *nodeLoss) throttleMoves(more bool) {
	if l.waiting == 0 {
		if !more {
			l.Throttles.release(ThrottleMoves, "")
		}
		return
	}
	// Estimate when the budget will have refilled enough to move all waiting Pods.
	until := l.now.Add(time.Duration(float64(l.waiting) / float64(l.budget.Allowance()) * float64(time.Minute)))
	verb := "are"
	if l.waiting == 1 {
		verb = "is"
	}
	why := fmt.Sprintf("%s on lost nodes %s waiting to be replaced, in order of node name; the limit is %d per "+
		"minute (the number of Pods on the two fullest nodes, or 64 if that is higher)", controller.PodsText(l.waiting), verb, l.budget.Allowance())
	if l.Throttles.hold(Throttle{Name: ThrottleMoves, Until: until, Open: true, Why: why}) {
		l.Log.Warn("too many Pods to replace at once; delaying the rest", "count", l.waiting, "allowance", l.budget.Allowance())
		l.Term.Events.Eventf(controller.AboutNode(l.Name, l.Cache.NodeUID(l.Name)), corev1.EventTypeWarning, "MovesSlowed", "%s", why)
		l.lost.Add(controller.Everything) // replaceLost continues from here
	}
}
