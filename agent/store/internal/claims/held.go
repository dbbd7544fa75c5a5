package claims

import (
	corev1 "k8s.io/api/core/v1"

	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/core"
	"github.com/skein-dev/skein/agent/object/storage/backup"
	"github.com/skein-dev/skein/agent/store/internal/reject"
	"github.com/skein-dev/skein/agent/store/internal/request"
	"github.com/skein-dev/skein/consensus/state"
)

// CheckHeldClaims rejects a new Pod that would bypass the scheduler and start on a claim that a
// restore holds.
func (ru *Rules) CheckHeldClaims(w *request.Write) error {
	pod := w.Next.(*corev1.Pod)
	if w.Before != nil || pod.Spec.NodeName == "" {
		return nil
	}
	for _, name := range core.Claims(pod) {
		row, ok := ru.Rows().Get(state.Key{Kind: object.KindPersistentVolumeClaim, Namespace: pod.Namespace, Name: name})
		if !ok {
			continue
		}
		claim, err := object.Meta(row)
		if err != nil {
			return err
		}
		if id := claim.GetAnnotations()[backup.AnnotationRestoring]; id != "" {
			return reject.Errorf(reject.Refused, "try again when the restore has finished", "persistentvolumeclaim %q is being restored from backup %s%s", name, id, reject.NothingChanged)
		}
	}
	return nil
}
