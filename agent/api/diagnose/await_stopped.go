package diagnose

import (
	"fmt"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/skein-dev/skein/agent/api/backend"
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/core"
)

// failIfStopped ends the wait for a revision if a container in one of its Pods has failed and the
// Docker restart policy does not restart the container. Such a Pod will never become ready.
func (s *Progress) failIfStopped(rev *object.Revision, pods []*corev1.Pod) {
	if s.Done || rev == nil {
		return
	}
	for _, p := range pods {
		if p.DeletionTimestamp != nil || !metav1.IsControlledBy(p, rev) {
			continue
		}
		if c := core.PodCondition(p, corev1.PodReady); c.Reason == object.ReasonStopped {
			s.Done = true
			s.ExitCode = backend.ExitPending
			s.Error = fmt.Sprintf("pod/%s: %s", p.Name, c.Message)
			s.Hint = "see its output with \"skein logs " + p.Name + backend.NamespaceFlag(p.Namespace) + "\""
			return
		}
	}
}
