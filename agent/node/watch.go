package node

import (
	"context"
	"maps"
	"slices"
	"time"

	"k8s.io/apimachinery/pkg/types"

	"github.com/skein-dev/skein/consensus/state"
	"github.com/skein-dev/skein/runtime/container"
)

// resync is the interval of the full sync, which recovers from lost wakeups.
const resync = time.Minute

// watchPods runs a worker for every Pod that is assigned to this node or still has resources on it.
// It wakes the worker when the Pod's row or containers change. The cost of a change does not depend
// on the number of Pods.
func (n *Node) watchPods(ctx context.Context) error {
	rows := n.mirror()
	containers := n.cfg.Driver.Watch()
	defer rows.Close()
	defer containers.Close()
	synced := n.cfg.Replica.SyncedC()
	due := time.NewTimer(resync)
	defer due.Stop()
	for all := true; ; {
		var err error
		changed := containers.Take()
		n.wakeFrozen(changed)
		if all {
			err = n.syncAll(ctx, rows)
			due.Reset(resync)
		} else {
			err = n.syncChanged(ctx, rows, changed)
		}

		all = err != nil
		if all {
			n.log.Warn("cannot list containers", "err", err)
			due.Reset(time.Second)
		}
		select {
		case <-ctx.Done():
			return nil
		case <-rows.C():
		case <-containers.C():
		case <-synced:
			synced = nil
			all = true
			n.wakeAll()
		case <-due.C:
			all = true
		}
	}
}

// syncAll compares the store with all containers and sandboxes, and wakes the affected workers.
func (n *Node) syncAll(ctx context.Context, rows *state.Mirror) error {
	statuses, err := n.cfg.Driver.List(ctx)
	if err != nil {
		return err
	}
	sandboxes, err := n.cfg.Driver.Sandboxes(ctx)
	if err != nil {
		return err
	}
	n.addresses.Restore(sandboxes)
	synced := n.cfg.Replica.Synced() // read before the rows: the state may sync concurrently
	n.mu.Lock()
	defer n.mu.Unlock()
	n.updateLocked(ctx, rows, slices.Collect(maps.Keys(n.containers)), statuses)
	n.leases.signal.Notify() // containers from an earlier agent need leases
	for row := range rows.Rows() {
		if uid := types.UID(row.UID); n.workers[uid] == nil {
			n.assignLocked(ctx, uid, row.Key)
		}
	}
	if !synced {
		return nil
	}
	for _, s := range sandboxes { // Pods that are no longer assigned may have left a sandbox
		n.podWorkerLocked(ctx, types.UID(s.Pod))
	}
	for pod := range n.containers {
		n.podWorkerLocked(ctx, types.UID(pod))
	}
	for _, w := range n.workers {
		if !w.assigned {
			w.wake()
		}
	}
	return nil
}

// syncChanged is like syncAll, but covers only the changed rows and the containers of the given
// Pods.
func (n *Node) syncChanged(ctx context.Context, rows *state.Mirror, pods []string) (err error) {
	var statuses []container.Status
	if len(pods) > 0 {
		if statuses, err = n.cfg.Driver.List(ctx, pods...); err != nil {
			return err
		}
	}
	n.mu.Lock()
	defer n.mu.Unlock()
	n.updateLocked(ctx, rows, pods, statuses)
	return nil
}

// updateLocked applies the changed rows and the listed containers. A Pod in pods that has no entry
// in statuses no longer has containers.
func (n *Node) updateLocked(ctx context.Context, rows *state.Mirror, pods []string, statuses []container.Status) {
	byPod := make(map[string][]container.Status, len(pods))
	for _, pod := range pods {
		byPod[pod] = nil
	}
	for _, s := range statuses {
		byPod[s.ID.Pod] = append(byPod[s.ID.Pod], s)
	}
	for pod, list := range byPod {
		if w := n.workers[types.UID(pod)]; w != nil && !sameStatuses(n.containers[pod], list) {
			w.wake()
		}

		n.containers[pod] = list
		if list == nil {
			delete(n.containers, pod)
		}
	}
	deleted, updated := rows.Update()
	for _, row := range deleted {
		if w := n.workers[types.UID(row.UID)]; w != nil {
			w.assigned = false
			w.wake()
		}
	}
	for _, row := range updated {
		n.assignLocked(ctx, types.UID(row.UID), row.Key)
	}
}

// assignLocked marks a Pod as assigned and wakes its worker.
func (n *Node) assignLocked(ctx context.Context, uid types.UID, key state.Key) {
	w := n.podWorkerLocked(ctx, uid)
	w.key = key
	w.assigned = true
	w.wake()
}
