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

// cleanupDelay is how long garbage collection waits after a container is removed. The delay batches
// removals, because each collection writes to disk.
const cleanupDelay = 30 * time.Second

// cleanup frees the disk space of removed containers. It first releases the root file systems of
// containers that an earlier agent removed or never started.
func (n *Node) cleanup(ctx context.Context) error {
	select {
	case <-ctx.Done():
		return nil
	case <-n.cfg.Replica.SyncedC():
	}
	if err := n.releaseOrphans(ctx); err != nil && ctx.Err() == nil {
		n.log.Warn("cannot release old root file systems", "err", err)
	}
	n.records.sweep(n.hasPod, n.cfg.Now())
	timer := time.NewTimer(cleanupDelay)
	defer timer.Stop()
	for {
		select {
		case <-ctx.Done():
			return nil
		case <-timer.C:
		}
		if err := n.cfg.Images.Collect(ctx); err != nil && ctx.Err() == nil {
			n.log.Warn("cannot free disk space", "err", err)
		}
		select {
		case <-ctx.Done():
			return nil
		case <-n.freed:
		}
		timer.Reset(cleanupDelay)
	}
}

// releaseOrphans releases the root file systems of Pods that are not assigned to this node and have
// no containers on it.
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
		used[s.ID.String()] = true
		used[sharedRootKey(s.ID, s.Labels[labelImage])] = true
	}
	for _, key := range keys {
		if used[key] || n.hasWorkerFor(key) {
			continue
		}
		if err := n.cfg.Images.Release(ctx, key); err != nil {
			return err
		}
	}
	return nil
}

// hasWorkerFor reports whether a root file system key belongs to one of this node's Pods.
func (n *Node) hasWorkerFor(key string) bool {
	n.mu.Lock()
	defer n.mu.Unlock()
	for uid := range n.workers {
		if len(key) > len(uid) && key[:len(uid)] == string(uid) {
			return true
		}
	}
	return false
}

// imagesInUse returns the images that this node's Pods reference and the images of its running
// containers.
func (n *Node) imagesInUse(ctx context.Context) (map[string]bool, error) {
	used := map[string]bool{}
	for _, row := range n.cfg.Replica.Store().List(object.KindPod, "", object.NodeIndex(n.cfg.Name)) {
		pod, err := object.Decode[corev1.Pod](row)
		if err != nil {
			return nil, err
		}
		for _, m := range containerspec.AllMembers(pod) {
			digest := object.PinnedImage(pod, m.Name)
			used[object.ResolveImage(n.cfg.Replica.Store(), pod.Namespace, m.Image, digest)] = true
			used[digest] = true
		}
	}
	onTrial, err := n.trialImages("")
	if err != nil {
		return nil, err
	}
	for _, digest := range onTrial {
		used[digest] = true
	}
	assignment, err := object.VolumeAssignmentOf(n.cfg.Replica.Store(), n.cfg.Name)
	if err != nil {
		return nil, err
	}
	for _, mirror := range assignment.Mirrors { // their Pods may fail over to this node
		for reference, digest := range mirror.Images {
			if ref, err := image.Familiar(reference); err == nil {
				used[ref] = true
			}
			used[digest] = true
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
