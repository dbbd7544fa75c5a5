package node

import (
	"context"
	"fmt"
	"time"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/resource"

	"github.com/skein-dev/skein/agent/node/containerspec"
	"github.com/skein-dev/skein/runtime/container"
)

const (
	// measureInterval is how often the disk usage of a Pod with a storage limit is measured.
	measureInterval = 10 * time.Second
	// maxEntries bounds the number of files scanned. A directory with more files counts as over its
	// limit.
	maxEntries = 200_000

	reasonEvicted = "Evicted"
)

// measurement is one scan of a Pod's disk usage.
type measurement struct {
	w   *podWorker
	ctx context.Context
	pod *corev1.Pod
}

// measure evicts the Pod if it exceeds an ephemeral storage limit. As in Kubernetes, that is the
// case if a volume exceeds its sizeLimit, if a container has written more than its limit, or if all
// containers and volumes together exceed the sum of the containers' limits. Memory-backed volumes
// do not count. Logs do not count either, because their size is limited separately.
func (w *podWorker) measure(ctx context.Context, pod *corev1.Pod, statuses []container.Status, now time.Time) (next time.Time) {
	if w.evicted != "" || !hasStorageLimit(pod) {
		return time.Time{}
	}
	if now.Before(w.measuredAt.Add(measureInterval)) {
		return w.measuredAt.Add(measureInterval)
	}
	w.measuredAt = now
	m := measurement{w: w, ctx: ctx, pod: pod}
	if why := m.exceededLimit(statuses); why != "" && ctx.Err() == nil {
		w.evict(pod, why)
		w.discardLayers(ctx, pod)
	}
	return now.Add(measureInterval)
}

// exceededLimit describes a limit that the Pod exceeds, or returns "".
func (m measurement) exceededLimit(statuses []container.Status) string {
	var total, totalLimit int64
	for i := range m.pod.Spec.Volumes {
		v := &m.pod.Spec.Volumes[i]
		if v.EmptyDir == nil || v.EmptyDir.Medium == corev1.StorageMediumMemory {
			continue
		}
		used, why := m.volume(v)
		if why != "" {
			return why
		}
		total += used
	}
	hasLimit := false
	for _, c := range containerspec.Members(m.pod) {
		limit, has := c.Resources.Limits[corev1.ResourceEphemeralStorage]
		hasLimit = hasLimit || has
		totalLimit += limit.Value()
		attempts := containerspec.Attempts(c.Name, statuses)
		if len(attempts) == 0 {
			continue
		}
		used, over := m.container(attempts[0])
		switch {
		case !has:
		case over:
			return fmt.Sprintf("container %s has an ephemeral-storage limit and has written more than %d files", c.Name, maxEntries)
		case used > limit.Value():
			return fmt.Sprintf("container %s has written %d bytes, which exceeds its ephemeral-storage limit of %s", c.Name, used, limit.String())
		}
		total += used
	}
	if hasLimit && total > totalLimit {
		return fmt.Sprintf("containers and emptyDir volumes use %d bytes, which exceeds the total ephemeral-storage limit of %s",
			total, resource.NewQuantity(totalLimit, resource.BinarySI).String())
	}
	return ""
}

func (m measurement) volume(v *corev1.Volume) (used int64, why string) {
	if m.w.node.cfg.Volumes == nil {
		return 0, ""
	}
	used, over, err := m.w.node.cfg.Volumes.Used(string(m.w.uid), v.Name, maxEntries)
	limit := v.EmptyDir.SizeLimit
	switch {
	case err != nil:
		m.w.log.Warn("cannot measure volume", "volume", v.Name, "err", err)
	case limit == nil:
	case over:
		return used, fmt.Sprintf("emptyDir volume %q has a size limit and contains more than %d files and directories", v.Name, maxEntries)
	case used > limit.Value():
		return used, fmt.Sprintf("emptyDir volume %q uses %d bytes, which exceeds its limit of %s", v.Name, used, limit.String())
	}
	return used, ""
}

// container measures what a container has written outside its volumes.
func (m measurement) container(attempt container.Status) (used int64, over bool) {
	used, over, err := m.w.node.rootUsage(m.ctx, m.pod, attempt)
	if err != nil && m.ctx.Err() == nil {
		m.w.log.Warn("cannot measure container disk usage", "container", attempt.ID.String(), "err", err)
	}
	return used, over
}

// hasStorageLimit reports whether any container or disk-backed emptyDir volume of the Pod has a
// storage limit.
func hasStorageLimit(pod *corev1.Pod) bool {
	for i := range pod.Spec.Volumes {
		if e := pod.Spec.Volumes[i].EmptyDir; e != nil && e.SizeLimit != nil && e.Medium != corev1.StorageMediumMemory {
			return true
		}
	}
	for _, c := range containerspec.Members(pod) {
		if _, has := c.Resources.Limits[corev1.ResourceEphemeralStorage]; has {
			return true
		}
	}
	return false
}

// evict marks the Pod for permanent termination because it exceeds a limit.
func (w *podWorker) evict(pod *corev1.Pod, why string) {
	if w.evicted == "" {
		w.evicted = why
		w.event(pod, corev1.EventTypeWarning, reasonEvicted, why)
	}
}
