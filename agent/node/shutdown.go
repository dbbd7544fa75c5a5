package node

import (
	"context"
	"fmt"
	"slices"
	"time"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/skein-dev/skein/agent/node/shutdown"
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/core"
	"github.com/skein-dev/skein/runtime/container"
)

const (
	// resumeDelay is how long the node keeps its Pods stopped after Shutdown has returned. During a
	// real shutdown, the agent is stopped long before then.
	resumeDelay = time.Minute
	// stageSlack is how long Shutdown waits for a stage past its deadline. It covers the minimum
	// grace periods after a slow preStop hook and for a sidecar.
	stageSlack = 2*minGracePeriod + time.Second
	// stagePoll is how often Shutdown checks whether a stage has stopped.
	stagePoll = 50 * time.Millisecond
)

// The waiting reason and message of a container that does not start because of a shutdown.
const (
	reasonShutdown  = "NodeShutdown"
	messageShutdown = "the node is shutting down; the container starts after the boot, or a minute after the handover if the host stays up"
)

// Shutdown stops all Pods in the order of [shutdown.Stages], with their preStop hooks, stop signals
// and grace periods. It needs no leader. The Pods stay assigned to this node, and start again with
// the next agent or after resumeDelay.
func (n *Node) Shutdown(ctx context.Context, req shutdown.Request, progress func(line string)) {
	n.shutdownMu.Lock()
	defer n.shutdownMu.Unlock()
	if n.resume != nil {
		n.resume.Stop()
	}
	n.shuttingDown.Store(true)
	defer n.scheduleResume()

	end := time.Now().Add(req.Timeout)
	stages := shutdown.Stages(n.assignedPods(), req.Dependents)
	graces := make([]time.Duration, len(stages))
	for i, stage := range stages {
		for _, pod := range n.runningPods(ctx, stage) {
			graces[i] = max(graces[i], terminationGrace(pod))
		}
	}
	for i := 0; i < len(stages) && ctx.Err() == nil; i++ {
		later := slices.DeleteFunc(slices.Clone(graces[i+1:]), func(d time.Duration) bool { return d == 0 })
		n.stopStage(ctx, stages[i], time.Now().Add(shutdown.Share(time.Until(end), later)), progress)
	}
}

// scheduleResume ends the shutdown after resumeDelay. The caller must hold shutdownMu.
func (n *Node) scheduleResume() {
	var timer *time.Timer
	timer = time.AfterFunc(resumeDelay, func() {
		n.shutdownMu.Lock()
		defer n.shutdownMu.Unlock()
		if n.resume != timer { // another Shutdown has run since the timer fired
			return
		}
		n.log.Warn("host did not shut down; starting pods again")
		n.mu.Lock()
		for _, w := range n.workers {
			w.stopBy.Store(nil)
		}
		n.mu.Unlock()
		if n.cfg.Mirrors != nil {
			n.cfg.Mirrors.Resume()
		}
		n.shuttingDown.Store(false)
		n.wakeAll()
	})
	n.resume = timer
}

// assignedPods returns the Pods that the local state assigns to this node.
func (n *Node) assignedPods() (pods []*corev1.Pod) {
	for _, row := range n.cfg.Replica.Store().List(object.KindPod, "", object.NodeIndex(n.cfg.Name)) {
		if pod, err := object.Decode[corev1.Pod](row); err == nil { // the Pod's worker logs the error
			pods = append(pods, pod)
		}
	}
	return pods
}

// runningPods returns those of pods that have a running container, or may have one.
func (n *Node) runningPods(ctx context.Context, pods []*corev1.Pod) []*corev1.Pod {
	return slices.DeleteFunc(slices.Clone(pods), func(pod *corev1.Pod) bool {
		list, err := n.cfg.Driver.List(ctx, string(pod.UID))
		return err == nil && !slices.ContainsFunc(list, isRunning)
	})
}

func isRunning(s container.Status) bool { return s.State == container.Running }

// stopStage has the Pods' workers stop them by deadline, and waits for that.
func (n *Node) stopStage(ctx context.Context, pods []*corev1.Pod, deadline time.Time, progress func(line string)) {
	start := time.Now()
	running := n.runningPods(ctx, pods)
	for _, pod := range pods { // a Pod that is not running yet may be in the middle of a start
		n.setStopBy(pod.UID, deadline)
	}
	ctx, cancel := context.WithDeadline(ctx, deadline.Add(stageSlack))
	defer cancel()
	poll := time.NewTicker(stagePoll)
	defer poll.Stop()
	for len(running) > 0 {
		select {
		case <-ctx.Done():
			for _, pod := range running {
				progress(fmt.Sprintf("pod %s/%s did not stop in time", pod.Namespace, pod.Name))
			}
			return
		case <-poll.C:
		}
		remaining := n.runningPods(ctx, running)
		for _, pod := range running {
			if !slices.Contains(remaining, pod) {
				progress(fmt.Sprintf("pod %s/%s stopped after %s", pod.Namespace, pod.Name, time.Since(start).Round(100*time.Millisecond)))
			}
		}
		running = remaining
	}
}

func (n *Node) setStopBy(uid types.UID, deadline time.Time) {
	n.mu.Lock()
	defer n.mu.Unlock()
	if w := n.workers[uid]; w != nil {
		w.stopBy.Store(&deadline)
		w.wake()
	}
}

// stopForShutdown stops the Pod's containers if Shutdown has reached the Pod's stage.
func (w *podWorker) stopForShutdown(ctx context.Context, pod *corev1.Pod) error {
	limit := w.stopBy.Load()
	if limit == nil {
		return nil
	}
	return w.interrupt(ctx, pod, *limit, "the node is shutting down")
}

// interrupt stops the Pod's containers by limit. Their exits count neither as success nor as a crash.
func (w *podWorker) interrupt(ctx context.Context, pod *corev1.Pod, limit time.Time, why string) error {
	statuses := w.relist(ctx, w.node.statuses(w.uid))
	if !slices.ContainsFunc(statuses, isRunning) {
		return nil
	}
	grace := func() time.Duration { return max(min(terminationGrace(pod), time.Until(limit)), 0) }
	w.stopProbes()
	w.stopHooks()
	w.event(pod, corev1.EventTypeNormal, "Killing", "stopping with a grace period of "+grace().Round(time.Second).String()+" because "+why)
	w.report(ctx, pod, statuses) // not ready, because of stopBy or the mirrorHold
	w.stopTraffic(ctx, pod, time.Until(limit)/4, grace()/4)
	statuses = w.relist(ctx, statuses)
	if err := w.node.interruptions.add(w.uid, statuses); err != nil { // a full disk must not prevent a clean stop
		w.log.Warn("cannot record that containers were interrupted", "err", err)
	}

	stop := stopWithin(grace())
	extension := min(core.StopExtension, limit.Sub(stop.deadline))
	return w.stopAll(ctx, pod, statuses, stop.extend(extension))
}
