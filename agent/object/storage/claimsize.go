package storage

import (
	"fmt"

	corev1 "k8s.io/api/core/v1"

	"github.com/skein-dev/skein/agent/object/kind"
	"github.com/skein-dev/skein/agent/object/storage/backup"
)

// claimHealth tells that a claim's volume, or its disk by it, is nearly full, and that its backups
// fail.
func claimHealth(c *corev1.PersistentVolumeClaim, _ func() []*corev1.Pod) kind.Health {
	var out []string
	for _, one := range c.Status.Conditions {
		full := (one.Type == ClaimNearlyFull || one.Type == ClaimFillsDisk) && one.Status == corev1.ConditionTrue
		if full || one.Type == backup.BackedUp && one.Status == corev1.ConditionFalse {
			out = append(out, fmt.Sprintf("persistentvolumeclaim %s/%s: %s", c.Namespace, c.Name, one.Message))
		}
	}
	return kind.Health{Problems: out}
}
