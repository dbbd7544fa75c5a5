package node

import (
	"context"
	"maps"
	"sync"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/skein-dev/skein/agent/node/containerspec"
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/core"
	"github.com/skein-dev/skein/runtime/disk"
	"github.com/skein-dev/skein/runtime/image"
)

// If a volume has filled the disk, only a Pod that mounts the volume can delete data. Such a Pod
// needs a little space to start, and an image that is already on the node.

// makeRoom frees enough space to start a Pod that has persistent volumes, if the disk is full.
// repeated is true if the node has tried that start before.
func (w *podWorker) makeRoom(pod *corev1.Pod, repeated bool) {
	if w.node.cfg.MakeRoom == nil || len(core.PodVolumesOf(pod.Annotations)) == 0 {
		return
	}
	urgency := disk.Urgent
	if repeated || inBatchWorkload(pod) {
		urgency = disk.Routine
	}
	if err := w.node.cfg.MakeRoom(urgency); err != nil {
		w.log.Warn("cannot make room on the full disk", "err", err)
	}
}

// inBatchWorkload reports whether a Pod belongs to a workload that runs to completion. A schedule
// may create any number of those.
func inBatchWorkload(pod *corev1.Pod) bool {
	owner := metav1.GetControllerOfNoCopy(pod)
	if owner == nil {
		return false
	}
	kind, known := object.KindNamed(owner.Kind)
	return known && kind.Ended != nil
}

// volumeImages records the images of the Pods that have used each volume since the agent started.
type volumeImages struct {
	mu       sync.Mutex
	byVolume map[string]map[string][]string // references and digests, by volume ID and container name
}

func (v *volumeImages) record(pod *corev1.Pod) {
	v.mu.Lock()
	defer v.mu.Unlock()
	for _, volume := range core.PodVolumesOf(pod.Annotations) {
		if v.byVolume == nil {
			v.byVolume = map[string]map[string][]string{}
		}
		if v.byVolume[volume.ID] == nil {
			v.byVolume[volume.ID] = map[string][]string{}
		}
		for _, m := range containerspec.Members(pod) {
			reference, _ := image.Familiar(m.Image) // an invalid reference names no image
			v.byVolume[volume.ID][m.Name] = []string{reference, object.PinnedImage(pod, m.Name)}
		}
	}
}

// imagesToKeep returns the images in use. While the disk is full, it adds those of the node's
// volumes, because the node could not pull them again.
func (n *Node) imagesToKeep(ctx context.Context) (map[string]bool, error) {
	used, err := n.imagesInUse(ctx)
	if err != nil {
		return nil, err
	}
	assignment, err := object.VolumeAssignmentOf(n.cfg.Replica.Store(), n.cfg.Name)
	if err != nil {
		return nil, err
	}
	full := n.cfg.Pressure != nil && n.cfg.Pressure()[string(corev1.NodeDiskPressure)] != ""
	v := &n.volumeImages
	v.mu.Lock()
	defer v.mu.Unlock()
	maps.DeleteFunc(v.byVolume, func(id string, _ map[string][]string) bool {
		assigned, ok := assignment.Volumes[id]
		return !ok || assigned.Owner != "" || assigned.Remove
	})
	if !full {
		return used, nil
	}
	for _, containers := range v.byVolume {
		for _, names := range containers {
			for _, name := range names {
				used[name] = true
			}
		}
	}
	return used, nil
}
