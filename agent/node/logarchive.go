package node

import (
	corev1 "k8s.io/api/core/v1"

	"github.com/skein-dev/skein/runtime/container"
)

// LogArchive keeps the output of containers after they are removed.
type LogArchive interface {
	// Track starts archiving containers. It is idempotent and must not block the Pod's worker.
	Track(pod *corev1.Pod, ids ...container.ID)
	// Finish archives the remaining output of a container that is about to be removed.
	Finish(id container.ID)
}

type noLogArchive struct{}

func (noLogArchive) Track(*corev1.Pod, ...container.ID) {}
func (noLogArchive) Finish(container.ID)                {}

// archiveLogs makes sure that the output of a Pod's containers is archived, including that of
// containers that an earlier agent started.
func (n *Node) archiveLogs(pod *corev1.Pod, statuses []container.Status) {
	ids := make([]container.ID, len(statuses))
	for i, s := range statuses {
		ids[i] = s.ID
	}
	n.cfg.LogArchive.Track(pod, ids...)
}
