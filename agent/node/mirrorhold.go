package node

import (
	"context"
	"errors"
	"fmt"
	"sync/atomic"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/skein-dev/skein/agent/object/core"
)

var errMirrorHold = errors.New("the node's mirror process is being replaced")

// A mirrorHold keeps the containers of the Pods with mirrored volumes stopped.
type mirrorHold struct {
	active atomic.Bool
	// starts counts the containers of such Pods that are starting. A start is counted before it reads
	// active, so none is missed by a hold that has set active and then reads 0.
	starts atomic.Int32
}

// WithoutMirrorUsers stops the containers of all Pods with mirrored volumes, calls work, and lets
// them start again. The Pods get their preStop hooks and grace periods, and are not deleted. If ctx
// is done before they have stopped, work is not called. Calls must not overlap.
func (n *Node) WithoutMirrorUsers(ctx context.Context, work func(context.Context) error) error {
	n.mirrorHold.active.Store(true)
	n.wakeAll()
	defer n.wakeAll()
	defer n.mirrorHold.active.Store(false)

	poll := time.NewTicker(stagePoll)
	defer poll.Stop()

	var cause error
	for {
		err := n.checkMirrorsUnused(ctx)
		if err == nil {
			return work(ctx)
		}
		if cause == nil || ctx.Err() == nil { // a check that the deadline has cut short names no Pod
			cause = err
		}

		select {
		case <-ctx.Done():
			return fmt.Errorf("stop the Pods with mirrored volumes: %w", cause)
		case <-poll.C:
		}
	}
}

// checkMirrorsUnused returns an error if a container may use a mirrored volume.
func (n *Node) checkMirrorsUnused(ctx context.Context) error {
	if n.mirrorHold.starts.Load() > 0 {
		return errors.New("a container is still starting")
	}

	pods := n.assignedPods()
	var ids []string
	for _, pod := range pods {
		ids = append(ids, mirroredVolumes(pod)...)
	}
	users, err := n.volumeUsers(ctx, ids...)
	if err != nil || len(users) == 0 {
		return err
	}

	for _, pod := range pods {
		if string(pod.UID) == users[0] {
			return fmt.Errorf("pod %s/%s is still running", pod.Namespace, pod.Name)
		}
	}
	return errors.New("a deleted Pod is still running")
}

// isHeld reports whether the mirrorHold applies to a Pod.
func (n *Node) isHeld(pod *corev1.Pod) bool {
	return n.mirrorHold.active.Load() && len(mirroredVolumes(pod)) > 0
}

// countStart records that a container of a Pod is starting, until done is called.
func (n *Node) countStart(pod *corev1.Pod) (done func()) {
	if len(mirroredVolumes(pod)) == 0 {
		return func() {}
	}

	n.mirrorHold.starts.Add(1)
	return func() { n.mirrorHold.starts.Add(-1) }
}

// stopForMirrorHold stops the Pod's containers if the mirrorHold applies to it.
func (w *podWorker) stopForMirrorHold(ctx context.Context, pod *corev1.Pod) error {
	if !w.node.isHeld(pod) {
		return nil
	}

	// With this limit, interrupt shortens neither the wait for the traffic nor the stop.
	limit := time.Now().Add(4*maxReleaseTime + 2*terminationGrace(pod) + core.StopExtension)
	return w.interrupt(ctx, pod, limit, errMirrorHold.Error())
}
