package connect

import (
	"context"
	"fmt"
	"slices"
	"strings"

	corev1 "k8s.io/api/core/v1"

	"github.com/skein-dev/skein/agent/auth/authz"
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/core"
	"github.com/skein-dev/skein/agent/object/storage"
	"github.com/skein-dev/skein/consensus/state"
	logv1 "github.com/skein-dev/skein/proto/log/v1"
)

// claimDataWarning describes how long the data of a claim, or of all claims in a namespace, is kept
// after deletion and how to recover it. It returns "" for other kinds and for a claim without data.
func (c *ClusterHandler) claimDataWarning(ctx context.Context, key state.Key) string {
	if key.Kind == object.KindNamespace {
		return c.namespaceDataWarning(ctx, key.Name)
	}
	row, ok := c.Cfg.Consensus.Store().Get(key)
	if !ok || key.Kind != object.KindPersistentVolumeClaim {
		return ""
	}
	claim, err := object.Decode[corev1.PersistentVolumeClaim](row)
	if err != nil || claim.Spec.VolumeName == "" {
		return ""
	}
	volume, ok := c.Cfg.Consensus.Store().Get(state.Key{Kind: object.KindPersistentVolume, Name: claim.Spec.VolumeName})
	if !ok {
		return ""
	}
	v, err := object.Decode[corev1.PersistentVolume](volume)
	if err != nil {
		return ""
	}
	period := "until " + storage.KeepUntil(v, c.Cfg.Now()).UTC().Format("2006-01-02 15:04 MST")
	switch {
	case storage.IsManual(v) && v.DeletionTimestamp != nil:
		return fmt.Sprintf("persistentvolume/%s was already deleted and is removed with the claim; its files are kept", v.Name)
	case storage.IsManual(v):
		return fmt.Sprintf("persistentvolume/%s keeps its files and can be reused by a new persistentvolumeclaim named %s in namespace %s", v.Name, key.Name, key.Namespace)
	case storage.Retained(v):
		period = "until seven days after you delete persistentvolume/" + v.Name
	}
	users, err := c.Pods(key.Namespace, "", nil)
	if err != nil {
		return ""
	}
	for _, p := range users {
		if p.Spec.NodeName != "" && !core.PodFinished(p) && slices.Contains(core.Claims(p), key.Name) && !storage.Retained(v) {
			period = "for seven days after the last Pod stops using it; it is in use by pod/" + p.Name
			break
		}
	}
	warning := fmt.Sprintf("the data of persistentvolumeclaim/%s %s; recover it with \"skein volume undelete %s -n %s\" "+
		"or by creating a claim with the same name",
		key.Name, c.retention(ctx, period, v.Name), key.Name, key.Namespace)
	if c.isExpiringCopy(key.Namespace) {
		warning += "; it cannot be recovered once the copy " + key.Namespace + " expires or is deleted"
	}
	return warning
}

// volumesOn lists the volumes whose data is on a node, including those of deleted claims.
func (c *ClusterHandler) volumesOn(node string) ([]*corev1.PersistentVolume, error) {
	var out []*corev1.PersistentVolume
	for _, row := range c.Cfg.Consensus.Store().List(object.KindPersistentVolume, "", "") {
		v, err := object.Decode[corev1.PersistentVolume](row)
		if err != nil {
			return nil, err
		}
		if storage.VolumeNode(v) == node && v.Spec.ClaimRef != nil && !storage.IsManual(v) && v.DeletionTimestamp == nil {
			out = append(out, v)
		}
	}
	return out, nil
}

// claimNames lists the names of the first few claims that the volumes are bound to. Existing claims
// come first. Deleted claims follow, with one entry per name.
func claimNames(volumes []*corev1.PersistentVolume) string {
	const limit = 5
	var names, deleted []string
	counts := map[string]int{}
	for _, v := range volumes {
		name := v.Spec.ClaimRef.Namespace + "/" + v.Spec.ClaimRef.Name
		if _, released := storage.KeptUntil(v); !released {
			names = append(names, name)
			continue
		}

		counts[name]++
		if counts[name] == 1 {
			deleted = append(deleted, name)
		}
	}
	for _, name := range deleted {
		text := name + " (deleted)"
		if n := counts[name]; n > 1 {
			text = fmt.Sprintf("%s (deleted, %d volumes)", name, n)
		}
		names = append(names, text)
	}
	if more := len(names) - limit; more > 0 {
		names = append(names[:limit], fmt.Sprintf("%d more", more))
	}
	return "persistentvolumeclaim " + strings.Join(names, ", ")
}

// loseVolumes returns operations that delete volumes whose data is lost and mark their claims as
// Lost. This prevents a Pod from starting with a new, empty volume.
func (c *ClusterHandler) loseVolumes(volumes []*corev1.PersistentVolume) ([]*logv1.Op, error) {
	var ops []*logv1.Op
	for _, v := range volumes {
		ops = append(ops, object.RemoveAt(c.Cfg.Consensus.Store(), object.KeyOf(v), object.Version(v), c.Cfg.Now()))
		row, ok := c.Cfg.Consensus.Store().Get(state.Key{Kind: object.KindPersistentVolumeClaim, Namespace: v.Spec.ClaimRef.Namespace, Name: v.Spec.ClaimRef.Name})
		if !ok {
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

// authorizeDelete checks that the caller may delete an object. A provisioned volume has a separate
// permission, so that users who delete a claim can also delete its data.
func (c *ClusterHandler) authorizeDelete(ctx context.Context, kind object.Kind, namespace, name string) error {
	a := authz.OnKey("delete", state.Key{Kind: kind.Name, Namespace: namespace, Name: name})
	if row, ok := c.Cfg.Consensus.Store().Get(state.Key{Kind: kind.Name, Name: name}); ok && kind.Name == object.KindPersistentVolume && !c.Allowed(ctx, a) {
		if v, err := object.Decode[corev1.PersistentVolume](row); err == nil && !storage.IsManual(v) {
			a.Subresource = "provisioned"
		}
	}
	err := c.Authorize(ctx, a)
	if err != nil {
		c.AuditResult(ctx, a, err)
	}
	return err
}
