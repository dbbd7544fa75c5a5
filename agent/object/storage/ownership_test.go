package storage

import (
	"testing"

	"github.com/google/go-cmp/cmp"
	"github.com/google/go-cmp/cmp/cmpopts"
	corev1 "k8s.io/api/core/v1"
)

// The annotations are part of the stored format.
func TestOwnershipEncoding(t *testing.T) {
	v := &corev1.PersistentVolume{}
	for _, step := range []struct {
		set  Ownership
		want map[string]string
	}{
		{Ownership{Generation: 1}, nil},
		{Ownership{Generation: 1, New: true}, map[string]string{"skein.dev/volume-new": "true"}},
		{Ownership{Generation: 3, Leased: true, Quarantined: "owner-1"}, map[string]string{
			"skein.dev/volume-generation": "3", "skein.dev/volume-leased": "true", "skein.dev/volume-from-aside": "owner-1",
		}},
		{Ownership{Generation: 4}, map[string]string{"skein.dev/volume-generation": "4"}},
	} {
		SetOwnership(v, step.set)
		if diff := cmp.Diff(step.want, v.Annotations, cmpopts.EquateEmpty()); diff != "" {
			t.Errorf("annotations after setting %+v (-want +got):\n%s", step.set, diff)
		}
		if got := OwnershipOf(v); got != step.set {
			t.Errorf("OwnershipOf = %+v, want %+v", got, step.set)
		}
	}
}
