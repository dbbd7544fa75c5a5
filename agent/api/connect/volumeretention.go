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

// keptDataIn says what becomes of the data of all claims of a namespace that is about to be
// deleted; "" if there is none.
func (c *ClusterHandler) keptDataIn(ctx context.Context, namespace string) string {
	var names, volumes []string
	for _, row := range c.Cfg.Consensus.Store().List(object.KindPersistentVolumeClaim, namespace, "") {
		claim, err := object.Decode[corev1.PersistentVolumeClaim](row)
		if err == nil && claim.Spec.VolumeName != "" && !c.madeByHand(claim.Spec.VolumeName) {
			names, volumes = append(names, claim.Name), append(volumes, claim.Spec.VolumeName)
		}
	}
	if len(names) == 0 {
		return ""
	}
	const most = 5
	listed := strings.Join(names[:min(len(names), most)], ", ")
	if more := len(names) - most; more > 0 {
		listed += fmt.Sprintf(" and %d more", more)
	}
	return fmt.Sprintf("the data of persistentvolumeclaim %s %s; \"skein volume undelete %s -n %s\" brings it back, with the namespace, as does another claim of that name",
		listed, c.retention(ctx, "for seven days", volumes...), names[0], namespace)
}

// retention returns "is kept " and the period, unless a nearly full disk makes that period doubtful
// for one of the volumes.
func (c *ClusterHandler) retention(ctx context.Context, period string, volumes ...string) string {
	if risk := c.RetentionRisk(ctx, volumes...); risk != "" {
		return risk
	}
	return "is kept " + period
}

// keptVolume says of a PersistentVolume that is about to be deleted until when its data is kept, and
// how it comes back. It is empty of anything else, and where nothing is kept.
func (c *ClusterHandler) keptVolume(ctx context.Context, key state.Key, grace int64) string {
	row, there := c.Cfg.Consensus.Store().Get(key)
	if !there || key.Kind != object.KindPersistentVolume || grace == 0 {
		return ""
	}
	v, err := object.Decode[corev1.PersistentVolume](row)
	if err != nil || storage.ByHand(v) || v.DeletionTimestamp != nil || v.Spec.ClaimRef == nil {
		return ""
	}
	until := c.Cfg.Now().Add(storage.KeepDeleted)
	if before, released := storage.KeptUntil(v); released && storage.Discarded(v) && before.Before(until) {
		until = before
	}
	return fmt.Sprintf("the data of persistentvolume/%s %s, and no new claim gets it; \"skein volume undelete %s -n %s --volume %s\" brings it back, \"skein delete pv %s --force\" removes it now",
		v.Name, c.retention(ctx, "until "+until.UTC().Format("2006-01-02 15:04 MST"), v.Name), v.Spec.ClaimRef.Name, v.Spec.ClaimRef.Namespace, v.Name, v.Name)
}

// madeByHand tells whether people made a PersistentVolume: its files stay where they are, and are
// not for an undelete.
func (c *ClusterHandler) madeByHand(volume string) bool {
	row, there := c.Cfg.Consensus.Store().Get(state.Key{Kind: object.KindPersistentVolume, Name: volume})
	if !there {
		return false
	}
	v, err := object.Decode[corev1.PersistentVolume](row)
	return err == nil && storage.ByHand(v)
}
