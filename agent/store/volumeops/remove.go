package volumeops

import (
	"context"
	"slices"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/core"
	"github.com/skein-dev/skein/agent/object/storage"
	"github.com/skein-dev/skein/agent/store/internal/reject"
	"github.com/skein-dev/skein/agent/store/internal/request"
	"github.com/skein-dev/skein/consensus/state"
	logv1 "github.com/skein-dev/skein/proto/log/v1"
)

// A RemovedVolume is the result of RemoveVolume.
type RemovedVolume struct {
	Claim, Volume string
	Until         time.Time // when the data will be deleted; zero means immediately
	Warnings      []string  // from webhooks
}

// RemoveVolume deletes a claim and discards its data, so the next claim with that name starts
// empty. The data is still retained for a while. If now is set, the data is deleted immediately,
// together with the data of earlier claims with that name.
func (m *Manager) RemoveVolume(ctx context.Context, by request.Writer, namespace, name string, now bool) (out RemovedVolume, err error) {
	c := request.Change{Key: state.Key{Kind: object.KindPersistentVolumeClaim, Namespace: namespace, Name: name}, Delete: &request.DeleteOptions{Direct: true}}
	c.Also = func(claim *request.Result) (ops []*logv1.Op, err error) {
		out = RemovedVolume{Claim: name, Warnings: claim.Warnings}
		if err := m.checkUnused(namespace, name); err != nil {
			return nil, err
		}
		exists := claim.Action == request.Deleted
		for _, row := range m.cfg.Rows().List(object.KindPersistentVolume, "", "") {
			v, err := object.Decode[corev1.PersistentVolume](row)
			if err != nil {
				return nil, err
			}
			_, released := storage.KeptUntil(v)
			if ref := v.Spec.ClaimRef; ref == nil || ref.Namespace != namespace || ref.Name != name || !storage.IsManaged(v) || v.DeletionTimestamp != nil || storage.Discarded(v) && !now {
				continue
			}
			if until, _ := storage.KeptUntil(v); out.Volume == "" || !released || out.Until.Before(until) && !exists {
				out.Volume = v.Name
				out.Until = until
			}
			switch {
			case now:
				storage.ExpireVolume(v, m.cfg.Now())
			case released: // from an earlier claim or from before a restore; keep its expiry
				v.Annotations[storage.AnnotationVolumeDiscarded] = "true"
			default:
				storage.DiscardVolume(v, m.cfg.Now().Add(storage.KeepDeleted))
				out.Until, _ = storage.KeptUntil(v)
			}
			op, err := object.Put(v, row.Version)
			if err != nil {
				return nil, err
			}
			ops = append(ops, op)
		}
		if now {
			out.Until = time.Time{}
		}
		if len(ops) == 0 && !exists {
			return nil, reject.Errorf(reject.NotFound, `run "skein volume ls" to list claims and the retained data of deleted claims`, "persistentvolumeclaim %q not found in namespace %s", name, namespace)
		}
		return ops, nil
	}
	_, err = m.cfg.Path.Change(ctx, by, request.Options{}, c)
	return out, err
}

// checkUnused rejects removing a claim that a Pod uses. As in Kubernetes, unscheduled Pods do not
// count, because they may be waiting for the data that is to be removed.
func (m *Manager) checkUnused(namespace, claim string) error {
	for _, row := range m.cfg.Rows().List(object.KindPod, namespace, "") {
		pod, err := object.Decode[corev1.Pod](row)
		if err != nil {
			return err
		}
		if pod.Spec.NodeName != "" && !core.PodFinished(pod) && slices.Contains(core.Claims(pod), claim) {
			return reject.Errorf(reject.Refused, `stop the workload first, with "skein delete" or by scaling it to 0 replicas with "skein scale"`, "persistentvolumeclaim %q is in use by pod/%s; nothing was changed", claim, pod.Name)
		}
	}
	return nil
}
