package node

import (
	"context"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/skein-dev/skein/agent/node/containerspec"
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/runtime/container"
	"github.com/skein-dev/skein/runtime/image"
)

// cleanupPause lets removals gather before space is freed, which writes to disk.
const cleanupPause = 30 * time.Second

// cleanup gives back the space of containers that are no more. Root file systems
// whose containers an earlier agent has removed, or never started, go first.
func (n *Node) cleanup(ctx context.Context) error {
	select {
	case <-ctx.Done():
		return nil
	case <-n.cfg.Replica.SyncedC():
	}
	if err := n.releaseOrphans(ctx); err != nil && ctx.Err() == nil {
		n.log.Warn("cannot release old root file systems", "err", err)
	}
	n.records.sweep(n.mine, n.cfg.Now())
	pause := time.NewTimer(cleanupPause)
	defer pause.Stop()
	for {
		select {
		case <-ctx.Done():
			return nil
		case <-pause.C:
		}
		if err := n.cfg.Images.Collect(ctx); err != nil && ctx.Err() == nil {
			n.log.Warn("cannot free space", "err", err)
		}
		select {
		case <-ctx.Done():
			return nil
		case <-n.freed:
		}
		pause.Reset(cleanupPause)
	}
}

// releaseOrphans releases the root file systems of Pods that are neither
// assigned to this node nor left on it.
func (n *Node) releaseOrphans(ctx context.Context) error {
	keys, err := n.cfg.Images.Snapshots(ctx)
	if err != nil {
		return err
	}
	list, err := n.cfg.Driver.List(ctx)
	if err != nil {
		return err
	}
	used := map[string]bool{}
	for _, s := range list {
		used[s.ID.String()], used[sharedRootKey(s.ID, s.Labels[labelImage])] = true, true
	}
	for _, key := range keys {
		if used[key] || n.assigned(key) {
			continue
		}
		if err := n.cfg.Images.Release(ctx, key); err != nil {
			return err
		}
	}
	return nil
}

// assigned tells whether a key is that of a container of a Pod of this node.
func (n *Node) assigned(key string) bool {
	n.mu.Lock()
	defer n.mu.Unlock()
	for uid := range n.workers {
		if len(key) > len(uid) && key[:len(uid)] == string(uid) {
			return true
		}
	}
	return false
}

// imagesInUse lists what the Pods of this node name, and what its containers were
// made from.
func (n *Node) imagesInUse(ctx context.Context) (map[string]bool, error) {
	used := map[string]bool{}
	for _, row := range n.cfg.Replica.Store().List(object.KindPod, "", object.NodeIndex(n.cfg.Name)) {
		pod, err := object.Decode[corev1.Pod](row)
		if err != nil {
			return nil, err
		}
		for _, m := range containerspec.MembersOf(pod) {
			if ref, err := image.Familiar(m.Image); err == nil {
				used[ref] = true
			}
			used[object.PinnedImage(pod, m.Name)] = true
		}
	}
	list, err := n.cfg.Driver.List(ctx)
	if err != nil {
		return nil, err
	}
	for _, s := range list {
		if s.State == container.Running {
			used[s.Labels[labelImage]] = true
		}
	}
	return used, nil
}
