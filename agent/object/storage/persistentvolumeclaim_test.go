package storage

import (
	"testing"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/resource"

	"github.com/skein-dev/skein/agent/object/schema"
)

func TestClaimCanWithdrawUngrantedRequest(t *testing.T) {
	for name, tt := range map[string]struct {
		volume, requested, got, next string
		refused                      bool
	}{
		"never provisioned":       {requested: "1000Ti", next: "10Gi"},
		"expansion never granted": {volume: "v", requested: "100Gi", got: "10Gi", next: "10Gi"},
		"below capacity":          {volume: "v", requested: "100Gi", got: "10Gi", next: "5Gi", refused: true},
		"unknown capacity":        {volume: "v", requested: "100Gi", next: "10Gi", refused: true},
		"expansion":               {volume: "v", requested: "10Gi", got: "10Gi", next: "20Gi"},
		"below granted request":   {volume: "v", requested: "10Gi", got: "10Gi", next: "9Gi", refused: true},
	} {
		withSize := func(size string) *corev1.PersistentVolumeClaim {
			c := &corev1.PersistentVolumeClaim{}
			c.Spec.VolumeName = tt.volume
			c.Spec.Resources.Requests = corev1.ResourceList{corev1.ResourceStorage: resource.MustParse(size)}
			return c
		}
		old := withSize(tt.requested)
		p := &schema.Problems{}
		if tt.got != "" {
			old.Status.Capacity = corev1.ResourceList{corev1.ResourceStorage: resource.MustParse(tt.got)}
		}

		immutableClaim(withSize(tt.next), old, p)
		if (len(p.List) > 0) != tt.refused {
			t.Errorf("%s: change to %s from %s: got problems %v, want rejected = %t", name, tt.next, tt.requested, p.List, tt.refused)
		}
	}
}

func TestClaimAccessModeChanges(t *testing.T) {
	withMode := func(mode corev1.PersistentVolumeAccessMode) *corev1.PersistentVolumeClaim {
		c := &corev1.PersistentVolumeClaim{}
		c.Spec.VolumeName = "v"
		c.Spec.AccessModes = []corev1.PersistentVolumeAccessMode{mode}
		return c
	}
	for _, tt := range []struct {
		old, next corev1.PersistentVolumeAccessMode
		refused   bool
	}{
		{corev1.ReadWriteOncePod, corev1.ReadWriteOnce, false},
		{corev1.ReadWriteOnce, corev1.ReadWriteOncePod, false},
		{corev1.ReadWriteMany, corev1.ReadWriteOncePod, true},
		{corev1.ReadWriteOncePod, corev1.ReadWriteMany, true},
	} {
		p := &schema.Problems{}
		immutableClaim(withMode(tt.next), withMode(tt.old), p)
		if (len(p.List) > 0) != tt.refused {
			t.Errorf("change to %s from %s: got problems %v, want rejected = %t", tt.next, tt.old, p.List, tt.refused)
		}
	}
}
