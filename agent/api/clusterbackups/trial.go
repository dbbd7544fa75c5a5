package clusterbackups

import (
	"slices"

	corev1 "k8s.io/api/core/v1"

	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/projectop"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

// withhold removes the namespace of a stuck trial from a backup, because its objects and data may still
// be undone. It lists the claims as missing, so that retention keeps the last backup that has them.
func (inv *inventory) withhold(t *projectop.Operation) {
	missing := &skeinv1.ExportMissing{Namespace: t.Project, Reason: t.Reason(), Hint: t.Hint()}
	for _, claim := range inv.claims {
		if claim.Namespace == t.Project {
			missing.Claims = append(missing.Claims, claim.Name)
		}
	}
	if len(missing.GetClaims()) > 0 {
		inv.withheld = append(inv.withheld, missing)
	}

	inv.claims = slices.DeleteFunc(inv.claims, func(claim *corev1.PersistentVolumeClaim) bool { return claim.Namespace == t.Project })
	inv.objects = slices.DeleteFunc(inv.objects, func(obj object.Object) bool {
		_, isClaim := obj.(*corev1.PersistentVolumeClaim)
		isListed := isClaim && slices.Contains(missing.GetClaims(), obj.GetName())
		return obj.GetNamespace() == t.Project && !isListed
	})
	inv.warn("namespace %s is not in the backup, because %s", t.Project, t.Reason())
}
