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

	"github.com/skein-dev/skein/agent/cluster/lease"
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/core"
	"github.com/skein-dev/skein/consensus/state"
	"github.com/skein-dev/skein/internal/signals/notify"
	"github.com/skein-dev/skein/runtime/container"
)

// Lessor requests Pod leases from the leader. Lease takes Pod UIDs and returns those whose leases
// were granted.
type Lessor interface {
	Lease(ctx context.Context, pods []string) (granted []string, err error)
}

const (
	leaseRetry       = 250 * time.Millisecond // delay after a failed request
	leaseTimeout     = time.Second            // timeout of one request
	leaseReportDelay = time.Second            // wait before the status reports WaitingForLease
	// leaseStartWindow is how long a lease is renewed for a Pod that is about to start and has no
	// process yet. Its image may still be downloading.
	leaseStartWindow = 30 * time.Second
	// leaseBackoff is how long the node stops requesting a lease after the driver failed to enforce
	// it. The delay is long enough for the leader to release the lease.
	leaseBackoff = 2 * lease.Wait
)

// leases renews the leases of this node's exclusive Pods. It also renews the leases of Pods that
// must stop when the node is isolated, although the leader replaces those Pods without waiting for
// their leases to expire.
//
// The driver enforces the leases, so the agent may safely crash at any point. If the driver's shim
// is dead, leases kills the containers itself.
type leases struct {
	node   *Node
	log    *slog.Logger
	signal notify.Signal // a Pod needs a lease, or containers were listed

	bound map[string]bool // UIDs of unfinished Pods that run under a lease

	mu           sync.Mutex
	holder       *lease.Holder
	reported     map[string]bool      // Pods whose lease expiry was reported
	renewUntil   map[string]time.Time // by Pod UID: renew until this time, even if no process runs
	starts       map[string]int       // by Pod UID: container starts in progress
	backoffUntil map[string]time.Time // by Pod UID: end of leaseBackoff
}

func newLeases(n *Node, log *slog.Logger) *leases {
	return &leases{node: n, log: log, signal: notify.New(), bound: map[string]bool{}, holder: lease.NewHolder(), reported: map[string]bool{}, renewUntil: map[string]time.Time{}, starts: map[string]int{}, backoffUntil: map[string]time.Time{}}
}

// mayStart reports whether the Pod's lease allows a container to start now. If it does not, the
// Pod's worker is woken when the lease is granted.
func (l *leases) mayStart(pod *corev1.Pod) bool {
	if !core.Leased(pod.Annotations) {
		return true
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	l.renewUntil[string(pod.UID)] = time.Now().Add(leaseStartWindow)
	if l.holder.MayStart(l.node.cfg.Driver.SinceBoot(), string(pod.UID)) {
		return true
	}
	l.signal.Notify()
	return false
}

// confirms reports whether the driver enforces a lease that was requested after the Pod had been
// scheduled. The driver enforces it until the Pod's sandbox is removed, even without an agent.
func (l *leases) confirms(pod *corev1.Pod) bool {
	if !core.HasLateLease(pod.Annotations) {
		return false
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.holder.MayStart(l.node.cfg.Driver.SinceBoot(), string(pod.UID))
}

// hold keeps renewing the Pod's lease while a container starts. The caller must call done when the
// start has finished. A start can wait behind many other starts for a long time. If the lease
// lapsed meanwhile, the Pod would be frozen and would block all the other starts.
func (l *leases) hold(pod *corev1.Pod) (done func()) {
	uid := string(pod.UID)
	l.mu.Lock()
	defer l.mu.Unlock()
	l.starts[uid]++
	return func() {
		l.mu.Lock()
		defer l.mu.Unlock()
		l.starts[uid]--
		if l.starts[uid] == 0 {
			delete(l.starts, uid)
		}
		l.renewUntil[uid] = time.Now().Add(leaseStartWindow) // covers the time until the container is listed
	}
}

// run renews leases until ctx is done. After that, the Pods keep running until their leases expire.
func (l *leases) run(ctx context.Context) error {
	mirror := l.node.mirror()
	defer mirror.Close()
	timer := time.NewTimer(0)
	defer timer.Stop()
	var kills sync.WaitGroup
	defer kills.Wait()
	var renewed time.Time // last renewal of all leases
	for {
		pods := l.leased(mirror)
		next := time.Hour
		if len(pods) > 0 {
			request := pods
			now := time.Now()
			next = lease.Renew - now.Sub(renewed)
			if next > 0 {
				request = l.unheld(pods) // the other leases are not due for renewal yet
			} else {
				renewed = now
				next = lease.Renew
			}
			if err := l.renew(ctx, request); err != nil {
				l.log.Debug("cannot renew leases", "err", err)
				renewed = time.Time{}
				next = leaseRetry
			}
		}
		l.enforce(ctx, &kills, pods)
		timer.Reset(next)
		select {
		case <-ctx.Done():
			return nil
		case <-timer.C:
		case <-mirror.C():
		case <-l.signal.C():
		}
	}
}

// leased returns the Pods on this node that run under a lease and need the lease now. Other Pods
// are omitted because the leader does not replace a Pod while its lease is being renewed. Only run
// may call leased.
func (l *leases) leased(mirror *state.Mirror) []string {
	deleted, updated := mirror.Update()
	for _, row := range slices.Concat(deleted, updated) {
		delete(l.bound, row.UID)
	}
	for _, row := range updated {
		if pod, err := object.Decode[corev1.Pod](row); err == nil && core.Leased(pod.Annotations) && !core.PodFinished(pod) {
			l.bound[row.UID] = true
		}
	}
	return slices.DeleteFunc(slices.Sorted(maps.Keys(l.bound)), func(uid string) bool { return !l.needsLease(uid) })
}

// needsLease reports whether a Pod has a process or is about to start one.
func (l *leases) needsLease(uid string) bool {
	statuses := l.node.statuses(types.UID(uid))
	l.mu.Lock()
	defer l.mu.Unlock()
	now := time.Now()
	if now.Before(l.backoffUntil[uid]) {
		return false
	}
	return l.starts[uid] > 0 || now.Before(l.renewUntil[uid]) || slices.ContainsFunc(statuses, func(s container.Status) bool { return s.State == container.Running })
}

// unheld returns those of pods that do not hold a lease that allows a container to start.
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
	ctx, cancel := context.WithTimeout(ctx, leaseTimeout)
	defer cancel()
	granted, err := l.node.cfg.Lessor.Lease(ctx, pods)
	if err != nil {
		return err
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	now := driver.SinceBoot()
	waited := map[string]bool{}
	for _, uid := range granted {
		waited[uid] = !l.holder.MayStart(now, uid)
	}
	for _, limit := range l.holder.Granted(now, sent, granted) {
		if err := driver.Lease(ctx, limit.Pod, limit.Freeze, limit.Kill); err != nil {
			l.log.Warn("cannot enforce lease", "uid", limit.Pod, "err", err)
			l.holder.Drop(limit.Pod)
			l.backoffUntil[limit.Pod] = time.Now().Add(leaseBackoff)
			continue
		}
		delete(l.reported, limit.Pod)
		if waited[limit.Pod] {
			l.node.wake(types.UID(limit.Pod))
		}
	}
	return nil
}

// enforce kills the containers whose lease has expired, in case the shim has not killed them.
func (l *leases) enforce(ctx context.Context, work *sync.WaitGroup, pods []string) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.holder.Keep(pods)
	now := time.Now()
	for _, until := range []map[string]time.Time{l.renewUntil, l.backoffUntil} {
		maps.DeleteFunc(until, func(_ string, at time.Time) bool { return !now.Before(at) })
	}
	expired, _ := l.holder.Expired(l.node.cfg.Driver.SinceBoot())
	for _, uid := range expired {
		if l.reported[uid] {
			continue
		}
		l.reported[uid] = true
		l.log.Warn("pod lease expired", "uid", uid)
		if pod, err := l.node.pod(types.UID(uid)); err == nil && pod != nil {
			consequence := "it must stop when its node is isolated"
			if core.Exclusive(pod.Annotations) || core.HasLeasedVolume(pod.Annotations) {
				consequence = "it may now run on another node"
			}
			l.node.reports.Event(pod, l.node.cfg.Name, corev1.EventTypeWarning, reasonLeaseLost,
				"no leader with a quorum was reachable for "+lease.Kill.String()+", so the Pod was killed: "+consequence)
		}
		for _, s := range l.node.statuses(types.UID(uid)) {
			if s.State != container.Running {
				continue
			}
			work.Go(func() {
				ctx, cancel := context.WithTimeout(ctx, 10*time.Second)
				defer cancel()
				if err := l.node.cfg.Driver.Stop(ctx, s.ID, 0); err != nil && ctx.Err() == nil {
					l.log.Warn("cannot kill container with expired lease", "container", s.ID.String(), "err", err)
				}
			})
		}
	}
}

// wake triggers a sync of the Pod.
func (n *Node) wake(uid types.UID) {
	n.mu.Lock()
	defer n.mu.Unlock()
	if w := n.workers[uid]; w != nil {
		w.wake()
	}
}

const reasonLeaseLost = object.ReasonLeaseLost
