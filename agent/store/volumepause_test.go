package store

import (
	"strings"
	"testing"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/resource"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/storage"
	"github.com/skein-dev/skein/agent/object/storage/backup"
	"github.com/skein-dev/skein/agent/store/volumeops"
)

func TestRecreatedClaimOfAnotherClusterIsPaused(t *testing.T) {
	scheduled := func(name string) (*corev1.PersistentVolumeClaim, *corev1.PersistentVolume) {
		claim := &corev1.PersistentVolumeClaim{ObjectMeta: metav1.ObjectMeta{
			Namespace: DefaultNamespace, Name: name, UID: "claim",
			Annotations: map[string]string{backup.AnnotationSchedule: "@daily", backup.AnnotationTo: "s3://bucket"},
		}}
		claim.Spec.AccessModes = []corev1.PersistentVolumeAccessMode{corev1.ReadWriteOnce}
		claim.Spec.Resources.Requests = corev1.ResourceList{corev1.ResourceStorage: resource.MustParse("1Gi")}
		return claim, storage.ProvisionedVolume{Claim: claim, Node: "n1", UID: name}.Object()
	}
	claim, volume := scheduled("data")
	backUpAnotherClaim := func(t *testing.T, s *Store) {
		other, otherVolume := scheduled("other")
		storage.BindClaim(other, otherVolume)
		put(t, s, other, 0)
		put(t, s, otherVolume, 0)
		members := []*object.BackupMember{{Claim: other, Volume: otherVolume}}
		_, err := s.Volumes().RecordBackup(t.Context(), members, func(_ int, status *backup.Status) []backup.Event {
			status.ID = "2026-12-20T030000Z"
			return nil
		})
		if err != nil {
			t.Fatal(err)
		}
	}

	for name, tt := range map[string]struct {
		creator string
		prepare func(*testing.T, *Store)
		paused  bool
		warning string
	}{
		"another cluster":              {creator: "other", paused: true, warning: "skein backup resume volumes/default"},
		"this cluster":                 {creator: "this"},
		"older release":                {paused: true, warning: "paused"},
		"older release, retained data": {prepare: func(t *testing.T, s *Store) { put(t, s, volume, 0) }},
		"existing claim":               {creator: "other", prepare: func(t *testing.T, s *Store) { put(t, s, claim, 0) }},
		"destination in use":           {creator: "other", prepare: backUpAnotherClaim},
	} {
		t.Run(name, func(t *testing.T) {
			s := newStore()
			if tt.prepare != nil {
				tt.prepare(t, s)
			}
			src, err := object.BackupSource(claim, volume)
			if err != nil {
				t.Fatal(err)
			}
			if err := object.SetBackupCluster(src, tt.creator); err != nil {
				t.Fatal(err)
			}

			restored := volumeops.RestoredVolume{Claim: "data", ID: "pvc-1", Size: "1Gi", Manifest: src.GetManifest()}
			out, err := s.Volumes().BindRestored(t.Context(), volumeops.Restore{Namespace: DefaultNamespace, Node: "n1", Cluster: "this", Volumes: []volumeops.RestoredVolume{restored}})
			if err != nil {
				t.Fatal(err)
			}
			plan, err := object.BackupPlanOf(s.state(), DefaultNamespace, "data")
			if err != nil || plan == nil || plan.Paused != tt.paused {
				t.Errorf("BackupPlanOf() = %+v, %v; want Paused = %t", plan, err, tt.paused)
			}
			if got := strings.Join(out.Warnings, "\n"); !strings.Contains(got, tt.warning) || tt.warning == "" && got != "" {
				t.Errorf("warnings = %q, want %q", got, tt.warning)
			}
		})
	}
}
