package node

import (
	"context"
	"errors"
	"slices"

	corev1 "k8s.io/api/core/v1"

	"github.com/skein-dev/skein/agent/node/containerspec"
	"github.com/skein-dev/skein/agent/node/overlays"
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/core"
	"github.com/skein-dev/skein/agent/object/release"
	"github.com/skein-dev/skein/runtime/container"
	"github.com/skein-dev/skein/runtime/volume"
)

// labelOverlay is the container label that records the ID of the overlay with which it was started.
const labelOverlay = "overlay"

// Overlays returns the manager of the node's overlays.
func (n *Node) Overlays() *overlays.Manager { return n.overlays }

// overlayOf returns the overlay that a Pod must use, or nil for the real storage.
func (w *podWorker) overlayOf(pod *corev1.Pod) (*release.Overlay, error) {
	var overlay *release.Overlay
	row, closed := w.node.cfg.Replica.Store().Get(object.ClosureKey(pod.Namespace))
	if closed && release.InProject(pod.Namespace, pod.Labels) {
		closure, err := object.Decode[release.Closure](row)
		if err != nil {
			return nil, err
		}
		overlay = closure.Overlay
	}

	// The overlay changes only while the project has no Pods. If the Pod still exists now, the Closure
	// was therefore that of its own run.
	if w.unwanted() {
		return nil, errUnwanted
	}

	usedAnother := func(s container.Status) bool {
		id := s.Labels[labelOverlay]
		if overlay == nil {
			return id != ""
		}
		return id != "" && id != overlay.ID
	}
	if slices.ContainsFunc(w.node.statuses(w.uid), usedAnother) {
		return nil, errors.New("the Pod belongs to a rehearsal that has ended, and must not use the real data; delete it")
	}
	if overlay != nil && w.node.overlays.Store == nil {
		return nil, overlays.ErrUnsupported
	}
	return overlay, nil
}

// A mounter mounts the storage that outlives Pods. Volumes implements it.
type mounter interface {
	Host(pod, container string, number int, path string, kind volume.HostType, sub string) (string, error)
	Persistent(ctx context.Context, pod, container string, number int, v volume.Persistent, sub string) (string, error)
}

// mounterOf returns the mounter for one of a container's mounts. overlay may be nil.
func (w *podWorker) mounterOf(ctx context.Context, pod *corev1.Pod, m *corev1.VolumeMount, overlay *release.Overlay) (mounter, error) {
	v := containerspec.VolumeNamed(pod, m.Name)
	if overlay == nil || v == nil {
		return w.node.cfg.Volumes, nil
	}

	readOnlyClaim := v.PersistentVolumeClaim != nil && v.PersistentVolumeClaim.ReadOnly
	writable := !m.ReadOnly && !readOnlyClaim
	if writable && isUnmanagedAndWritable(pod, v) {
		return nil, errors.New("a trial cannot undo writes to it, because the cluster does not manage its storage")
	}
	return overlayMounter{ctx: ctx, node: w.node, overlay: overlay, claim: core.ClaimOf(pod, v), writable: writable}, nil
}

// isUnmanagedAndWritable reports storage that a trial refuses. A new claim may still be bound to it later.
func isUnmanagedAndWritable(pod *corev1.Pod, v *corev1.Volume) bool {
	if v.NFS != nil {
		return !v.NFS.ReadOnly
	}
	bound, err := core.PodVolumeOf(pod, core.ClaimOf(pod, v))
	return err == nil && bound.Manual != nil && !bound.Manual.ReadOnly
}

// An overlayMounter serves one mount in a rehearsal. It protects writable storage without snapshots even
// if the Overlay omits it, such as the claim of a new replica.
type overlayMounter struct {
	ctx      context.Context
	node     *Node
	overlay  *release.Overlay
	claim    string
	writable bool
}

func (o overlayMounter) Host(pod, container string, number int, path string, kind volume.HostType, sub string) (string, error) {
	overlay := volume.Overlay{ID: o.overlay.ID, HostPaths: o.overlay.HostPaths}
	if o.writable && !slices.Contains(overlay.HostPaths, path) {
		overlay.HostPaths = append(slices.Clone(overlay.HostPaths), path)
	}

	defer o.node.overlays.Mounted()
	return o.node.overlays.Store.OverlayHost(o.ctx, overlay, pod, container, number, path, kind, sub)
}

func (o overlayMounter) Persistent(ctx context.Context, pod, container string, number int, v volume.Persistent, sub string) (string, error) {
	unprotected := o.writable && !v.Mirrored
	if !unprotected && !o.overlay.HasClaim(o.claim) {
		return o.node.cfg.Volumes.Persistent(ctx, pod, container, number, v, sub)
	}

	defer o.node.overlays.Mounted()
	return o.node.overlays.Store.OverlayPersistent(ctx, o.overlay.ID, pod, container, number, v, sub)
}

// withoutPropagation keeps a disk that the host mounts later, which has no overlay, out of a writable mount.
func withoutPropagation(m corev1.VolumeMount) *corev1.VolumeMount {
	if !m.ReadOnly {
		m.MountPropagation = nil
	}
	return &m
}
