package consensus

import (
	"context"
	"crypto/rand"
	"fmt"
	"sync"
	"time"

	"github.com/hashicorp/raft"
)

// Duty is a task that runs only on the leader. It is called once for each term that this node
// leads, after all entries committed in earlier terms have been applied locally. ctx is canceled
// when leadership is lost. No duty of a later term starts until this call has returned. A duty may
// return nil early if it has nothing more to do in this term. An error returned before ctx is
// canceled stops Node.Run.
type Duty func(ctx context.Context, term uint64) error

// Lead registers a duty. It must be called before Run. The duties of a term run concurrently.
func (n *Node) Lead(duty Duty) { n.duties = append(n.duties, duty) }

// leadership is one uninterrupted period as leader. Losing and regaining leadership, however
// quickly, starts a new period.
type leadership struct {
	term uint64
	lost chan struct{}
	once sync.Once

	mu    sync.Mutex
	ready bool // entries from earlier terms have been applied, and the term is prepared
}

func (r *leadership) end() { r.once.Do(func() { close(r.lost) }) }

func (r *leadership) ended() bool {
	select {
	case <-r.lost:
		return true
	default:
		return false
	}
}

func (r *leadership) isReady() bool {
	if r == nil || r.ended() {
		return false
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.ready
}

// followLeadership turns raft's leadership notifications into terms. Raft's main loop blocks until
// each notification is received, so this function must never wait for raft.
func (n *Node) followLeadership(ctx context.Context, r *raft.Raft, notifications <-chan bool) {
	observations := make(chan raft.Observation, 1)
	observer := raft.NewObserver(observations, false, func(o *raft.Observation) bool {
		_, leader := o.Data.(raft.LeaderObservation)
		return leader
	})
	r.RegisterObserver(observer)
	defer r.DeregisterObserver(observer)
	n.updateLeader(r)
	leading := false
	backoff := newElectionBackoff(r.CurrentTerm())
	decay := time.NewTimer(time.Hour)
	defer decay.Stop()
	fencePoll := time.NewTicker(n.cfg.HeartbeatTimeout)
	defer fencePoll.Stop()
	if !n.fenced.Load() {
		fencePoll.Stop()
	}
	for {
		select {
		case <-ctx.Done():
			n.endLeadership()
			return
		case <-decay.C:
			backoff.decay(time.Now())
			n.setTimeouts(r, leading, backoff)
		case <-fencePoll.C:
			if n.fence().check() == nil {
				fencePoll.Stop()
				n.fenced.Store(false)
				n.setTimeouts(r, leading, backoff)
			}
		case won := <-notifications:
			n.endLeadership()
			leading = won
			if !won {
				backoff.stepDowns++
			}
			n.setTimeouts(r, leading, backoff)
			if won {
				// Raft cannot win another election until this loop has received the notification
				// that it lost leadership. The term read here is therefore lower than the term of
				// the next leadership.
				n.beginLeadership(&leadership{term: r.CurrentTerm(), lost: make(chan struct{})})
			} else {
				n.gate.open() // after stepping down, it is safe to rejoin
			}
		case <-observations:
		}
		if _, id := r.LeaderWithID(); backoff.stepDowns > 0 && id != "" && string(id) != n.cfg.Name {
			backoff.stepDowns = 0
			n.setTimeouts(r, leading, backoff)
		}
		if backoff.observeTerm(time.Now(), r.CurrentTerm()) {
			n.log.Info("frequent elections; increasing election timeout", "factor", backoff.factor)
			n.setTimeouts(r, leading, backoff)
		}
		if next := backoff.next(time.Now()); next > 0 {
			decay.Reset(next)
		}
		n.updateLeader(r)
	}
}

func (n *Node) beginLeadership(r *leadership) {
	n.leadership.Store(r)
	select {
	case <-n.leaderships: // discard an ended leadership that runDuties never received
	default:
	}
	n.leaderships <- r
}

func (n *Node) endLeadership() {
	if r := n.leadership.Swap(nil); r != nil {
		r.end()
	}
}

// runDuties runs the duties for each successive term, until ctx is done or a duty fails.
func (n *Node) runDuties(ctx context.Context, r *raft.Raft) error {
	for {
		select {
		case <-ctx.Done():
			return nil
		case lead := <-n.leaderships:
			if err := n.runTerm(ctx, r, lead); err != nil {
				return err
			}
		}
	}
}

func (n *Node) runTerm(ctx context.Context, r *raft.Raft, lead *leadership) error {
	term, stop := context.WithCancelCause(ctx)
	defer stop(nil)
	var wg sync.WaitGroup
	defer wg.Wait()
	wg.Go(func() {
		select {
		case <-lead.lost:
			stop(ErrNotLeader)
		case <-term.Done():
		}
	})
	defer stop(nil)

	if !n.establishLeadership(term, r, lead) {
		return nil
	}
	if prepared, err := n.prepareTerm(term, r, lead); !prepared {
		return err
	}
	if !n.markReady(r, lead) {
		return nil
	}
	n.log.InfoContext(ctx, "leading", "term", lead.term)
	var duties sync.WaitGroup
	for _, duty := range n.duties {
		duties.Go(func() {
			if err := duty(term, lead.term); err != nil && term.Err() == nil {
				stop(fmt.Errorf("lead term %d: %w", lead.term, err))
			}
		})
	}
	<-term.Done()
	duties.Wait()
	if ctx.Err() != nil || lead.ended() {
		n.log.InfoContext(ctx, "no longer leading", "term", lead.term)
		return nil
	}
	return context.Cause(term)
}

// establishLeadership waits for the store to catch up and reports whether this node is still the
// leader. The first leader of a cluster also generates the store ID.
func (n *Node) establishLeadership(ctx context.Context, r *raft.Raft, lead *leadership) bool {
	if !n.retryWhileLeading(ctx, r, lead, func() error { return r.Barrier(0).Error() }) {
		return false
	}
	if r.CurrentTerm() != lead.term {
		return false
	}
	if n.store.StoreID() == "" {
		data := newCodec().encode(storeIDEntry(rand.Text()))
		if !n.retryWhileLeading(ctx, r, lead, func() error { return r.Apply(data, 0).Error() }) {
			return false
		}
	}
	return true
}

// markReady lets this node act as the leader, and reports whether it still is.
func (n *Node) markReady(r *raft.Raft, lead *leadership) bool {
	lead.mu.Lock()
	lead.ready = true
	lead.mu.Unlock()
	n.updateLeader(r)
	return !lead.ended()
}

// retryInterval is the delay between attempts in retryWhileLeading.
const retryInterval = 20 * time.Millisecond

// retryWhileLeading retries do until it succeeds, and returns false if leadership is lost first.
// Raft briefly rejects a new leader's requests while it finishes a leadership transfer that this
// node started in an earlier term. Giving up would leave the cluster with a leader that never runs
// its duties.
func (n *Node) retryWhileLeading(ctx context.Context, r *raft.Raft, lead *leadership, do func() error) bool {
	for {
		err := n.call(ctx, do)
		if err == nil {
			return true
		}
		if ctx.Err() != nil || lead.ended() || r.State() != raft.Leader {
			return false
		}
		n.log.DebugContext(ctx, "raft rejected a request from the new leader; retrying", "term", lead.term, "err", err)
		timer := time.NewTimer(retryInterval)
		select {
		case <-timer.C:
		case <-ctx.Done():
			timer.Stop()
			return false
		}
	}
}

// stalled is called when a log write stalls or is rejected. Raft heartbeats do not need the disk,
// so they would continue and prevent an election. If there are other voters, the node therefore
// disconnects from them. A leader stays disconnected until it has stepped down.
func (n *Node) stalled() {
	if len(n.otherVoters()) == 0 {
		n.log.Error("disk is not accepting Raft log writes")
		return
	}
	n.log.Error("disk is not accepting Raft log writes; disconnecting from the other voters")
	n.gate.close()
	if r := n.leadership.Load(); r != nil {
		r.end()
	}
	n.updateLeader(n.raft.Load())
}

// recovered is called from raft's main loop when a stalled write has returned.
func (n *Node) recovered() {
	r := n.raft.Load()
	n.log.Info("stalled Raft log write returned")
	if r == nil || r.State() != raft.Leader {
		n.gate.open()
		n.updateLeader(r)
	} // A leader stays isolated until its lease expires and it steps down.
}

// leaderCell holds the name of the leader and a channel that is closed when it changes.
type leaderCell struct {
	mu      sync.Mutex
	name    string
	changed chan struct{}
}

// Leader returns the name of the leader, or "" if none is known. To be consistent with IsLeader, it
// returns this node's name only once the node is ready to lead.
func (n *Node) Leader() string {
	n.leader.mu.Lock()
	defer n.leader.mu.Unlock()
	return n.leader.name
}

// LeaderChanged returns a channel that is closed when the result of Leader changes. Call it before
// Leader to avoid missing a change.
func (n *Node) LeaderChanged() <-chan struct{} {
	n.leader.mu.Lock()
	defer n.leader.mu.Unlock()
	return n.leader.changed
}

// IsLeader reports whether this node is the leader and has applied all entries committed by earlier
// leaders. The result may be stale if another leader has just been elected; see Confirm.
func (n *Node) IsLeader() bool { return n.leadership.Load().isReady() }

// updateLeader refreshes the name of the leader. The name is empty if r is nil or the node is
// isolated.
func (n *Node) updateLeader(r *raft.Raft) {
	n.leader.mu.Lock()
	defer n.leader.mu.Unlock()
	name := ""
	if r != nil && !n.gate.closed() && !n.lostLeaderWhileFenced(r) {
		_, id := r.LeaderWithID()
		name = string(id)
		if name != "" {
			n.firstLeaderTerm.CompareAndSwap(0, r.CurrentTerm())
		}
	}
	if n.IsLeader() {
		name = n.cfg.Name
	} else if name == n.cfg.Name {
		name = ""
	}
	if name != n.leader.name {
		n.leader.name = name
		close(n.leader.changed)
		n.leader.changed = make(chan struct{})
	}
}
