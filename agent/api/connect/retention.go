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

// statefulSetClaimsWarning describes which claims are deleted with a StatefulSet and how to recover
// their data. It returns "" for other kinds.
func (c *ClusterHandler) statefulSetClaimsWarning(ctx context.Context, key state.Key) string {
	row, ok := c.Cfg.Consensus.Store().Get(key)
	if !ok || key.Kind != object.KindStatefulSet {
		return ""
	}
	set, err := object.Decode[appsv1.StatefulSet](row)
	if err != nil || !apps.DeletesClaims(set) {
		return ""
	}
	var names, volumes []string
	for _, claim := range c.Cfg.Consensus.Store().List(object.KindPersistentVolumeClaim, key.Namespace, "") {
		if _, owned := apps.OrdinalOfClaim(set, claim.Key.Name); owned {
			names = append(names, claim.Key.Name)
			if pvc, err := object.Decode[corev1.PersistentVolumeClaim](claim); err == nil {
				volumes = append(volumes, pvc.Spec.VolumeName)
			}
		}
	}
	if len(names) == 0 {
		return ""
	}
	return fmt.Sprintf(`persistentvolumeclaims %s are deleted with the StatefulSet; their data %s; recover it with %s`,
		strings.Join(names, ", "), c.retention(ctx, "for seven days", volumes...), undeleteAdvice(key.Namespace, names))
}
