package store

import (
	"cmp"
	"testing"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/storage"
	"github.com/skein-dev/skein/agent/store/volumeops"
)

func TestRestoreKeepsVolumesMirrored(t *testing.T) {
	t.Parallel()
	for name, tt := range map[string]struct {
		claimClass, backupClass string
		old                     *storage.Ownership // of the claim's volume
		want                    bool
	}{
		"directory":                     {},
		"backup of a mirrored volume":   {backupClass: storage.ClassMirrored, want: true},
		"claim that asks for a mirror":  {claimClass: storage.ClassMirrored, want: true},
		"claim that was converted":      {old: &storage.Ownership{Generation: 2, Mirrored: true}, want: true},
		"claim that was converted back": {claimClass: storage.ClassMirrored, backupClass: storage.ClassMirrored, old: &storage.Ownership{Generation: 2}},
	} {
		t.Run(name, func(t *testing.T) {
			s := newStore()
			claim := &corev1.PersistentVolumeClaim{ObjectMeta: metav1.ObjectMeta{Namespace: DefaultNamespace, Name: "data", UID: "c"}}
			claim.Spec.StorageClassName = new(cmp.Or(tt.claimClass, "standard"))
			if tt.old != nil {
				v := storage.ProvisionedVolume{Claim: claim, Node: "n1", UID: "old"}.Object()
				storage.SetOwnership(v, *tt.old)
				storage.BindClaim(claim, v)
				put(t, s, v, 0)
			}
			if tt.old != nil || tt.claimClass != "" {
				put(t, s, claim, 0)
			}
			out, err := s.Volumes().BindRestored(t.Context(), volumeops.Restore{Namespace: DefaultNamespace, Node: "n2", Volumes: []volumeops.RestoredVolume{{Claim: "data", ID: "pvc-1", Size: "1Gi", Class: tt.backupClass}}})
			if err != nil {
				t.Fatal(err)
			}
			v := s.volume(t, "pvc-1")
			got, err := object.VolumeStateOf(s.state(), v)
			if err != nil || out.Claims[0].Mirrored != tt.want || got.AwaitsMirror != tt.want || (got.Move.Converts() && got.Move.Stopping) != tt.want {
				t.Errorf("the volume's state is %+v, %v; want a conversion that blocks its Pods: %t", got, err, tt.want)
			}
			if storage.OwnershipOf(v).Mirrored {
				t.Error("the volume is marked as mirrored while its data is in a directory")
			}
		})
	}
}
