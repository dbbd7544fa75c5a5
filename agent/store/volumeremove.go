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

// A RemovedVolume is what became of a claim and its data.
type RemovedVolume struct {
	Claim, Volume string
	Until         time.Time // when the data goes; the zero time: now
}

// RemoveVolume deletes a claim together with its data: the next claim of its name begins empty.
// The data is kept for a while all the same, unless it shall go now. Then that of earlier claims
// of this name goes, too.
func (s *Store) RemoveVolume(ctx context.Context, namespace, name string, now bool) (out RemovedVolume, err error) {
	_, err = s.Commit(ctx, func() (*logv1.Txn, error) {
		out = RemovedVolume{Claim: name}
		if err := s.unused(namespace, name); err != nil {
			return nil, err
		}
		txn := &logv1.Txn{}
		key := state.Key{Kind: object.KindPersistentVolumeClaim, Namespace: namespace, Name: name}
		row, there := s.state().Get(key)
		if there {
			txn.Ops = append(txn.Ops, object.Delete(key, row.Version))
		}
		for _, row := range s.state().List(object.KindPersistentVolume, "", "") {
			v, err := object.Decode[corev1.PersistentVolume](row)
			if err != nil {
				return nil, err
			}
			_, released := storage.KeptUntil(v)
			if ref := v.Spec.ClaimRef; ref == nil || ref.Namespace != namespace || ref.Name != name || !storage.IsOwnVolume(v) || v.DeletionTimestamp != nil || storage.Discarded(v) && !now {
				continue
			}
			if until, _ := storage.KeptUntil(v); out.Volume == "" || !released || out.Until.Before(until) && !there {
				out.Volume, out.Until = v.Name, until
			}
			switch {
			case now:
				storage.EndVolume(v, s.cfg.Now())
			case released: // of an earlier claim, or from before a restore: it goes when it would have
				v.Annotations[storage.AnnotationVolumeDiscarded] = "true"
			default:
				storage.DiscardVolume(v, s.cfg.Now().Add(storage.KeepDeleted))
				out.Until, _ = storage.KeptUntil(v)
			}
			op, err := object.Put(v, row.Version)
			if err != nil {
				return nil, err
			}
			txn.Ops = append(txn.Ops, op)
		}
		if now {
			out.Until = time.Time{}
		}
		if len(txn.Ops) == 0 {
			return nil, errorf(NotFound, "\"skein volume ls\" lists the claims, and what is kept of deleted ones", "persistentvolumeclaim %q not found in namespace %s", name, namespace)
		}
		return txn, nil
	})
	return out, err
}

// unused refuses a claim that a Pod uses. One that has no node yet uses nothing, as in Kubernetes:
// it may be the data that it waits for.
func (s *Store) unused(namespace, claim string) error {
	for _, row := range s.state().List(object.KindPod, namespace, "") {
		pod, err := object.Decode[corev1.Pod](row)
		if err != nil {
			return err
		}
		if pod.Spec.NodeName != "" && !core.PodFinished(pod) && slices.Contains(core.Claims(pod), claim) {
			return errorf(Refused, "end what uses it first, with \"skein delete\", or \"skein scale\" to 0 replicas", "persistentvolumeclaim %q is in use by pod/%s; nothing was changed", claim, pod.Name)
		}
	}
	return nil
}

// deleteVolume gives up the data of a PersistentVolume whose claim is gone. It is kept for a while
// all the same, and only a claim that names the volume gets it. With a grace of 0 it goes now: the
// leader forgets the volume once its node has removed the data.
func (s *Store) deleteVolume(row *state.Row, grace int64) (*logv1.Op, error) {
	v, err := object.Decode[corev1.PersistentVolume](row)
	if err != nil || v.DeletionTimestamp != nil {
		return nil, err
	}
	if storage.ByHand(v) {
		return s.deleteManual(v, row)
	}
	if _, released := storage.KeptUntil(v); !released {
		hint := ""
		if ref := v.Spec.ClaimRef; ref != nil {
			hint = "delete the claim first: \"skein delete pvc " + ref.Name + " -n " + ref.Namespace + "\""
		}
		return nil, errorf(Refused, hint, "persistentvolume %q has a claim; nothing was changed", v.Name)
	}
	retained := v.Spec.PersistentVolumeReclaimPolicy == corev1.PersistentVolumeReclaimRetain
	switch {
	case grace == 0:
		storage.EndVolume(v, s.cfg.Now())
	case storage.Discarded(v) && !retained:
		return nil, nil // it goes when it would have
	default:
		v.Spec.PersistentVolumeReclaimPolicy = corev1.PersistentVolumeReclaimDelete // Retain has kept it until now
		storage.DiscardVolume(v, s.cfg.Now().Add(storage.KeepDeleted))
	}
	return object.Put(v, row.Version)
}

// keepVolumeAnnotations has a Pod, Node or PersistentVolume that a person writes say the same of
// volumes as before: where data is, and which of it a Pod may mount, is for the leader to say.
func keepVolumeAnnotations(obj object.Object, before *state.Row) error {
	var kept []string
	switch object.KeyOf(obj).Kind {
	case object.KindPod, object.KindNode:
		kept = storage.VolumeAnnotations
	case object.KindPersistentVolume:
		kept = storage.VolumeFacts
	default:
		return nil
	}
	var had map[string]string
	if before != nil {
		old, err := object.DecodeAny(before)
		if err != nil {
			return err
		}
		had = old.GetAnnotations()
	}
	now := obj.GetAnnotations()
	if !slices.ContainsFunc(kept, func(key string) bool { return now[key] != had[key] }) {
		return nil
	}
	now = maps.Clone(now)
	if now == nil {
		now = map[string]string{}
	}
	for _, key := range kept {
		if delete(now, key); had[key] != "" {
			now[key] = had[key]
		}
	}
	obj.SetAnnotations(now)
	return nil
}
