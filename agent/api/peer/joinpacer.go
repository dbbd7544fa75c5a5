package peer

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"sync"
	"time"

	"connectrpc.com/connect/v2"

	"github.com/skein-dev/skein/agent/api/backend"
	"github.com/skein-dev/skein/internal/signals/notify"
)

const (
	// joinQueueTimeout limits how long a join waits for its turn. The node retries after that. It
	// is well below the 15 s that every release waits for a response.
	joinQueueTimeout = 5 * time.Second

	// latencyTolerance is the commit latency that does not slow joins. Above it, the interval
	// between joins is latencyFactor times the excess.
	latencyTolerance = 20 * time.Millisecond
	latencyFactor    = 10
	// maxJoinInterval bounds the wait for each join, so that 50 nodes are admitted within the two
	// minutes that "skein cluster up" waits for an agent.
	maxJoinInterval = 1500 * time.Millisecond

	// Bounds of the number of admitted nodes that have not reported yet.
	minJoinWindow     = 2
	initialJoinWindow = 4
	maxJoinWindow     = 32
	// startTimeout is how long a node that does not report counts toward the window.
	startTimeout = minJoinWindow * maxJoinInterval

	// joinMemory is the time without a join after which the measurements are out of date.
	joinMemory = time.Minute
)

// A joinPacer admits joins one at a time, at the pace that the leader and the voters can sustain.
//
// It measures how long each join takes to commit. A commit needs the leader's CPU and a response
// from a quorum, like the renewal of the leader's lease, so it slows down before the lease expires.
// A slow commit delays the next join.
//
// Most of a join's cost comes after its commit, when the node connects, receives the state and is
// added to the network of every other node. The number of nodes that are admitted but have not
// reported is therefore limited by a window. As in TCP's congestion control, the window grows by
// one for each window of reports, and a slow commit halves it.
type joinPacer struct {
	turn  chan struct{} // holds one element while a join is paced or committed
	freed notify.Signal // a starting node has reported

	mu       sync.Mutex
	waiting  []string             // nodes that wait for admission, in order of arrival
	since    time.Time            // when waiting was last empty
	starting map[string]time.Time // nodes in the window, and when each stops counting
	window   float64
	latency  time.Duration // of the last commit, or half of the previous value if that is more
	last     time.Time     // when the last commit began
}

func newJoinPacer() *joinPacer {
	return &joinPacer{turn: make(chan struct{}, 1), freed: notify.New(), starting: map[string]time.Time{}, window: initialJoinWindow}
}

// admit calls commit once it is the named node's turn, and returns its error. If the wait takes too
// long, admit returns a temporary error with the reason.
func (p *joinPacer) admit(ctx context.Context, name string, commit func() error) error {
	if err := p.takeTurn(ctx, name); err != nil {
		return err
	}
	defer func() { <-p.turn }()

	start := time.Now()
	if err := commit(); err != nil {
		return err // a rejected request must not slow the valid ones
	}
	p.committed(name, start)
	return nil
}

// takeTurn waits until the named node may join. The caller holds the turn if the error is nil.
func (p *joinPacer) takeTurn(ctx context.Context, name string) error {
	p.enqueue(name)
	defer p.dequeue(name)
	wait, cancel := context.WithTimeout(ctx, joinQueueTimeout)
	defer cancel()

	select {
	case p.turn <- struct{}{}:
		if p.awaitCapacity(wait) {
			return nil
		}
		<-p.turn
	case <-wait.Done():
	}
	if ctx.Err() != nil {
		return ctx.Err()
	}

	p.mu.Lock()
	defer p.mu.Unlock()
	return backend.Errorf(connect.CodeResourceExhausted, backend.ExitFailed, "try again", "the leader is busy adding other nodes: %s", p.reason())
}

// awaitCapacity waits until the next join is due. It returns false if ctx is done first.
func (p *joinPacer) awaitCapacity(ctx context.Context) bool {
	for delay := p.delay(); delay > 0; delay = p.delay() {
		select {
		case <-ctx.Done():
			return false
		case <-p.freed:
		case <-time.After(delay):
		}
	}
	return true
}

// delay returns how long the next join must wait before it calls delay again, or at most zero if it
// is due.
func (p *joinPacer) delay() time.Duration {
	p.mu.Lock()
	defer p.mu.Unlock()
	now := time.Now()
	if now.Sub(p.last) > joinMemory {
		p.window = initialJoinWindow
		p.latency = 0
	}

	maps.DeleteFunc(p.starting, func(_ string, until time.Time) bool { return !now.Before(until) })
	if len(p.starting) >= int(p.window) {
		return slices.MinFunc(slices.Collect(maps.Values(p.starting)), time.Time.Compare).Sub(now)
	}
	return p.last.Add(min(latencyFactor*(p.latency-latencyTolerance), maxJoinInterval)).Sub(now)
}

// committed records a join whose commit began at start and has just ended.
func (p *joinPacer) committed(name string, start time.Time) {
	p.mu.Lock()
	defer p.mu.Unlock()
	took := time.Since(start)
	p.last = start
	p.latency = max(took, p.latency/2)
	p.starting[name] = time.Now().Add(startTimeout)
	if took > latencyTolerance {
		p.window = max(p.window/2, minJoinWindow)
	}
}

// reported records that the leader has committed a report from a node.
func (p *joinPacer) reported(name string) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if _, ok := p.starting[name]; !ok {
		return
	}

	delete(p.starting, name)
	if p.latency <= latencyTolerance {
		p.window = min(p.window+1/p.window, maxJoinWindow)
	}
	p.freed.Notify()
}

func (p *joinPacer) enqueue(name string) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if len(p.waiting) == 0 {
		p.since = time.Now()
	}
	p.waiting = append(p.waiting, name)
}

func (p *joinPacer) dequeue(name string) {
	p.mu.Lock()
	defer p.mu.Unlock()
	i := slices.Index(p.waiting, name)
	p.waiting = slices.Delete(p.waiting, i, i+1)
}

// reason explains why joins wait. The caller must hold mu.
func (p *joinPacer) reason() string {
	switch {
	case p.latency > latencyTolerance:
		return fmt.Sprintf("recent joins took up to %v to commit", p.latency.Round(time.Millisecond))
	case len(p.starting) >= int(p.window):
		return fmt.Sprintf("%d new nodes are still starting", len(p.starting))
	}
	return "joins are committed one at a time"
}

// throttles describes the nodes that are waiting, if there are any.
func (p *joinPacer) throttles() []backend.Throttle {
	p.mu.Lock()
	defer p.mu.Unlock()
	if len(p.waiting) == 0 {
		return nil
	}

	nodes := "node " + p.waiting[0] + " is"
	if len(p.waiting) > 1 {
		nodes = fmt.Sprintf("%d nodes are", len(p.waiting))
	}
	return []backend.Throttle{{
		Name: "joins", Node: p.waiting[0], Since: p.since, Until: time.Now().Add(maxJoinInterval), Open: true,
		Why: nodes + " waiting to join, because " + p.reason(),
	}}
}
