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

// resync repairs what a lost wake-up would leave behind.
const resync = time.Minute

// watchPods hands every Pod of this node, and every Pod that has left something
// here, to a worker of its own, and wakes that worker when either side changes. A change costs
// the same however many Pods there are.
func (n *Node) watchPods(ctx context.Context) error {
	rows, containers := n.mirror(), n.cfg.Driver.Watch()
	defer rows.Close()
	defer containers.Close()
	synced := n.cfg.Replica.SyncedC()
	due := time.NewTimer(resync)
	defer due.Stop()
	for all := true; ; {
		var err error
		if changed := containers.Take(); all {
			err = n.lookAtAll(ctx, rows)
			due.Reset(resync)
		} else {
			err = n.lookAt(ctx, rows, changed)
		}
		if all = err != nil; all {
			n.log.Warn("cannot list what runs here", "err", err)
			due.Reset(time.Second)
		}
		select {
		case <-ctx.Done():
			return nil
		case <-rows.C():
		case <-containers.C():
		case <-synced:
			synced, all = nil, true
			n.wakeAll()
		case <-due.C:
			all = true
		}
	}
}

// lookAtAll compares the store with the machine, and wakes the workers concerned.
func (n *Node) lookAtAll(ctx context.Context, rows *state.Mirror) error {
	have, err := n.cfg.Driver.List(ctx)
	if err != nil {
		return err
	}
	sandboxes, err := n.cfg.Driver.Sandboxes(ctx)
	if err != nil {
		return err
	}
	n.addresses.Learn(sandboxes)
	synced := n.cfg.Replica.Synced() // asked before, as the copy may become so now
	n.mu.Lock()
	defer n.mu.Unlock()
	n.noteLocked(ctx, rows, slices.Collect(maps.Keys(n.have)), have)
	n.leases.bell.Notify() // those that an earlier agent has started need theirs
	for row := range rows.Rows() {
		if uid := types.UID(row.UID); n.workers[uid] == nil {
			n.assignLocked(ctx, uid, row.Key)
		}
	}
	if !synced {
		return nil
	}
	for _, s := range sandboxes { // something may be here that nobody assigned
		n.podWorkerLocked(ctx, types.UID(s.Pod))
	}
	for pod := range n.have {
		n.podWorkerLocked(ctx, types.UID(pod))
	}
	for _, w := range n.workers {
		if !w.assigned {
			w.wake()
		}
	}
	return nil
}

// lookAt does the same for the rows that have changed, and the containers of some Pods.
func (n *Node) lookAt(ctx context.Context, rows *state.Mirror, pods []string) (err error) {
	var have []container.Status
	if len(pods) > 0 {
		if have, err = n.cfg.Driver.List(ctx, pods...); err != nil {
			return err
		}
	}
	n.mu.Lock()
	defer n.mu.Unlock()
	n.noteLocked(ctx, rows, pods, have)
	return nil
}

// noteLocked takes in the rows that have changed, and containers that were listed. Those of pods
// that have none among them have none any more.
func (n *Node) noteLocked(ctx context.Context, rows *state.Mirror, pods []string, have []container.Status) {
	byPod := make(map[string][]container.Status, len(pods))
	for _, pod := range pods {
		byPod[pod] = nil
	}
	for _, s := range have {
		byPod[s.ID.Pod] = append(byPod[s.ID.Pod], s)
	}
	for pod, list := range byPod {
		if w := n.workers[types.UID(pod)]; w != nil && !sameStatuses(n.have[pod], list) {
			w.wake()
		}
		if n.have[pod] = list; list == nil {
			delete(n.have, pod)
		}
	}
	gone, put := rows.Update()
	for _, row := range gone {
		if w := n.workers[types.UID(row.UID)]; w != nil {
			w.assigned = false
			w.wake()
		}
	}
	for _, row := range put {
		n.assignLocked(ctx, types.UID(row.UID), row.Key)
	}
}

// assignLocked has a worker look at a Pod that has a row.
func (n *Node) assignLocked(ctx context.Context, uid types.UID, key state.Key) {
	w := n.podWorkerLocked(ctx, uid)
	w.key, w.assigned = key, true
	w.wake()
}
