package store

import (
	corev1 "k8s.io/api/core/v1"

	"github.com/skein-dev/skein/agent/object/projectop"
)

// checkClosure rejects a new Pod or debug container whose work the trial of a release may undo.
// Another Pod on the project's claims waits in the scheduler instead, unless it names a node. A one-off
// Pod of the project cannot wait, because its version may not match the data afterwards. Unlike
// checkOperations, this also applies to a stuck trial.
func (s *Store) checkClosure(w *write) error {
	pod := w.next.(*corev1.Pod)
	old, exists := w.old.(*corev1.Pod)
	canWait := pod.Spec.NodeName == "" && !projectop.IsMember(pod)

	var trial *projectop.Operation
	switch {
	case exists && len(pod.Spec.EphemeralContainers) > len(old.Spec.EphemeralContainers):
		trial = projectop.Enclosing(s.state(), old)
	case w.before == nil && !canWait:
		trial = projectop.Excluding(s.state(), pod)
	}
	if trial == nil {
		return nil
	}
	if trial.Running() {
		return busy(w.Key, trial)
	}
	return errorf(Refused, trial.Hint(), "%s%s", trial.Reason(), nothingChanged)
}
