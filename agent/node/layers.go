package node

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/skein-dev/skein/agent/node/containerspec"
	"github.com/skein-dev/skein/agent/node/layers"
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/podspec"
	"github.com/skein-dev/skein/agent/object/release"
	"github.com/skein-dev/skein/consensus/state"
	"github.com/skein-dev/skein/internal/docker/dockerproject"
	"github.com/skein-dev/skein/internal/project/mountopts"
	"github.com/skein-dev/skein/runtime/container"
	"github.com/skein-dev/skein/runtime/disk"
)

// layerRequest returns nil for a container whose files end with its Pod.
func (n *Node) layerRequest(pod *corev1.Pod, name, digest string) *layers.Request {
	controller := metav1.GetControllerOfNoCopy(pod)
	if n.cfg.Layers.Dir == "" || controller == nil || !release.IsService(pod.Namespace, &pod.ObjectMeta) {
		return nil
	}
	mapsUsers := pod.Spec.HostUsers != nil && !*pod.Spec.HostUsers
	if mapsUsers || podspec.EphemeralContainer(&pod.Spec, name) != nil {
		return nil
	}

	r := &layers.Request{
		Namespace: pod.Namespace, Container: name, Image: cmp.Or(object.PinnedImage(pod, name), digest),
		Pod: string(pod.UID), Owner: string(controller.UID), Replica: layers.AnyReplica,
		ExistingOnly: pod.Spec.RestartPolicy != corev1.RestartPolicyAlways, // it runs once
	}
	if controller.Kind == object.KindRevision {
		r.Owner = pod.Annotations[mountopts.AnnotationLayerOwner]
	}

	options, _ := mountopts.Parse(pod.Annotations[mountopts.Annotation]) // mountVolumes reports the error
	if slices.ContainsFunc(pod.Spec.Volumes, func(v corev1.Volume) bool { return options[v.Name].PerReplica }) {
		r.Replica = mountopts.Replica(pod.Annotations)
	}
	if closure, exists := n.cfg.Replica.Store().Get(object.ClosureKey(pod.Namespace)); exists {
		r.Trial = closure.UID
	}
	return r
}

// layerIsFree returns an error while a container must wait for the layer of its predecessor.
func (n *Node) layerIsFree(ctx context.Context, pod *corev1.Pod, name, digest string) error {
	if r := n.layerRequest(pod, name, digest); r != nil {
		return n.layers.Check(ctx, r)
	}
	return nil
}

// withLayer adds a service's layer to the root file system that the image store has returned.
func (w *podWorker) withLayer(ctx context.Context, pod *corev1.Pod, name, digest string, root []container.Mount) ([]container.Mount, error) {
	r := w.node.layerRequest(pod, name, digest)
	if r == nil {
		return root, nil
	}

	overlay, err := w.overlayOf(pod)
	if err != nil {
		return nil, err
	}
	r.Rehearsal = overlay != nil
	return w.node.layers.Mounts(ctx, r, root)
}

// layerUse implements layers.Manager.UseBy.
func (n *Node) layerUse(ctx context.Context, uid string) layers.Use {
	n.mu.Lock()
	w := n.workers[types.UID(uid)]
	n.mu.Unlock()
	if w != nil && w.containersRemoved.Load() {
		return layers.Free
	}

	pod, err := n.pod(types.UID(uid))
	if err != nil {
		return layers.Held
	}
	hasFinished := pod != nil && finished(pod)
	if pod != nil && pod.DeletionTimestamp == nil && !hasFinished {
		return layers.Held
	}
	if w != nil && !hasFinished { // it may be starting a container
		return layers.Stopping
	}

	statuses, err := n.cfg.Driver.List(ctx, uid)
	if err != nil || slices.ContainsFunc(statuses, func(s container.Status) bool { return s.State == container.Running }) {
		return layers.Stopping
	}
	return layers.Free
}

// rootUsage returns the disk usage of an attempt's root file system, without its image.
func (n *Node) rootUsage(ctx context.Context, pod *corev1.Pod, attempt container.Status) (bytes int64, over bool, _ error) {
	digest := attempt.Labels[labelImage]
	if r := n.layerRequest(pod, attempt.ID.Name, digest); r != nil {
		dir, err := n.layers.Files(r)
		if err != nil {
			return 0, false, err
		}
		if dir != "" {
			return disk.Used(dir, maxEntries)
		}
	}
	return n.cfg.Images.Used(ctx, rootKey(pod, attempt.ID, digest), maxEntries)
}

// discardLayers lets the successor of an evicted Pod start within its limit.
func (w *podWorker) discardLayers(ctx context.Context, pod *corev1.Pod) {
	if w.node.cfg.Layers.Dir == "" || !isComposeService(pod) {
		return
	}
	if err := w.node.layers.Discard(ctx, pod.Namespace, string(pod.UID)); err != nil {
		w.log.Warn("cannot discard the writable layers of an evicted Pod", "err", err)
	}
}

// maintainLayers deletes obsolete layers until ctx is done.
func (n *Node) maintainLayers(ctx context.Context) error {
	if n.cfg.Layers.Dir == "" {
		return nil
	}
	select {
	case <-ctx.Done():
		return nil
	case <-n.cfg.Replica.SyncedC():
	}
	for _, row := range n.cfg.Replica.Store().List(object.KindPod, "", object.NodeIndex(n.cfg.Name)) {
		if err := n.adoptLayers(ctx, row); err != nil && ctx.Err() == nil {
			n.log.Warn("cannot keep the files of a Pod for its successor", "pod", row.Key.Name, "namespace", row.Key.Namespace, "err", err)
		}
	}

	ticker := time.NewTicker(resync)
	defer ticker.Stop()
	for {
		select {
		case <-ctx.Done():
			return nil
		case <-ticker.C:
		}
		n.sweepLayers(ctx)
	}
}

// adoptLayers gives layers to the containers that release 0.7.0 has started.
func (n *Node) adoptLayers(ctx context.Context, row *state.Row) error {
	pod, err := object.Decode[corev1.Pod](row)
	if err != nil || !isComposeService(pod) || pod.DeletionTimestamp != nil {
		return err
	}
	statuses, err := n.cfg.Driver.List(ctx, row.UID)
	if err != nil {
		return err
	}

	for _, m := range containerspec.Members(pod) {
		attempts := containerspec.Attempts(m.Name, statuses)
		if len(attempts) == 0 {
			continue
		}
		digest := attempts[0].Labels[labelImage]
		r := n.layerRequest(pod, m.Name, digest)
		if r == nil || r.Trial != "" || r.ExistingOnly {
			continue
		}
		if dir, _ := n.layers.Files(r); dir != "" { // Mounts reports the error
			continue
		}

		root, err := n.cfg.Images.Mounts(ctx, rootKey(pod, attempts[0].ID, digest), digest)
		if err != nil {
			return err
		}
		if _, err := n.layers.Mounts(ctx, r, root); err != nil {
			return err
		}
	}
	return nil
}

func (n *Node) sweepLayers(ctx context.Context) {
	if !n.cfg.Replica.SyncedWithLeader() {
		return
	}
	retention := layers.Retention
	if n.cfg.Pressure()[string(corev1.NodeDiskPressure)] != "" {
		retention = layers.ShortRetention
	}

	deleted, err := n.layers.Sweep(ctx, n.hasProject, retention)
	if err != nil && ctx.Err() == nil {
		n.log.Warn("cannot delete obsolete writable layers", "err", err)
	}
	for _, l := range deleted {
		if n.cfg.Now().Sub(l.Obsolete) < layers.Retention {
			n.reports.NodeEvent(n.cfg.Name, corev1.EventTypeWarning, "LayerDeleted",
				fmt.Sprintf("deleted the files that an earlier container of %s/%s wrote outside its mounts, because the disk is nearly full", l.Namespace, l.Container))
		}
	}
}

// hasProject reports whether a namespace may have a stopped service. The local state has no workloads.
func (n *Node) hasProject(namespace string) bool {
	store := n.cfg.Replica.Store()
	record, err := object.DockerProjectOf(store, namespace)
	if err != nil || record != nil && record.Phase != dockerproject.Returned {
		return true
	}
	return len(store.List(object.KindService, namespace, "")) > 0
}
