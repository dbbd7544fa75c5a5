package store

import (
	"context"
	"maps"
	"slices"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/core"
	"github.com/skein-dev/skein/agent/object/storage"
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
func (s *Store) RemoveVolume(ctx context.Context, by Writer, namespace, name string, now bool) (out RemovedVolume, err error) {
	c := Change{Key: state.Key{Kind: object.KindPersistentVolumeClaim, Namespace: namespace, Name: name}, Delete: &DeleteOptions{Direct: true}}
	c.Also = func(claim *Result) (ops []*logv1.Op, err error) {
		out = RemovedVolume{Claim: name, Warnings: claim.Warnings}
		if err := s.checkUnused(namespace, name); err != nil {
			return nil, err
		}
		exists := claim.Action == Deleted
		for _, row := range s.state().List(object.KindPersistentVolume, "", "") {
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
				storage.ExpireVolume(v, s.cfg.Now())
			case released: // from an earlier claim or from before a restore; keep its expiry
				v.Annotations[storage.AnnotationVolumeDiscarded] = "true"
			default:
				storage.DiscardVolume(v, s.cfg.Now().Add(storage.KeepDeleted))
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
			return nil, errorf(NotFound, `run "skein volume ls" to list claims and the retained data of deleted claims`, "persistentvolumeclaim %q not found in namespace %s", name, namespace)
		}
		return ops, nil
	}
	_, err = s.Change(ctx, by, Options{}, c)
	return out, err
}

// checkUnused rejects removing a claim that a Pod uses. As in Kubernetes, unscheduled Pods do not
// count, because they may be waiting for the data that is to be removed.
func (s *Store) checkUnused(namespace, claim string) error {
	for _, row := range s.state().List(object.KindPod, namespace, "") {
		pod, err := object.Decode[corev1.Pod](row)
		if err != nil {
			return err
		}
		if pod.Spec.NodeName != "" && !core.PodFinished(pod) && slices.Contains(core.Claims(pod), claim) {
			return errorf(Refused, `stop the workload first, with "skein delete" or by scaling it to 0 replicas with "skein scale"`, "persistentvolumeclaim %q is in use by pod/%s; nothing was changed", claim, pod.Name)
		}
	}
	return nil
}

// deleteVolume discards the data of a released PersistentVolume. The data is still retained for a
// while, but only a claim that names the volume can bind to it. If grace is 0, the data is deleted
// immediately, and the leader removes the PersistentVolume once the node has deleted the data.
func (s *Store) deleteVolume(row *state.Row, grace int64) (*logv1.Op, error) {
	v, err := object.Decode[corev1.PersistentVolume](row)
	if err != nil || v.DeletionTimestamp != nil {
		return nil, err
	}
	if storage.IsManual(v) {
		return s.deleteManual(v, row)
	}
	if _, released := storage.KeptUntil(v); !released {
		hint := ""
		if ref := v.Spec.ClaimRef; ref != nil {
			hint = "delete the claim first: \"skein delete pvc " + ref.Name + " -n " + ref.Namespace + "\""
		}
		return nil, errorf(Refused, hint, "persistentvolume %q is bound to a claim; nothing was changed", v.Name)
	}
	retained := storage.Retained(v)
	switch {
	case grace == 0:
		storage.ExpireVolume(v, s.cfg.Now())
	case storage.Discarded(v) && !retained:
		return nil, nil // already discarded; keep its expiry
	default:
		v.Spec.PersistentVolumeReclaimPolicy = corev1.PersistentVolumeReclaimDelete // Retain would prevent expiry
		storage.DiscardVolume(v, s.cfg.Now().Add(storage.KeepDeleted))
	}
	return object.Put(v, row.Version)
}

// keepVolumeAnnotations preserves the volume annotations when a user writes a Pod, Node or
// PersistentVolume. Only the leader decides where data is stored and which data a Pod may mount.
func keepVolumeAnnotations(obj object.Object, before *state.Row) error {
	var keys []string
	switch object.KeyOf(obj).Kind {
	case object.KindPod, object.KindNode:
		keys = storage.VolumeAnnotations
	case object.KindPersistentVolume:
		keys = storage.ClusterAnnotations
	default:
		return nil
	}
	var oldAnnotations map[string]string
	if before != nil {
		old, err := object.DecodeAny(before)
		if err != nil {
			return err
		}
		oldAnnotations = old.GetAnnotations()
	}
	annotations := obj.GetAnnotations()
	if !slices.ContainsFunc(keys, func(key string) bool { return annotations[key] != oldAnnotations[key] }) {
		return nil
	}
	annotations = maps.Clone(annotations)
	if annotations == nil {
		annotations = map[string]string{}
	}
	for _, key := range keys {
		delete(annotations, key)
		if oldAnnotations[key] != "" {
			annotations[key] = oldAnnotations[key]
		}
	}
	obj.SetAnnotations(annotations)
	return nil
}
