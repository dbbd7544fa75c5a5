package node

import (
	"context"
	"errors"
	"slices"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/skein-dev/skein/agent/object/core"
)

// Mirrors controls when Pods may use this node's mirrored volumes.
type Mirrors interface {
	// Ready returns why a volume cannot be used yet, or nil.
	Ready(id string) error
	// Fence subjects a Pod to the leases of its volumes.
	Fence(ctx context.Context, pod string, ids []string) error
	// WaitedForRoom reports whether writes to a volume may have waited for disk space at or after a
	// time.
	WaitedForRoom(id string, since time.Time) bool
	// Resume undoes the shutdown of the volumes.
	Resume()
}

// reasonVolume is the waiting reason of a container whose Pod has a mirrored volume that is not ready.
const reasonVolume = "WaitingForVolume"

func mirroredVolumes(pod *corev1.Pod) (ids []string) {
	for _, v := range core.PodVolumesOf(pod.Annotations) {
		if v.Mirrored {
			ids = append(ids, v.ID)
		}
	}
	slices.Sort(ids)
	return ids
}

// mirrorsReady returns why no container of a Pod may start yet, or nil. Even a container without
// mounts must wait, because the Pod's predecessor may still be running on another node.
func (n *Node) mirrorsReady(pod *corev1.Pod) error {
	if n.isHeld(pod) {
		return errMirrorHold
	}
	for _, id := range mirroredVolumes(pod) {
		if n.cfg.Mirrors == nil {
			return errors.New("this node does not support mirrored volumes")
		}
		if err := n.cfg.Mirrors.Ready(id); err != nil {
			return err
		}
	}
	return nil
}

func (n *Node) fenceMirrors(ctx context.Context, pod *corev1.Pod) error {
	ids := mirroredVolumes(pod)
	if err := n.mirrorsReady(pod); err != nil || len(ids) == 0 {
		return err
	}
	return n.cfg.Mirrors.Fence(ctx, string(pod.UID), ids)
}

// VolumeChanged wakes the Pods that use a volume.
func (n *Node) VolumeChanged(id string) {
	n.mu.Lock()
	defer n.mu.Unlock()
	for _, w := range n.workers {
		volumes := w.volumes.Load()
		if volumes != nil && volumes.Any(func(v core.PodVolume) bool { return v.ID == id }) {
			w.wake()
		}
	}
}
