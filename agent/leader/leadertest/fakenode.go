package leadertest

import (
	"context"
	"maps"
	"slices"
	"strings"
	"time"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/resource"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/skein-dev/skein/agent/cluster/lease"
	"github.com/skein-dev/skein/agent/leader/controller"
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/core"
	"github.com/skein-dev/skein/agent/object/podspec"
	"github.com/skein-dev/skein/consensus/state"
	logv1 "github.com/skein-dev/skein/proto/log/v1"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

// fakeNode simulates a node: it runs the Pods that are bound to it.
type fakeNode struct {
	power    bool // the host answers probes
	agent    bool // the agent runs
	noLeases bool // the agent does not renew leases
	streams  int  // streams that the leader considers open
	stop     context.CancelFunc
}

// observersOf returns the nodes whose reports about node count.
func (w *World) observersOf(node string) []string {
	w.mu.Lock()
	defer w.mu.Unlock()
	var out []string
	for _, name := range slices.Sorted(maps.Keys(w.nodes)) {
		if name != node && len(out) < 4 {
			out = append(out, name)
		}
	}
	return out
}

// prober answers the leader's probes from the state of the fake nodes.
type prober struct{ *World }

func (w prober) ProbeSelf(ctx context.Context, node string, _ uint64) skeinv1.ProbeResult {
	power, agent := w.NodeState(node)
	switch {
	case !power:
		wait(ctx, 120*time.Millisecond) // the probe times out
		return skeinv1.ProbeResult_PROBE_RESULT_SILENT
	case !agent:
		return skeinv1.ProbeResult_PROBE_RESULT_AGENT_GONE
	default:
		return skeinv1.ProbeResult_PROBE_RESULT_ALIVE
	}
}

func (w prober) Probe(ctx context.Context, helper, node string, epoch uint64) (skeinv1.ProbeResult, error) {
	if power, agent := w.NodeState(helper); !power || !agent {
		<-ctx.Done()
		return 0, ctx.Err()
	}
	return w.ProbeSelf(ctx, node, epoch), nil
}

// Join adds a node with 4 CPUs, 8 GiB and room for 110 Pods, and starts its agent.
func (w *World) Join(name string, change ...func(*corev1.Node)) {
	n := &corev1.Node{
		ObjectMeta: metav1.ObjectMeta{Name: name, UID: types.UID("node-" + name), Labels: map[string]string{corev1.LabelHostname: name}},
		Status: corev1.NodeStatus{Allocatable: corev1.ResourceList{
			corev1.ResourceCPU: resource.MustParse("4"), corev1.ResourceMemory: resource.MustParse("8Gi"), corev1.ResourcePods: resource.MustParse("110"),
		}},
	}
	for _, c := range change {
		c(n)
	}
	w.Put(n)
	w.mu.Lock()
	w.nodes[name] = &fakeNode{power: true, agent: true}
	w.mu.Unlock()
	w.StartAgent(name)
}

// StartAgent powers a node on and starts its agent. Any previous agent must have been stopped.
func (w *World) StartAgent(name string) {
	ctx, cancel := context.WithCancel(w.Ctx)
	w.mu.Lock()
	m := w.nodes[name]
	m.power = true
	m.agent = true
	m.stop = cancel
	m.streams++
	w.mu.Unlock()
	w.Leader().StreamOpened(name)
	go w.runPods(ctx, name)
	go w.renewLeases(ctx, name)
	w.Leader().Heard(name)
}

// HeartbeatAge is how long before PowerOff a node has sent its last heartbeat.
const HeartbeatAge = 30 * time.Millisecond

// PowerOff cuts a node's power. Two observers report it after 450 ms, and then every second.
func (w *World) PowerOff(name string) {
	w.mu.Lock()
	m := w.nodes[name]
	m.power = false
	m.agent = false
	m.stop()
	ctx, cancel := context.WithCancel(w.Ctx)
	m.stop = cancel
	w.mu.Unlock()

	lastHeartbeat := time.Now().Add(-HeartbeatAge)
	go func() {
		for wait := 450 * time.Millisecond; ; wait = time.Second {
			select {
			case <-ctx.Done():
				return
			case <-time.After(wait):
			}
			for _, by := range w.observersOf(name)[:2] {
				report := &skeinv1.SuspectRequest{Node: name, SilentMs: time.Since(lastHeartbeat).Milliseconds()}
				_ = w.Leader().Suspect(by, report) // it is repeated
			}
		}
	}()
}

// CrashAgent kills a node's agent and closes its stream. The host still answers probes.
func (w *World) CrashAgent(name string) {
	w.mu.Lock()
	m := w.nodes[name]
	m.agent = false
	m.streams = max(0, m.streams-1)
	m.stop()
	w.mu.Unlock()
	w.Leader().StreamClosed(name)
}

// Restore brings a node back after PowerOff or CrashAgent.
func (w *World) Restore(name string) {
	w.Freeze(name)
	w.StartAgent(name)
}

// CloseStreams closes all streams of a node, as a TCP timeout or a change of the leader does.
func (w *World) CloseStreams(name string) {
	w.mu.Lock()
	streams := w.nodes[name].streams
	w.nodes[name].streams = 0
	w.mu.Unlock()

	for range streams {
		w.Leader().StreamClosed(name)
	}
}

// AnswerProbes makes a node reachable after PowerOff, as at the end of a network interruption. The
// node opens no stream and updates no Pods until Restore is called.
func (w *World) AnswerProbes(name string) {
	w.mu.Lock()
	defer w.mu.Unlock()

	m := w.nodes[name]
	m.power = true
	m.agent = true
	m.stop()
}

// Freeze makes a node stop updating its Pods and renewing leases. It still looks healthy.
func (w *World) Freeze(name string) {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.nodes[name].stop()
}

// StopRenewingLeases makes a node stop renewing the leases of its Pods.
func (w *World) StopRenewingLeases(name string) {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.nodes[name].noLeases = true
}

// NodeState reports whether a node has power and whether its agent runs. Both are false for a
// node that has not joined.
func (w *World) NodeState(name string) (power, agent bool) {
	w.mu.Lock()
	defer w.mu.Unlock()
	m := w.nodes[name]
	return m != nil && m.power, m != nil && m.agent
}

// runPods runs a node's Pods. They start in 100 ms and stop in 200 ms. A Pod whose image ends in
// "bad" never becomes ready; see scripts for other behaviors.
func (w *World) runPods(ctx context.Context, name string) {
	started := map[types.UID]bool{}
	stopping := map[types.UID]bool{}
	pulling := map[types.UID]corev1.PodConditionType{}
	idle := map[string]uint64{} // by UID: the version of a Pod that needs no action
	watch := w.Store.Changed(state.Selector{Kind: object.KindPod, Index: object.NodeIndex(name)})
	defer watch.Close()
	for {
		wrote := false
		for _, row := range w.Store.List(object.KindPod, "", object.NodeIndex(name)) {
			if idle[row.UID] == row.Version {
				continue
			}
			p, err := object.Decode[corev1.Pod](row)
			if err != nil {
				w.T.Error(err)
				return
			}
			if request := core.NextImagesOf(p); request == nil {
				delete(pulling, p.UID)
			} else if pulling[p.UID] != request.Condition() {
				pulling[p.UID] = request.Condition()
				go w.pullNextImages(ctx, row.Key, request)
			}
			var op *logv1.Op
			switch {
			case core.PodStopped(p):
				continue
			case p.DeletionTimestamp != nil && preStopSleep(p) > 0:
				if !stopping[p.UID] {
					stopping[p.UID] = true
					go func() {
						wait(ctx, preStopSleep(p))
						if last, ok := w.Store.Get(row.Key); ok {
							op := object.Remove(last, time.Now())
							op.Expect = nil
							_, _ = w.Commit(ctx, &logv1.Txn{Ops: []*logv1.Op{op}})
						}
					}()
				}
				continue
			case p.DeletionTimestamp != nil:
				op = object.Remove(row, time.Now())
				wait(ctx, 200*time.Millisecond)
			case started[p.UID]:
				idle[row.UID] = row.Version
				continue
			case hasScript(p):
				started[p.UID] = true
				go w.runScript(ctx, row.Key, p)
				continue
			case p.Status.Phase == corev1.PodPending:
				wait(ctx, 100*time.Millisecond)
				p.Status.Phase = corev1.PodRunning
				status := corev1.ConditionTrue
				if strings.HasSuffix(p.Spec.Containers[0].Image, "bad") {
					status = corev1.ConditionFalse
				}
				p.Status.Conditions = append(p.Status.Conditions, corev1.PodCondition{
					Type: corev1.PodReady, Status: status, LastTransitionTime: controller.Stamp(time.Now()),
				})
				if len(podspec.Claims(&p.Spec)) > 0 { // a started container marks its volumes as used
					p.Status.ContainerStatuses = []corev1.ContainerStatus{{Name: "main", Ready: status == corev1.ConditionTrue, State: corev1.ContainerState{
						Running: &corev1.ContainerStateRunning{StartedAt: controller.Stamp(time.Now())},
					}}}
				}
				op, err = object.Put(p, row.Version)
				if err != nil {
					w.T.Error(err)
				}
			default:
				idle[row.UID] = row.Version
				continue
			}
			wrote = true
			_, _ = w.Commit(ctx, &logv1.Txn{Ops: []*logv1.Op{op}}) // after a conflict, the next pass retries
		}
		if wrote && ctx.Err() == nil {
			continue
		}
		select {
		case <-ctx.Done():
			return
		case <-watch.C():
		}
	}
}

// preStopSleep returns the duration of a Pod's preStop sleep.
func preStopSleep(p *corev1.Pod) time.Duration {
	if l := p.Spec.Containers[0].Lifecycle; l != nil && l.PreStop != nil && l.PreStop.Sleep != nil {
		return time.Duration(l.PreStop.Sleep.Seconds) * time.Second
	}
	return 0
}

// renewLeases renews the leases of a node's running Pods.
func (w *World) renewLeases(ctx context.Context, name string) {
	type podInfo struct {
		version uint64
		leased  bool
	}
	known := map[string]podInfo{} // by UID: each version of a Pod is decoded once
	watch := w.Store.Changed(state.Selector{Kind: object.KindPod, Index: object.NodeIndex(name)})
	defer watch.Close()
	for start := time.Now(); ctx.Err() == nil; {
		var pods []string
		for _, row := range w.Store.List(object.KindPod, "", object.NodeIndex(name)) {
			if known[row.UID].version != row.Version {
				p, err := object.Decode[corev1.Pod](row)
				known[row.UID] = podInfo{row.Version, err == nil && p.Status.Phase == corev1.PodRunning && core.Leased(p.Annotations)}
			}
			if known[row.UID].leased {
				pods = append(pods, row.UID)
			}
		}
		w.mu.Lock()
		renews := !w.nodes[name].noLeases
		w.mu.Unlock()
		if renews && len(pods) > 0 {
			_, _ = w.Leader().Lease(ctx, name, pods) // fails between terms
		}
		if len(pods) == 0 { // polling would dominate the cost of tests that simulate days
			select {
			case <-ctx.Done():
			case <-watch.C():
			}
		}
		wait(ctx, lease.Renew-time.Since(start)%lease.Renew)
	}
}

func wait(ctx context.Context, d time.Duration) {
	select {
	case <-ctx.Done():
	case <-time.After(d):
	}
}
