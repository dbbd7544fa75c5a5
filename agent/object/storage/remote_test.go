package storage

import (
	"testing"

	corev1 "k8s.io/api/core/v1"
)

func TestAVolumeOfAnotherDriverIsNoneOfTheClusters(t *testing.T) {
	for driver, own := range map[string]bool{VolumeDriver: true, "": true, "efs.csi.aws.com": false} {
		v := &corev1.PersistentVolume{}
		v.Spec.CSI = &corev1.CSIPersistentVolumeSource{Driver: driver, VolumeHandle: "v"}
		format, because := newInVolume(v)
		if ByHand(v) == own || Reaches(v, "n1", nil) != own || (Remote(&v.Spec) == "") != own || (format == 0) != own {
			t.Errorf("%q: made by hand: %t, reached: %t, waits for %q, needs format %d because of %s", driver, ByHand(v), Reaches(v, "n1", nil), Remote(&v.Spec), format, because)
		}
	}
}
