package connect

import (
	"context"
	"fmt"
	"slices"
	"strings"

	corev1 "k8s.io/api/core/v1"

	"github.com/skein-dev/skein/agent/api/backend"
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/core"
	"github.com/skein-dev/skein/agent/object/storage"
	"github.com/skein-dev/skein/consensus/state"
	logv1 "github.com/skein-dev/skein/proto/log/v1"
)

// keptData says of a claim that is about to be deleted until when its data is kept, and how
// it comes back, and of a namespace the same of all its claims. It is empty of anything else, and of
// a claim without data.
func (c *ClusterHandler) keptData(ctx context.Context, key state.Key) string {
	if key.Kind == object.KindNamespace {
		return c.keptDataIn(ctx, key.Name)
	}
	row, there := c.Cfg.Consensus.Store().Get(key)
	if !there || key.Kind != object.KindPersistentVolumeClaim {
		return ""
	}
	claim, err := object.Decode[corev1.PersistentVolumeClaim](row)
	if err != nil || claim.Spec.VolumeName == "" {
		return ""
	}
	volume, there := c.Cfg.Consensus.Store().Get(state.Key{Kind: object.KindPersistentVolume, Name: claim.Spec.VolumeName})
	if !there {
		return ""
	}
	v, err := object.Decode[corev1.PersistentVolume](volume)
	if err != nil {
		return ""
	}
	kept := "until " + storage.KeepUntil(v, c.Cfg.Now()).UTC().Format("2006-01-02 15:04 MST")
	switch {
	case storage.ByHand(v) && v.DeletionTimestamp != nil:
		return fmt.Sprintf("persistentvolume/%s was deleted, and goes with it; its files stay", v.Name)
	case storage.ByHand(v):
		return fmt.Sprintf("persistentvolume/%s keeps its files, for another persistentvolumeclaim %s of namespace %s", v.Name, key.Name, key.Namespace)
	case v.Spec.PersistentVolumeReclaimPolicy == corev1.PersistentVolumeReclaimRetain:
		kept = "until seven days after you delete persistentvolume/" + v.Name
	}
	users, err := c.Pods(key.Namespace, "", nil)
	if err != nil {
		return ""
	}
	for _, p := range users {
		if p.Spec.NodeName != "" && !core.PodFinished(p) && slices.Contains(core.Claims(p), key.Name) && v.Spec.PersistentVolumeReclaimPolicy != corev1.PersistentVolumeReclaimRetain {
			kept = "for seven days after the last Pod that uses it, like pod/" + p.Name
			break
		}
	}
	return fmt.Sprintf("the data of persistentvolumeclaim/%s %s; \"skein volume undelete %s -n %s\" brings it back, as does another claim of that name",
		key.Name, c.retention(ctx, kept, v.Name), key.Name, key.Namespace)
}

// volumesOn lists the volumes whose data is on a node, those of deleted claims among them.
func (c *ClusterHandler) volumesOn(node string) ([]*corev1.PersistentVolume, error) {
	var out []*corev1.PersistentVolume
	for _, row := range c.Cfg.Consensus.Store().List(object.KindPersistentVolume, "", "") {
		v, err := object.Decode[corev1.PersistentVolume](row)
		if err != nil {
			return nil, err
		}
		if storage.VolumeNode(v) == node && v.Spec.ClaimRef != nil && !storage.ByHand(v) && v.DeletionTimestamp == nil {
			out = append(out, v)
		}
	}
	return out, nil
}

// claimNames names the claims of volumes, the first few of many. Those that are there come first, and what
// is kept of deleted ones is one entry for each name.
func claimNames(volumes []*corev1.PersistentVolume) string {
	const most = 5
	var names, deleted []string
	kept := map[string]int{}
	for _, v := range volumes {
		name := v.Spec.ClaimRef.Namespace + "/" + v.Spec.ClaimRef.Name
		if _, released := storage.KeptUntil(v); !released {
			names = append(names, name)
			continue
		}
		if kept[name]++; kept[name] == 1 {
			deleted = append(deleted, name)
		}
	}
	for _, name := range deleted {
		text := name + " (deleted)"
		if n := kept[name]; n > 1 {
			text = fmt.Sprintf("%s (deleted, %d volumes)", name, n)
		}
		names = append(names, text)
	}
	if more := len(names) - most; more > 0 {
		names = append(names[:most], fmt.Sprintf("%d more", more))
	}
	return "persistentvolumeclaim " + strings.Join(names, ", ")
}

// loseVolumes forgets volumes whose data is lost, and says so of their claims: no Pod that uses
// one starts with an empty volume in place of it.
func (c *ClusterHandler) loseVolumes(volumes []*corev1.PersistentVolume) ([]*logv1.Op, error) {
	var ops []*logv1.Op
	for _, v := range volumes {
		ops = append(ops, object.Delete(object.KeyOf(v), object.Version(v)))
		row, there := c.Cfg.Consensus.Store().Get(state.Key{Kind: object.KindPersistentVolumeClaim, Namespace: v.Spec.ClaimRef.Namespace, Name: v.Spec.ClaimRef.Name})
		if !there {
			continue
		}
		claim, err := object.Decode[corev1.PersistentVolumeClaim](row)
		if err != nil {
			return nil, err
		}
		if claim.Spec.VolumeName != v.Name {
			continue
		}
		claim.Status.Phase = corev1.ClaimLost
		op, err := object.Put(claim, row.Version)
		if err != nil {
			return nil, err
		}
		ops = append(ops, op)
	}
	return ops, nil
}

// mayDelete tells whether the caller may delete an object. What only administrators write only they
// delete, save the data of claims that are deleted already.
func (c *ClusterHandler) mayDelete(ctx context.Context, kind object.Kind, name string) error {
	if kind.Writer != object.RoleAdmin {
		return nil
	}
	if row, there := c.Cfg.Consensus.Store().Get(state.Key{Kind: kind.Name, Name: name}); there && kind.Name == object.KindPersistentVolume {
		if v, err := object.Decode[corev1.PersistentVolume](row); err != nil || !storage.ByHand(v) {
			return err
		}
	}
	return backend.Need(ctx, backend.RoleAdmin)
}
