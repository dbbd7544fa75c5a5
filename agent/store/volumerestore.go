package store

import (
	"context"
	"slices"
	"strings"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/resource"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/core"
	"github.com/skein-dev/skein/agent/object/podspec"
	"github.com/skein-dev/skein/agent/object/storage"
	"github.com/skein-dev/skein/consensus/state"
	logv1 "github.com/skein-dev/skein/proto/log/v1"
)

// A RestoredVolume is a volume on a node that has the data of a backup, and is to be a claim's.
type RestoredVolume struct {
	Namespace, Claim string
	ID, Node         string
	// Of the claim, if it is made: how much it asks for, and its storage class.
	Size, Class string
	Manifest    []byte // that claim as its backup has it, see [object.ClaimFromBackup]
	// Replace restarts the Pods that use the claim. Without it there may be none.
	Replace bool
}

// A ReplacedVolume is what became of the claim that has got a volume.
type ReplacedVolume struct {
	Made    bool     // the claim was made
	Guessed bool     // the backup did not tell its access mode
	Old     string   // the volume that it had, which is kept as that of a deleted claim is
	Pods    []string // that are restarted
}

// CheckRestore tells whether a claim could get another volume now, before its data is brought
// there.
func (s *Store) CheckRestore(v RestoredVolume) error {
	if err := s.checkNamespace(v.Namespace, nil); err != nil {
		return err
	}
	if err := s.replaceable(&v); err != nil {
		return err
	}
	_, _, err := s.restartUsers(&v)
	return err
}

// replaceable refuses a claim whose volume was made by hand: an application would lose its folder
// without a word.
func (s *Store) replaceable(v *RestoredVolume) error {
	row, there := s.state().Get(state.Key{Kind: object.KindPersistentVolumeClaim, Namespace: v.Namespace, Name: v.Claim})
	if !there {
		return nil
	}
	claim, err := object.Decode[corev1.PersistentVolumeClaim](row)
	if err != nil {
		return err
	}
	if row, there = s.state().Get(state.Key{Kind: object.KindPersistentVolume, Name: claim.Spec.VolumeName}); !there {
		return nil
	}
	volume, err := object.Decode[corev1.PersistentVolume](row)
	if err == nil && (!storage.IsOwnVolume(volume)) {
		err = errorf(Refused, "restore into a claim of another name, and copy from there what you need", "persistentvolumeclaim %q has persistentvolume %q, which was made by hand and is not replaced; nothing was changed", v.Claim, volume.Name)
	}
	return err
}

// GiveVolume gives a claim, which is made if it is not there, a volume that was restored.
func (s *Store) GiveVolume(ctx context.Context, v RestoredVolume) (out ReplacedVolume, err error) {
	_, err = s.Commit(ctx, func() (*logv1.Txn, error) {
		out = ReplacedVolume{}
		if err := s.checkNamespace(v.Namespace, nil); err != nil {
			return nil, err
		}
		if err := s.replaceable(&v); err != nil {
			return nil, err
		}
		pods, ops, err := s.restartUsers(&v)
		if err != nil {
			return nil, err
		}
		out.Pods = pods
		claim, version, err := s.claimFor(&v)
		if err != nil {
			return nil, err
		}
		out.Guessed = version == 0 && object.ClaimFromBackup(v.Manifest, v.Namespace, v.Claim) == nil
		if out.Made = version == 0; s.hasVolume(claim) {
			out.Old = claim.Spec.VolumeName
		}
		now := metav1.Time{Time: s.cfg.Now()}.Rfc3339Copy()
		pv := storage.ProvisionedVolume{Claim: claim, Node: v.Node, UID: s.cfg.UID(), Now: now}.Object()
		pv.Name, pv.Spec.CSI.VolumeHandle = v.ID, v.ID
		delete(pv.Annotations, storage.AnnotationVolumeNew) // its data is there: no empty folder stands for it
		stock, err := s.stock(nil)
		if err != nil {
			return nil, err
		}
		if class := stock.Classes[stock.ClassOf(claim)]; class != nil && class.ReclaimPolicy != nil {
			pv.Spec.PersistentVolumeReclaimPolicy = *class.ReclaimPolicy
		}
		storage.BindClaim(claim, pv)
		for _, one := range []struct {
			obj     object.Object
			version uint64
		}{{pv, 0}, {claim, version}} {
			op, err := object.Put(one.obj, one.version)
			if err != nil {
				return nil, err
			}
			ops = append(ops, op)
		}
		return &logv1.Txn{Ops: ops}, nil
	})
	return out, err
}

// hasVolume tells whether the volume that a claim names is there, and the claim's. That of a claim
// which came from the snapshot of another cluster is not.
func (s *Store) hasVolume(claim *corev1.PersistentVolumeClaim) bool {
	row, there := s.state().Get(state.Key{Kind: object.KindPersistentVolume, Name: claim.Spec.VolumeName})
	if !there {
		return false
	}
	v, err := object.Decode[corev1.PersistentVolume](row)
	return err == nil && v.DeletionTimestamp == nil && v.Spec.ClaimRef != nil && v.Spec.ClaimRef.Namespace == claim.Namespace && v.Spec.ClaimRef.Name == claim.Name
}

// claimFor returns the claim that is to get a volume, with version 0 if it is new.
func (s *Store) claimFor(v *RestoredVolume) (*corev1.PersistentVolumeClaim, uint64, error) {
	key := state.Key{Kind: object.KindPersistentVolumeClaim, Namespace: v.Namespace, Name: v.Claim}
	if row, there := s.state().Get(key); there {
		claim, err := object.Decode[corev1.PersistentVolumeClaim](row)
		if err == nil && claim.DeletionTimestamp != nil {
			err = errorf(Refused, "wait until it is gone, or give another name", "persistentvolumeclaim %q is being deleted; nothing was changed", v.Claim)
		}
		return claim, row.Version, err
	}
	if claim := object.ClaimFromBackup(v.Manifest, v.Namespace, v.Claim); claim != nil {
		claim.UID, claim.Generation, claim.CreationTimestamp = types.UID(s.cfg.UID()), 1, metav1.Time{Time: s.cfg.Now()}.Rfc3339Copy()
		return claim, 0, nil
	}
	size, err := resource.ParseQuantity(v.Size)
	if err != nil || size.Sign() <= 0 {
		return nil, 0, errorf(Invalid, "make the claim first, and restore into it", "the backup does not say how large the claim %q was", v.Claim)
	}
	claim := &corev1.PersistentVolumeClaim{ObjectMeta: metav1.ObjectMeta{
		Namespace: v.Namespace, Name: v.Claim, UID: types.UID(s.cfg.UID()), Generation: 1, CreationTimestamp: metav1.Time{Time: s.cfg.Now()}.Rfc3339Copy(),
	}}
	// What is applied next mostly says so, as it does of a folder that a Compose file mounts, and a
	// claim's mode cannot be changed.
	claim.Spec.AccessModes = []corev1.PersistentVolumeAccessMode{corev1.ReadWriteOnce}
	claim.Spec.Resources.Requests = corev1.ResourceList{corev1.ResourceStorage: size}
	if v.Class != "" {
		claim.Spec.StorageClassName = &v.Class
	}
	podspec.DefaultClaimSpec(&claim.Spec)
	return claim, 0, nil
}

// restartUsers ends the Pods that use a claim, which others make anew. It refuses those that
// nobody would make again, and all if none may be ended. One that has no node yet gets the volume
// that the claim has then.
func (s *Store) restartUsers(v *RestoredVolume) (names []string, ops []*logv1.Op, err error) {
	for _, row := range s.state().List(object.KindPod, v.Namespace, "") {
		pod, err := object.Decode[corev1.Pod](row)
		if err != nil {
			return nil, nil, err
		}
		if core.PodFinished(pod) || pod.Spec.NodeName == "" || !slices.Contains(core.Claims(pod), v.Claim) {
			continue
		}
		names = append(names, pod.Name)
		switch {
		case !v.Replace:
		case metav1.GetControllerOf(pod) == nil:
			return nil, nil, errorf(Refused, "delete it first, and make it again afterwards", "pod/%s uses persistentvolumeclaim %q, and nobody would make it again; nothing was changed", pod.Name, v.Claim)
		default:
			op, err := deletePod(row, -1, s.cfg.Now())
			if err != nil {
				return nil, nil, err
			}
			if op != nil {
				ops = append(ops, op)
			}
		}
	}
	if len(names) > 0 && !v.Replace {
		return nil, nil, errorf(Refused, "end them first, like by \"skein scale\" to 0 replicas, or have them restarted with the restored data by --replace",
			"persistentvolumeclaim %q is in use by pod/%s; nothing was changed", v.Claim, strings.Join(names, ", pod/"))
	}
	return names, ops, nil
}
