package node

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net/netip"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/skein-dev/skein/agent/node/containerspec"
	"github.com/skein-dev/skein/agent/node/podip"
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/consensus/state"
	"github.com/skein-dev/skein/internal/notify"
	"github.com/skein-dev/skein/runtime/container"
)

// A podWorker makes one Pod so. It looks again whenever it is woken, so that it
// does not matter why, and lives until nothing of the Pod is left here.
type podWorker struct {
	node  *Node
	uid   types.UID
	log   *slog.Logger
	woken notify.Signal

	// With the Node's lock held.
	key      state.Key // of the Pod, once its row was seen
	assigned bool      // its row was there when the Node last looked

	pulls          map[string]*pull           // by container name
	probes         map[string]*prober         // by container name
	hooks          map[string]*hook           // postStart of newest attempts, by container name
	waitingReasons map[string]*waitingReason  // by container name
	failed         map[string]retryState      // starts that failed, by container name
	lastOutputs    map[container.ID]string    // last ones of those that have ended
	ends           map[string]ending          // of newest attempts, by container name
	pod            *corev1.Pod                // as last seen
	seen           atomic.Pointer[corev1.Pod] // the same, for others
	record         *record

	keysBy  time.Time     // until then Secrets with credentials are waited for; zero: all are here
	leaveIn time.Duration // the grace period of a Pod that is being stopped
	leaveBy time.Time     // when that is over

	released bool              // nobody sends it anything new
	made     bool              // it has its sandbox, or had when this agent last looked
	sandbox  container.Sandbox // as it was last prepared
	prepared time.Time         // when that was
	torn     atomic.Bool       // something of it was taken away
	born     time.Time         // when this agent first heard of the Pod
	asks     bool              // for its turn to start, in this look
	rests    bool              // it has ended for good, and holds nothing of this machine but its output
	free     bool              // the ports of this machine that it wants were, before it had them

	parted   sync.Map          // ids of runs whose preStop is over
	making   sync.Mutex        // held while volumes are made
	stale    map[string]string // volumes that could not be brought up to date, by name, and why
	turn     int64             // the last news of ConfigMaps and Secrets that were looked at
	measured time.Time         // when its folders with a limit were measured
	evicted  string            // why it ends for good, once it takes more than it may

	expires  time.Time // the Pod's active deadline, once it is known
	unleased time.Time // since when it waits for its lease, zero: it does not

	frozen  atomic.Pointer[time.Time] // until when it stood still last, or does
	emptied atomic.Bool               // its containers are gone, and none comes after them
}

func newPodWorker(n *Node, uid types.UID) *podWorker {
	return &podWorker{
		node: n, uid: uid, born: time.Now(),
		log:            n.log.With("uid", string(uid)),
		woken:          notify.New(),
		pulls:          map[string]*pull{},
		probes:         map[string]*prober{},
		hooks:          map[string]*hook{},
		waitingReasons: map[string]*waitingReason{},
		failed:         map[string]retryState{},
		stale:          map[string]string{},
		ends:           map[string]ending{},
	}
}

func (w *podWorker) wake() {
	w.woken.Notify()
}

// sayAgain is how often the same failure is logged that is tried again each second.
const sayAgain = 5 * time.Minute

func (w *podWorker) run(ctx context.Context) {
	w.record = w.node.records.get(w.uid)
	defer w.stopProbes()
	defer w.stopHooks()
	timer := time.NewTimer(time.Hour)
	defer timer.Stop()
	var said string // of what is wrong
	var last time.Time
	for {
		select {
		case <-ctx.Done():
			return
		case <-w.woken:
		case <-timer.C:
		}
		next, done, err := w.look(ctx)
		if done {
			return
		}
		if err != nil && ctx.Err() == nil {
			if text := err.Error(); text != said || time.Since(last) >= sayAgain {
				w.log.Warn("pod is not as wanted", "err", err)
				said, last = text, time.Now()
			}
			next = time.Now().Add(time.Second)
		}
		if next.IsZero() {
			next = time.Now().Add(time.Hour)
		}
		timer.Reset(time.Until(next))
	}
}

// look compares and acts once. It returns when it wants to look again, and
// whether nothing of the Pod is left.
func (w *podWorker) look(ctx context.Context) (next time.Time, done bool, err error) {
	w.asks = false
	defer func() {
		if !w.asks {
			w.node.turns.Give(w.uid)
		}
	}()
	synced := w.node.cfg.Replica.Synced() // asked before, as the copy may become so now
	pod, err := w.node.pod(w.uid)
	if pod != nil && w.seen.Swap(pod) == nil {
		pod, err = w.node.pod(w.uid) // who did not see it here has looked whether it is gone
	}
	if err != nil {
		return next, false, err
	}
	if pod == nil {
		if !synced || w.node.behind(w.uid) {
			return time.Now().Add(time.Second), false, nil
		}
		if err := w.clean(ctx, w.lastBy); err != nil {
			return next, false, err
		}
		w.node.reports.Forget(w.uid)
		w.node.records.forget(w.uid)
		return next, true, nil
	}
	if w.pod == nil {
		w.log = w.log.With("pod", pod.Namespace+"/"+pod.Name)
	}
	pod = containerspec.WithAccount(pod)
	w.pod = pod
	if pod.DeletionTimestamp != nil {
		return w.delete(ctx, pod)
	}
	if finished(pod) {
		return next, false, w.stopLeft(ctx, pod)
	}
	return w.ensure(ctx, pod)
}

func finished(pod *corev1.Pod) bool {
	return pod.Status.Phase == corev1.PodSucceeded || pod.Status.Phase == corev1.PodFailed
}

// ensure brings every container of the Pod where it should be.
func (w *podWorker) ensure(ctx context.Context, pod *corev1.Pod) (time.Time, bool, error) {
	addr, err := w.node.address(pod)
	if err != nil {
		return w.unwired(ctx, pod, reasonNetwork, err), false, nil
	}
	if err := w.vacant(pod); err != nil {
		return w.unwired(ctx, pod, reasonPort, err), false, nil
	}
	delete(w.waitingReasons, "")
	w.rests = false
	have := w.relist(ctx, w.node.statuses(w.uid)) // those were listed for all Pods, perhaps before our last start
	if w.made = w.made || slices.ContainsFunc(have, func(s container.Status) bool { return s.State == container.Running }); w.made {
		if err := w.makeSandbox(ctx, pod, addr); err != nil {
			return time.Time{}, false, err
		}
	}
	var (
		next time.Time
		mu   sync.Mutex
		errs []error
		wait sync.WaitGroup

		outcomes []outcome
	)
	members := containerspec.MembersOf(pod)
	expires, expired := w.expiry(pod)
	next = earlier(expires, w.measure(ctx, pod, have, time.Now()))
	if containerspec.Over(pod, have) || containerspec.Stuck(pod, have) || expired || w.evicted != "" {
		return time.Time{}, false, w.finish(ctx, pod, have)
	}
	w.retryConfig()
	if len(have) > 0 {
		w.refreshVolumes(pod)
	}
	var acts []func(context.Context) outcome
	n := containerspec.Due(members, have, w.isUp(have))
	next = earlier(next, w.fetchAhead(ctx, pod, members[n:], have))
	for _, m := range members[:n] {
		if m.Role == containerspec.RoleInit && m.Succeeded(have) {
			continue
		}
		act := w.prepare(ctx, pod, m, have)
		next = earlier(next, act.at)
		if act.run != nil {
			acts = append(acts, act.run)
		}
	}
	if len(acts) > 0 && !w.made {
		defer time.AfterFunc(startTurnTimeout, func() { w.node.turns.Give(w.uid) }).Stop()
		if err := w.makeSandbox(ctx, pod, addr); err != nil {
			w.asks = false // others may fare better
			return time.Time{}, false, err
		}
	}
	for _, act := range acts {
		wait.Go(func() {
			out := act(ctx)
			mu.Lock()
			defer mu.Unlock()
			outcomes = append(outcomes, out)
		})
	}
	wait.Wait()
	for _, out := range outcomes {
		next = earlier(next, w.settle(ctx, pod, out))
		errs = append(errs, out.err)
	}
	if len(acts) > 0 {
		w.asks = false // others may have their turn
		if slices.ContainsFunc(outcomes, func(out outcome) bool { return out.unwanted }) {
			return time.Now(), false, errors.Join(errs...) // a status of the Pod as it was would be wrong
		}
		have = w.relist(ctx, have)
	}
	w.syncProbes(ctx, pod, have)
	if until := w.quietUntil(pod, have); time.Now().Before(until) {
		return earlier(next, until), false, errors.Join(errs...)
	}
	w.report(ctx, pod, have)
	return next, false, errors.Join(errs...)
}

// quietTime is how long a new Pod says nothing as long as all goes well: most run by then,
// and each status is written by all voters.
const quietTime = time.Second

// quietUntil tells until when there is nothing to say of a Pod that only begins.
func (w *podWorker) quietUntil(pod *corev1.Pod, have []container.Status) time.Time {
	if len(have) > 0 || pod.Status.StartTime != nil {
		return time.Time{}
	}
	for _, why := range w.waitingReasons {
		if why.message != "" {
			return time.Time{}
		}
	}
	for name := range w.pulls {
		if w.pullReason(name) != nil {
			return time.Time{}
		}
	}
	return w.born.Add(quietTime)
}

// makeSandbox sees to it that the Pod has its sandbox and its place on the network.
func (w *podWorker) makeSandbox(ctx context.Context, pod *corev1.Pod, addr netip.Addr) error {
	began := time.Now()
	if box := containerspec.SandboxOf(pod, w.place()); w.torn.Swap(false) || box != w.sandbox || began.Sub(w.prepared) >= resync {
		w.sandbox = container.Sandbox{} // until it is so
		if err := w.node.cfg.Driver.Prepare(ctx, box); err != nil {
			return fmt.Errorf("create sandbox: %w", err)
		}
		w.sandbox, w.prepared = box, began
	}
	if addr.IsValid() {
		if err := w.node.cfg.Network.Admit(ctx, pod, addr); err != nil {
			return fmt.Errorf("let it onto the network: %w", err)
		}
	}
	w.record.sandboxed(time.Since(began))
	w.made = true
	return nil
}

// mayBegin tells whether a container may start now as far as others are concerned: the
// first of a Pod needs its turn.
func (w *podWorker) mayBegin(pod *corev1.Pod) bool {
	if w.made {
		return true
	}
	w.asks = true
	return w.node.turns.Take(pod)
}

// address gives a Pod its address, if it is to have one of its own.
func (n *Node) address(pod *corev1.Pod) (netip.Addr, error) {
	if n.cfg.Network == nil || pod.Spec.HostNetwork {
		return netip.Addr{}, nil
	}
	if addr := n.addresses.Of(string(pod.UID)); addr.IsValid() {
		return addr, nil
	}
	row, ok := n.cfg.Replica.Store().Get(state.Key{Kind: object.KindNode, Name: n.cfg.Name})
	if !ok {
		return netip.Addr{}, podip.ErrNoBlock
	}
	self, err := object.Decode[corev1.Node](row)
	if err != nil {
		return netip.Addr{}, err
	}
	n.addresses.Use(object.PodCIDRs(self))
	return n.addresses.Take(string(pod.UID))
}

// vacant says why a Pod cannot have the ports of this machine that it wants. It asks only
// until something of the Pod is here: then the Pod may be who listens.
func (w *podWorker) vacant(pod *corev1.Pod) error {
	if !w.free && w.node.cfg.Network != nil && len(w.node.statuses(w.uid)) == 0 {
		if err := w.node.cfg.Network.Vacant(pod); err != nil {
			return err
		}
	}
	w.free = true
	return nil
}

// unwired says of a Pod why it has no network yet, and returns when to look again.
func (w *podWorker) unwired(ctx context.Context, pod *corev1.Pod, reason string, why error) time.Time {
	if old := w.waitingReasons[""]; old == nil || old.message != why.Error() {
		w.event(pod, corev1.EventTypeWarning, reason, why.Error())
		w.waitingReasons[""] = &waitingReason{reason, why.Error()}
	}
	for _, m := range containerspec.MembersOf(pod) {
		w.waitingReasons[m.Name] = &waitingReason{reason, why.Error()}
	}
	w.report(ctx, pod, w.node.statuses(w.uid))
	return time.Now().Add(time.Second)
}

// Reasons why containers wait that have no network yet, the first as Kubernetes has it of
// nodes.
const (
	reasonNetwork = "NetworkNotReady"
	reasonPort    = "HostPortTaken"
)

// expiry tells when the time of a Pod is up that may be active for so long only, and
// whether it is. It counts from when this machine first had the Pod.
func (w *podWorker) expiry(pod *corev1.Pod) (at time.Time, expired bool) {
	if pod.Spec.ActiveDeadlineSeconds == nil || pod.Status.StartTime == nil {
		return time.Time{}, false
	}
	if w.expires.IsZero() {
		w.expires = w.node.ago(pod.Status.StartTime.Time).Add(time.Duration(*pod.Spec.ActiveDeadlineSeconds) * time.Second)
	}
	return w.expires, !time.Now().Before(w.expires)
}

// isUp returns what tells whether a sidecar is up, so that others may start: it
// runs, its postStart is over, and its startup probe has succeeded.
func (w *podWorker) isUp(have []container.Status) func(name string) bool {
	return func(name string) bool {
		attempts := containerspec.AttemptsOf(name, have)
		if len(attempts) == 0 || attempts[0].State != container.Running {
			return false
		}
		if pending, err := w.hooked(attempts[0].ID); pending || err != nil {
			return false
		}
		c := containerspec.ContainerNamed(w.pod, name)
		if c == nil || c.StartupProbe == nil {
			return true
		}
		p := w.probes[name]
		return p != nil && p.id == attempts[0].ID && p.state().started
	}
}

// relist reads the Pod's containers anew after they were acted on.
func (w *podWorker) relist(ctx context.Context, old []container.Status) []container.Status {
	list, err := w.node.cfg.Driver.List(ctx, string(w.uid))
	if err != nil {
		return old // the next look tells
	}
	return list
}

func earlier(a, b time.Time) time.Time {
	if a.IsZero() || (!b.IsZero() && b.Before(a)) {
		return b
	}
	return a
}

// event tells the leader of something worth a person's attention.
func (w *podWorker) event(pod *corev1.Pod, kind, reason, message string) {
	w.node.reports.Event(pod, w.node.cfg.Name, kind, reason, message)
}
