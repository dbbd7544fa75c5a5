package connect

import (
	"context"
	"fmt"
	"strings"

	corev1 "k8s.io/api/core/v1"

	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/storage"
	"github.com/skein-dev/skein/consensus/state"
)

// namespaceDataWarning describes what happens to the data of a namespace's claims when it is
// deleted. It returns "" if there is no data.
func (c *ClusterHandler) namespaceDataWarning(ctx context.Context, namespace string) string {
	var names, volumes []string
	for _, row := range c.Cfg.Consensus.Store().List(object.KindPersistentVolumeClaim, namespace, "") {
		claim, err := object.Decode[corev1.PersistentVolumeClaim](row)
		if err == nil && claim.Spec.VolumeName != "" && !c.isStaticVolume(claim.Spec.VolumeName) {
			names = append(names, claim.Name)
			volumes = append(volumes, claim.Spec.VolumeName)
		}
	}
	if len(names) == 0 {
		return ""
	}
	const limit = 5
	listed := strings.Join(names[:min(len(names), limit)], ", ")
	if more := len(names) - limit; more > 0 {
		listed += fmt.Sprintf(" and %d more", more)
	}
	if c.isExpiringCopy(namespace) {
		return fmt.Sprintf("the data of persistentvolumeclaim %s is deleted permanently, because %s is a copy with an expiry", listed, namespace)
	}
	return fmt.Sprintf("the data of persistentvolumeclaim %s %s; recover it and the namespace with %s, or by creating a claim with the same name",
		listed, c.retention(ctx, "for seven days", volumes...), undeleteAdvice(namespace, names))
}

// undeleteAdvice returns the quoted commands that recover claims. Each command recovers only one.
func undeleteAdvice(namespace string, claims []string) string {
	const limit = 5
	var commands []string
	for _, claim := range claims[:min(len(claims), limit)] {
		commands = append(commands, "skein volume undelete "+claim+" -n "+namespace)
	}

	advice := `"` + strings.Join(commands, " && ") + `"`
	if len(claims) > limit {
		advice += " and the same command for each other claim"
	}
	return advice
}

// isExpiringCopy reports whether a namespace is a copy whose data is not kept after its removal.
func (c *ClusterHandler) isExpiringCopy(namespace string) bool {
	record, _, err := object.ProjectCopyOf(c.Cfg.Consensus.Store(), namespace)
	return err == nil && record != nil && record.Expiry != nil
}

// retention returns "is kept " followed by period. If a nearly full disk may shorten that period
// for one of the volumes, it returns a warning instead.
func (c *ClusterHandler) retention(ctx context.Context, period string, volumes ...string) string {
	if risk := c.RetentionRisk(ctx, volumes...); risk != "" {
		return risk
	}
	return "is kept " + period
}

// volumeDataWarning describes how long the data of a PersistentVolume is kept after deletion and
// how to recover it. It returns "" for other kinds and if no data is kept.
func (c *ClusterHandler) volumeDataWarning(ctx context.Context, key state.Key, grace int64) string {
	row, ok := c.Cfg.Consensus.Store().Get(key)
	if !ok || key.Kind != object.KindPersistentVolume || grace == 0 {
		return ""
	}
	v, err := object.Decode[corev1.PersistentVolume](row)
	if err != nil || storage.IsManual(v) || v.DeletionTimestamp != nil || v.Spec.ClaimRef == nil {
		return ""
	}
	until := c.Cfg.Now().Add(storage.KeepDeleted)
	if previous, released := storage.KeptUntil(v); released && storage.Discarded(v) && previous.Before(until) {
		until = previous
	}
	return fmt.Sprintf("the data of persistentvolume/%s %s; new claims will not reuse it; recover it with \"skein "+
		"volume undelete %s -n %s --volume %s\", or remove it permanently with \"skein delete pv %s --force\"",
		v.Name, c.retention(ctx, "until "+until.UTC().Format("2006-01-02 15:04 MST"), v.Name), v.Spec.ClaimRef.Name, v.Spec.ClaimRef.Namespace, v.Name, v.Name)
}

// isStaticVolume reports whether a PersistentVolume was created manually. The files of such a
// volume are never removed, so "volume undelete" does not apply.
func (c *ClusterHandler) isStaticVolume(volume string) bool {
	row, ok := c.Cfg.Consensus.Store().Get(state.Key{Kind: object.KindPersistentVolume, Name: volume})
	if !ok {
		return false
	}
	v, err := object.Decode[corev1.PersistentVolume](row)
	return err == nil && storage.IsManual(v)
}
