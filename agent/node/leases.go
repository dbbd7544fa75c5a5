package node

import (
	"context"
	"log/slog"
	"maps"
	"slices"
	"sync"
	"time"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/skein-dev/skein/agent/lease"
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/core"
	"github.com/skein-dev/skein/consensus/state"
	"github.com/skein-dev/skein/internal/notify"
	"github.com/skein-dev/skein/runtime/container"
)

// Lessor asks the leader for the leases of Pods, by uid, and returns those that
// it granted.
type Lessor interface {
	Lease(ctx context.Context, pods []string) (granted []string, err error)
}

const (
	leaseRetry    = 250 * time.Millisecond // after a request that failed
	leasePatience = time.Second            // for an answer
	leaseTold     = time.Second            // after which a Pod says that it waits for its lease
	// leaseWanted is how long a lease is renewed for a Pod that wants to start, and has
	// no process yet: its image may be on its way.
	leaseWanted = 30 * time.Second
	// leaseUnkept is how long none is asked for after one could not be kept: by then the
	// leader has given it away.
	leaseUnkept = 2 * lease.Wait
)

// leases keeps the leases of this node's exclusive Pods, and of those that are to
// stop where they are isolated, for which nobody waits. The driver enforces
// them, so this may stop at any line; where the driver's shim is dead it kills
// by itself.
type leases struct {
	node *Node
	log  *slog.Logger
	bell notify.Signal // a Pod waits for its lease, or containers were found

	bound map[string]bool // uids of the Pods that run under a lease, and may still do so

	mu     sync.Mutex
	holder *lease.Holder
	told   map[string]bool      // that their lease has run out
	wanted map[string]time.Time // until when one is asked for without a process, by uid of the Pod
	starts map[string]int       // of containers that are under way, by uid of the Pod
	unkept map[string]time.Time // until when none is asked for, as it could not be kept
}

func newLeases(n *Node, log *slog.Logger) *leases {
	return &leases{node: n, log: log, bell: notify.New(), bound: map[string]bool{}, holder: lease.NewHolder(), told: map[string]bool{}, wanted: map[string]time.Time{}, starts: map[string]int{}, unkept: map[string]time.Time{}}
}

// mayStart tells whether a container of the Pod may be started now. If not, the
// Pod's worker is woken once it may.
func (l *leases) mayStart(pod *corev1.Pod) bool {
	if !core.Leased(pod.Annotations) {
		return true
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	l.wanted[string(pod.UID)] = time.Now().Add(leaseWanted)
	if l.holder.MayStart(l.node.cfg.Driver.SinceBoot(), string(pod.UID)) {
		return true
	}
	l.bell.Notify()
	return false
}

// keep has a Pod's lease renewed until a start has come to its end: it may wait for
// long among many others, and a Pod that is frozen meanwhile would hold up all of them.
func (l *leases) keep(pod *corev1.Pod) (done func()) {
	uid := string(pod.UID)
	l.mu.Lock()
	defer l.mu.Unlock()
	l.starts[uid]++
	return func() {
		l.mu.Lock()
		defer l.mu.Unlock()
		if l.starts[uid]--; l.starts[uid] == 0 {
			delete(l.starts, uid)
		}
		l.wanted[uid] = time.Now().Add(leaseWanted) // until the container is among those that are listed
	}
}

// run renews until ctx ends. The Pods run on then for as long as their leases
// last.
func (l *leases) run(ctx context.Context) error {
	mine := l.node.mirror()
	defer mine.Close()
	timer := time.NewTimer(0)
	defer timer.Stop()
	var failing sync.WaitGroup
	defer failing.Wait()
	var renewed time.Time // all of them
	for {
		pods := l.leased(mine)
		next := time.Hour
		if len(pods) > 0 {
			ask, now := pods, time.Now()
			if next = lease.Renew - now.Sub(renewed); next > 0 {
				ask = l.unheld(pods) // the others have time
			} else {
				renewed, next = now, lease.Renew
			}
			if err := l.renew(ctx, ask); err != nil {
				l.log.Debug("no lease", "err", err)
				renewed, next = time.Time{}, leaseRetry
			}
		}
		l.enforce(ctx, &failing, pods)
		timer.Reset(next)
		select {
		case <-ctx.Done():
			return nil
		case <-timer.C:
		case <-mine.C():
		case <-l.bell.C():
		}
	}
}

// leased lists the Pods that are bound to this node, run under a lease, and need it: as
// long as it is renewed nobody takes a Pod's place. Only run calls it.
func (l *leases) leased(mine *state.Mirror) []string {
	gone, put := mine.Update()
	for _, row := range slices.Concat(gone, put) {
		delete(l.bound, row.UID)
	}
	for _, row := range put {
		if pod, err := object.Decode[corev1.Pod](row); err == nil && core.Leased(pod.Annotations) && !core.PodFinished(pod) {
			l.bound[row.UID] = true
		}
	}
	return slices.DeleteFunc(slices.Sorted(maps.Keys(l.bound)), func(uid string) bool { return !l.needs(uid) })
}

// needs tells whether a Pod has a process, or is about to have one.
func (l *leases) needs(uid string) bool {
	have := l.node.statuses(types.UID(uid))
	l.mu.Lock()
	defer l.mu.Unlock()
	now := time.Now()
	if now.Before(l.unkept[uid]) {
		return false
	}
	return l.starts[uid] > 0 || now.Before(l.wanted[uid]) || slices.ContainsFunc(have, func(s container.Status) bool { return s.State == container.Running })
}

// unheld are those of some Pods that have no lease to start with.
func (l *leases) unheld(pods []string) (out []string) {
	l.mu.Lock()
	defer l.mu.Unlock()
	for _, uid := range pods {
		if !l.holder.MayStart(l.node.cfg.Driver.SinceBoot(), uid) {
			out = append(out, uid)
		}
	}
	return out
}

func (l *leases) renew(ctx context.Context, pods []string) error {
	if len(pods) == 0 {
		return nil
	}
	driver := l.node.cfg.Driver
	sent := driver.SinceBoot()
	ctx, cancel := context.WithTimeout(ctx, leasePatience)
	defer cancel()
	granted, err := l.node.cfg.Lessor.Lease(ctx, pods)
	if err != nil {
		return err
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	now, waited := driver.SinceBoot(), map[string]bool{}
	for _, uid := range granted {
		waited[uid] = !l.holder.MayStart(now, uid)
	}
	for _, limit := range l.holder.Granted(now, sent, granted) {
		if err := driver.Lease(ctx, limit.Pod, limit.Freeze, limit.Kill); err != nil {
			l.log.Warn("a lease cannot be kept", "uid", limit.Pod, "err", err)
			l.holder.Drop(limit.Pod)
			l.unkept[limit.Pod] = time.Now().Add(leaseUnkept)
			continue
		}
		delete(l.told, limit.Pod)
		if waited[limit.Pod] {
			l.node.wake(types.UID(limit.Pod))
		}
	}
	return nil
}

// enforce kills what has outlived its lease, should nobody else have done so.
func (l *leases) enforce(ctx context.Context, work *sync.WaitGroup, pods []string) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.holder.Keep(pods)
	now := time.Now()
	for _, until := range []map[string]time.Time{l.wanted, l.unkept} {
		maps.DeleteFunc(until, func(_ string, at time.Time) bool { return !now.Before(at) })
	}
	over, _ := l.holder.Expired(l.node.cfg.Driver.SinceBoot())
	for _, uid := range over {
		if l.told[uid] {
			continue
		}
		l.told[uid] = true
		l.log.Warn("the lease of a Pod has run out", "uid", uid)
		if pod, err := l.node.pod(types.UID(uid)); err == nil && pod != nil {
			then := "it stops where it is isolated"
			if core.Exclusive(pod.Annotations) || core.HasLeasedVolume(pod.Annotations) {
				then = "it may run elsewhere now"
			}
			l.node.reports.Event(pod, l.node.cfg.Name, corev1.EventTypeWarning, reasonLeaseLost,
				"no leader with a quorum could be asked for "+lease.Kill.String()+", so it was killed: "+then)
		}
		for _, s := range l.node.statuses(types.UID(uid)) {
			if s.State != container.Running {
				continue
			}
			work.Go(func() {
				ctx, cancel := context.WithTimeout(ctx, 10*time.Second)
				defer cancel()
				if err := l.node.cfg.Driver.Stop(ctx, s.ID, 0); err != nil && ctx.Err() == nil {
					l.log.Warn("cannot kill what has outlived its lease", "container", s.ID.String(), "err", err)
				}
			})
		}
	}
}

// wake makes a Pod's worker look again.
func (n *Node) wake(uid types.UID) {
	n.mu.Lock()
	defer n.mu.Unlock()
	if w := n.workers[uid]; w != nil {
		w.wake()
	}
}

const reasonLeaseLost = object.ReasonLeaseLost
