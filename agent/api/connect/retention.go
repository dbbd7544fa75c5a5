package connect

import (
	"context"
	"fmt"
	"strings"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"

	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/apps"
	"github.com/skein-dev/skein/consensus/state"
)

// claimsWith says of a StatefulSet that is about to be deleted which claims go with it, and how their
// data comes back. It is empty of anything else.
func (c *ClusterHandler) claimsWith(ctx context.Context, key state.Key) string {
	row, there := c.Cfg.Consensus.Store().Get(key)
	if !there || key.Kind != object.KindStatefulSet {
		return ""
	}
	set, err := object.Decode[appsv1.StatefulSet](row)
	if err != nil || !apps.DeletesClaims(set) {
		return ""
	}
	var names, volumes []string
	for _, claim := range c.Cfg.Consensus.Store().List(object.KindPersistentVolumeClaim, key.Namespace, "") {
		if _, ours := apps.OrdinalOfClaim(set, claim.Key.Name); ours {
			names = append(names, claim.Key.Name)
			if pvc, err := object.Decode[corev1.PersistentVolumeClaim](claim); err == nil {
				volumes = append(volumes, pvc.Spec.VolumeName)
			}
		}
	}
	if len(names) == 0 {
		return ""
	}
	return fmt.Sprintf("persistentvolumeclaims %s go with it; their data %s, and \"skein volume undelete %s -n %s\" brings it back",
		strings.Join(names, ", "), c.retention(ctx, "for seven days", volumes...), names[0], key.Namespace)
}
