package storage

import (
	"testing"

	corev1 "k8s.io/api/core/v1"
)

func TestForeignCSIVolumeIsNotManaged(t *testing.T) {
	for driver, managed := range map[string]bool{VolumeDriver: true, "": true, "efs.csi.aws.com": false} {
		v := &corev1.PersistentVolume{}
		v.Spec.CSI = &corev1.CSIPersistentVolumeSource{Driver: driver, VolumeHandle: "v"}
		if IsManual(v) == managed || Reaches(v, "n1", nil) != managed || (Remote(&v.Spec) == "") != managed {
			t.Errorf("driver %q: manual = %t, reachable = %t, remote = %q; want managed = %t", driver, IsManual(v), Reaches(v, "n1", nil), Remote(&v.Spec), managed)
		}
	}
}
