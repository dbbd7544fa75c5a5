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
	"github.com/skein-dev/skein/agent/object/core"
	"github.com/skein-dev/skein/consensus/state"
	"github.com/skein-dev/skein/internal/signals/notify"
	"github.com/skein-dev/skein/runtime/container"
)

// podWorker reconciles one Pod. It syncs whenever it is woken, regardless of the cause, and exits
// when all of the Pod's resources have been removed from the node.
type podWorker struct {
	node  *Node
	uid   types.UID
	log   *slog.Logger
	woken notify.Signal

	// Guarded by Node.mu.
	key      state.Key // the Pod's key, once its row has been seen
	assigned bool      // the row existed at the Node's last sync

	pulls          map[string]*pull           // by container name
	probes         map[string]*prober         // by container name
	hooks          map[string]*hook           // postStart hooks of the newest attempts, by container name
	waitingReasons map[string]*waitingReason  // by container name
	failed         map[string]retryState      // failed starts, by container name
	lastOutputs    map[container.ID]string    // termination messages of exited containers
	exits          map[string]exitTime        // exit times of the newest attempts, by container name
	pod            *corev1.Pod                // as last seen
	seen           atomic.Pointer[corev1.Pod] // the same as pod, for use by other goroutines
	portWatch      *portWatch                 // nil unless the ports are checked
	hostPaths      hostPathWatch
	refused        refusedCalls
	journaled      map[container.ID]bool // the attempts whose output is being sent to the journal
	record         *record

	volumes atomic.Pointer[core.PodVolumes] // as of the last sync; nil before the first

	allocated atomic.Pointer[corev1.PodSpec] // has the resources that the node has granted
	resize    resizeState

	pullSecretsDeadline time.Time     // when to stop waiting for pull Secrets; zero if none is missing
	gracePeriod         time.Duration // grace period of a terminating Pod
	stopDeadline        time.Time     // end of the grace period
	killed              []string      // its containers with data that did not stop in time

	released     bool              // the Pod receives no new connections
	hasSandbox   bool              // the sandbox existed at the last sync
	sandboxTried bool              // this worker has tried to create the sandbox
	sandbox      container.Sandbox // as last prepared
	preparedAt   time.Time         // when sandbox was prepared
	sandboxStale atomic.Bool       // the sandbox may have changed; see [Node.Wake]
	firstSeen    time.Time         // when this agent first saw the Pod
	needsSlot    bool              // the current sync holds or awaits a start slot
	terminal     bool              // the Pod has finished, and only its logs remain
	portsFree    bool              // the Pod's host ports were found to be free

	preStopDone   sync.Map          // IDs of attempts whose preStop hook has finished
	timedOut      sync.Map          // IDs of attempts that an extended stop has killed
	volumeMu      sync.Mutex        // held while volumes are set up
	refreshErrs   map[string]string // last refresh error, by volume name
	configVersion int64             // last Node.configVersion that was handled
	measuredAt    time.Time         // when disk usage was last measured
	evicted       string            // eviction message, once a limit is exceeded
	rejected      bool              // evicted before it started, because another Pod holds a host port

	activeSince    time.Time // start of the Pod's active deadline, once known
	leaseWaitStart time.Time // when the wait for a lease began; zero if not waiting

	frozenUntil       atomic.Pointer[time.Time] // end of the current or last freeze
	stopBy            atomic.Pointer[time.Time] // set once a shutdown has reached this Pod
	containersRemoved atomic.Bool               // the containers are removed and no more will start
	stops             atomic.Int32              // the number of containers that are being stopped
}

func newPodWorker(n *Node, uid types.UID) *podWorker {
	return &podWorker{
		node: n, uid: uid, firstSeen: time.Now(),
		log:            n.log.With("uid", string(uid)),
		woken:          notify.New(),
		pulls:          map[string]*pull{},
		probes:         map[string]*prober{},
		hooks:          map[string]*hook{},
		waitingReasons: map[string]*waitingReason{},
		failed:         map[string]retryState{},
		refreshErrs:    map[string]string{},
		exits:          map[string]exitTime{},
	}
}

func (w *podWorker) wake() {
	w.woken.Notify()
}

// errorLogInterval is how often a repeated sync error is logged. The sync is retried every second.
const errorLogInterval = 5 * time.Minute

func (w *podWorker) run(ctx context.Context) {
	w.record = w.node.records.get(w.uid)
	defer w.stopProbes()
	defer w.stopHooks()
	timer := time.NewTimer(time.Hour)
	defer timer.Stop()
	var lastErr string // last logged error
	var lastLogged time.Time
	failures := failureReporter{worker: w}
	for {
		select {
		case <-ctx.Done():
			return
		case <-w.woken:
		case <-timer.C:
		}
		next, done, err := w.sync(ctx)
		if done {
			return
		}
		failures.observe(ctx, err)
		if err != nil && ctx.Err() == nil {
			if text := err.Error(); text != lastErr || time.Since(lastLogged) >= errorLogInterval {
				w.log.Warn("pod sync failed", "err", err)
				lastErr = text
				lastLogged = time.Now()
			}
			next = time.Now().Add(time.Second)
		}
		if next.IsZero() {
			next = time.Now().Add(time.Hour)
		}
		timer.Reset(time.Until(next))
	}
}

// sync reconciles the Pod once. It returns the time of the next sync. done is true if the Pod has
// been deleted and all of its resources have been removed.
func (w *podWorker) sync(ctx context.Context) (next time.Time, done bool, err error) {
	w.needsSlot = false
	defer func() {
		if !w.needsSlot {
			w.node.startQueue.Release(w.uid)
		}
	}()
	synced := w.node.cfg.Replica.Synced() // read before the rows: the state may sync concurrently
	pod, err := w.node.pod(w.uid)
	if pod != nil && w.seen.Swap(pod) == nil {
		pod, err = w.node.pod(w.uid) // re-read: a deletion may have raced with setting seen
	}
	if err != nil {
		return next, false, err
	}
	if pod == nil {
		if !synced || w.node.stateIsStale(w.uid) {
			return time.Now().Add(time.Second), false, nil
		}
		if err := w.clean(ctx, w.orphanLimit); err != nil {
			return next, false, err
		}
		w.node.reports.Forget(w.uid)
		w.node.records.forget(w.uid)
		w.node.interruptions.forget(w.uid)
		return next, true, nil
	}
	volumes := core.PodVolumesOf(pod.Annotations)
	w.volumes.Store(&volumes)
	if w.pod == nil {
		w.log = w.log.With("pod", pod.Namespace+"/"+pod.Name)
	}
	pod = w.allocate(containerspec.WithAccount(pod))
	w.pod = pod
	if pod.DeletionTimestamp != nil {
		return w.delete(ctx, pod)
	}
	if finished(pod) {
		return next, false, w.stopFinished(ctx, pod)
	}
	if err := w.stopForShutdown(ctx, pod); err != nil {
		return next, false, err
	}
	if err := w.stopForMirrorHold(ctx, pod); err != nil {
		return next, false, err
	}
	return w.ensure(ctx, pod)
}

func finished(pod *corev1.Pod) bool {
	return pod.Status.Phase == corev1.PodSucceeded || pod.Status.Phase == corev1.PodFailed
}

// ensure brings each of the Pod's containers to its desired state.
func (w *podWorker) ensure(ctx context.Context, pod *corev1.Pod) (time.Time, bool, error) {
	addr, err := w.node.address(pod)
	if err != nil {
		return w.waitForNetwork(ctx, pod, reasonNetwork, err), false, nil
	}
	err = w.checkHostPorts(pod)
	if conflict, ok := errors.AsType[*portConflict](err); ok && !conflict.terminating {
		w.evicted = "Pod was rejected: " + conflict.Error()
		w.rejected = true
		w.event(pod, corev1.EventTypeWarning, reasonNodePorts, w.evicted)
	} else if err != nil {
		return w.waitForNetwork(ctx, pod, reasonPort, err), false, nil
	}
	delete(w.waitingReasons, "")
	w.terminal = false
	w.node.volumeImages.record(pod)
	statuses := w.relist(ctx, w.node.statuses(w.uid)) // the cached list may predate this worker's last start
	w.hasSandbox = w.hasSandbox || slices.ContainsFunc(statuses, func(s container.Status) bool { return s.State == container.Running })
	if w.hasSandbox {
		if err := w.ensureSandbox(ctx, pod, addr); err != nil {
			return time.Time{}, false, err
		}
	}
	var (
		next time.Time
		mu   sync.Mutex
		errs []error
		wg   sync.WaitGroup

		outcomes []outcome
	)
	members := containerspec.Members(pod)
	expires, expired := w.expiry(pod)
	next = earlier(expires, w.measure(ctx, pod, statuses, time.Now()))
	if containerspec.AppsTerminated(pod, statuses) || containerspec.InitFailed(pod, statuses) || expired || w.evicted != "" {
		return time.Time{}, false, w.finish(ctx, pod, statuses)
	}
	w.retryConfig()
	statuses, again := w.resizeInPlace(ctx, pod, statuses)
	next = earlier(next, again)
	next = earlier(next, w.pullNextImages(ctx, pod))
	if len(statuses) > 0 {
		w.refreshVolumes(pod)
	}
	var actions []func(context.Context) outcome
	n := containerspec.Due(members, statuses, w.isUp(statuses))
	next = earlier(next, w.prefetch(ctx, pod, members[n:], statuses))
	for _, m := range append(members[:n:n], containerspec.Ephemeral(pod)...) {
		var act action
		if m.Role == containerspec.RoleEphemeral {
			act = w.prepareEphemeral(ctx, pod, m, statuses)
		} else if m.Role != containerspec.RoleInit || !m.Succeeded(statuses) {
			act = w.prepare(ctx, pod, m, statuses)
		}
		next = earlier(next, act.at)
		if act.run != nil {
			actions = append(actions, act.run)
		}
	}
	if len(actions) > 0 && !w.hasSandbox {
		defer time.AfterFunc(startSlotTimeout, func() { w.node.startQueue.Release(w.uid) }).Stop()
		w.makeRoom(pod, w.sandboxTried)
		w.sandboxTried = true
		if err := w.ensureSandbox(ctx, pod, addr); err != nil {
			w.needsSlot = false // release the start slot to other Pods
			return time.Time{}, false, err
		}
		w.awaitMembership(ctx, pod, addr, statuses)
	}
	if w.recordResizeRestarts(pod, statuses) {
		w.report(ctx, pod, statuses) // the restart may take the whole grace period
	}
	for _, act := range actions {
		wg.Go(func() {
			out := act(ctx)
			mu.Lock()
			defer mu.Unlock()
			outcomes = append(outcomes, out)
		})
	}
	wg.Wait()
	for _, out := range outcomes {
		next = earlier(next, w.applyOutcome(ctx, pod, out))
		errs = append(errs, out.err)
	}
	if len(actions) > 0 {
		w.needsSlot = false // give up the start slot
		if slices.ContainsFunc(outcomes, func(out outcome) bool { return out.unwanted }) {
			return time.Now(), false, errors.Join(errs...) // the Pod should no longer run, so report no status
		}
		statuses = w.relist(ctx, statuses)
	}
	w.syncProbes(ctx, pod, statuses)
	w.syncPortWatch(ctx, pod, statuses)
	next = earlier(next, w.syncHostPaths(pod))
	next = earlier(next, w.frozenDeadline())
	if until := w.reportNotBefore(pod, statuses); time.Now().Before(until) {
		return earlier(next, until), false, errors.Join(errs...)
	}
	w.report(ctx, pod, statuses)
	return next, false, errors.Join(errs...)
}

// initialReportDelay is how long a new Pod's first status is withheld if nothing goes wrong. Most
// Pods are running by then, so the delay saves a status update that all voters would have to write.
const initialReportDelay = time.Second

// reportNotBefore returns the time until which the status of a starting Pod is withheld.
func (w *podWorker) reportNotBefore(pod *corev1.Pod, statuses []container.Status) time.Time {
	if len(statuses) > 0 || pod.Status.StartTime != nil {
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
	return w.firstSeen.Add(initialReportDelay)
}

// ensureSandbox creates the Pod's sandbox and connects it to the network, if necessary.
func (w *podWorker) ensureSandbox(ctx context.Context, pod *corev1.Pod, addr netip.Addr) error {
	start := time.Now()
	if sandbox := containerspec.Sandbox(pod, w.place()); w.sandboxStale.Swap(false) || sandbox != w.sandbox || start.Sub(w.preparedAt) >= resync {
		w.sandbox = container.Sandbox{} // invalid until Prepare succeeds
		if err := w.node.cfg.Driver.Prepare(ctx, sandbox); err != nil {
			return fmt.Errorf("create sandbox: %w", err)
		}
		w.sandbox = sandbox
		w.preparedAt = start
	}
	if addr.IsValid() {
		if err := w.node.cfg.Network.Admit(ctx, pod, addr); err != nil {
			return fmt.Errorf("connect pod to network: %w", err)
		}
	}
	w.record.setSandboxDuration(time.Since(start))
	w.hasSandbox = true
	return nil
}

// takeStartSlot reports whether the start queue lets a container start now. Only a Pod without a
// sandbox needs a slot.
func (w *podWorker) takeStartSlot(pod *corev1.Pod) bool {
	if w.hasSandbox {
		return true
	}
	w.needsSlot = true
	return w.node.startQueue.Acquire(pod)
}

// address returns the Pod's IP address, allocating one if necessary. It returns the zero address if
// the Pod has no network of its own.
func (n *Node) address(pod *corev1.Pod) (netip.Addr, error) {
	if n.cfg.Network == nil || pod.Spec.HostNetwork {
		return netip.Addr{}, nil
	}
	if addr := n.addresses.Lookup(string(pod.UID)); addr.IsValid() {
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
	n.addresses.SetBlocks(object.PodCIDRs(self))
	return n.addresses.Allocate(string(pod.UID))
}

// checkHostPorts returns an error if a host port that the Pod requests is in use. It stops checking
// once the Pod has a container, because that container may be the one that listens on the port.
func (w *podWorker) checkHostPorts(pod *corev1.Pod) error {
	if !w.portsFree && !w.rejected && len(w.node.statuses(w.uid)) == 0 {
		if err := w.node.claimHostPorts(pod); err != nil {
			return err
		}
		if network := w.node.cfg.Network; network != nil {
			if err := network.CheckHostPorts(pod); err != nil {
				return err
			}
		}
	}
	w.portsFree = true
	return nil
}

// waitForNetwork reports why the Pod has no network yet, and returns when to sync again.
func (w *podWorker) waitForNetwork(ctx context.Context, pod *corev1.Pod, reason string, why error) time.Time {
	if old := w.waitingReasons[""]; old == nil || old.message != why.Error() {
		w.event(pod, corev1.EventTypeWarning, reason, why.Error())
		w.waitingReasons[""] = &waitingReason{reason, why.Error()}
	}
	for _, m := range containerspec.Members(pod) {
		w.waitingReasons[m.Name] = &waitingReason{reason, why.Error()}
	}
	w.report(ctx, pod, w.node.statuses(w.uid))
	return time.Now().Add(time.Second)
}

// Waiting reasons of containers that have no network yet. Kubernetes uses NetworkNotReady for
// nodes.
const (
	reasonNetwork = "NetworkNotReady"
	reasonPort    = "HostPortTaken"
)

// expiry returns the Pod's active deadline and whether it has passed. The deadline counts from when
// this node first saw the Pod.
func (w *podWorker) expiry(pod *corev1.Pod) (at time.Time, expired bool) {
	if pod.Spec.ActiveDeadlineSeconds == nil || pod.Status.StartTime == nil {
		return time.Time{}, false
	}
	if w.activeSince.IsZero() {
		w.activeSince = w.node.monotonic(pod.Status.StartTime.Time)
	}
	at = w.activeSince.Add(time.Duration(*pod.Spec.ActiveDeadlineSeconds) * time.Second)
	return at, !time.Now().Before(at)
}

// isUp returns a function that reports whether a sidecar is up, so that later containers may start.
// A sidecar is up when it is running, its postStart hook has finished and its startup probe has
// succeeded.
func (w *podWorker) isUp(statuses []container.Status) func(name string) bool {
	return func(name string) bool {
		attempts := containerspec.Attempts(name, statuses)
		if len(attempts) == 0 || attempts[0].State != container.Running {
			return false
		}
		if pending, err := w.postStartState(attempts[0].ID); pending || err != nil {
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

// relist lists the Pod's containers again. It returns old if that fails.
func (w *podWorker) relist(ctx context.Context, old []container.Status) []container.Status {
	list, err := w.node.cfg.Driver.List(ctx, string(w.uid))
	if err != nil {
		return old // the next sync catches up
	}
	return list
}

func earlier(a, b time.Time) time.Time {
	if a.IsZero() || (!b.IsZero() && b.Before(a)) {
		return b
	}
	return a
}

// event records an Event about the Pod.
func (w *podWorker) event(pod *corev1.Pod, kind, reason, message string) {
	w.node.reports.Event(pod, w.node.cfg.Name, kind, reason, message)
}
