package store

import (
	"errors"
	"maps"
	"slices"
	"strings"
	"testing"

	corev1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"
	"k8s.io/apimachinery/pkg/api/resource"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/storage"
	"github.com/skein-dev/skein/agent/store/volumeops"
	"github.com/skein-dev/skein/consensus/state"
	logv1 "github.com/skein-dev/skein/proto/log/v1"
)

func TestBindRestored(t *testing.T) {
	s := newStore()
	getClaim := func() *corev1.PersistentVolumeClaim {
		t.Helper()
		row, _ := s.state().Get(state.Key{Kind: object.KindPersistentVolumeClaim, Namespace: DefaultNamespace, Name: "data"})
		claim, err := object.Decode[corev1.PersistentVolumeClaim](row)
		if err != nil {
			t.Fatal(err)
		}
		return claim
	}
	restore := volumeops.Restore{Namespace: DefaultNamespace, Node: "n2", Volumes: []volumeops.RestoredVolume{{Claim: "data", ID: "pvc-1", Size: "1Gi"}}}
	out, err := s.Volumes().BindRestored(t.Context(), restore)
	if err != nil || !out.Claims[0].Created || out.Claims[0].Old != "" || getClaim().Spec.VolumeName != "pvc-1" || getClaim().Status.Phase != corev1.ClaimBound {
		t.Fatalf("BindRestored() = %+v, %v with claim %+v; want a new claim that is bound to pvc-1", out, err, getClaim())
	}
	row, _ := s.state().Get(state.Key{Kind: object.KindPersistentVolume, Name: "pvc-1"})
	v, err := object.Decode[corev1.PersistentVolume](row)
	if err != nil || storage.VolumeNode(v) != "n2" || storage.OwnershipOf(v).New {
		t.Errorf("the volume is on %s with annotations %v, error %v; want it on n2 and not marked as new", storage.VolumeNode(v), v.Annotations, err)
	}

	pod := &corev1.Pod{ObjectMeta: metav1.ObjectMeta{Namespace: DefaultNamespace, Name: "db", UID: "db"}}
	pod.Spec.NodeName = "n2"
	pod.Spec.Volumes = []corev1.Volume{{Name: "d", VolumeSource: corev1.VolumeSource{PersistentVolumeClaim: &corev1.PersistentVolumeClaimVolumeSource{ClaimName: "data"}}}}
	put(t, s, pod, 0)
	restore.Volumes[0].ID = "pvc-2"
	wantRejected := func(hint string) {
		t.Helper()
		var storeErr *Error
		if _, err := s.Volumes().BindRestored(t.Context(), restore); !errors.As(err, &storeErr) || !strings.Contains(storeErr.Message, "pod/db") || !strings.Contains(storeErr.Hint, hint) {
			t.Errorf("BindRestored() with a running Pod = %v, want an error that names pod/db, with a hint", err)
		}
		if _, err := s.Volumes().CheckRestore(restore); !errors.As(err, &storeErr) {
			t.Errorf("CheckRestore: got %v, want an *Error", err)
		}
	}
	wantRejected("--replace")
	restore.Replace = true
	wantRejected("delete the Pod first")
	controls := true
	pod.OwnerReferences = []metav1.OwnerReference{{Kind: object.KindRevision, Name: "db-1", Controller: &controls}}
	row, _ = s.state().Get(object.KeyOf(pod))
	put(t, s, pod, row.Version)
	out, err = s.Volumes().BindRestored(t.Context(), restore)
	if err != nil || out.Claims[0].Created || out.Claims[0].Old != "pvc-1" || !slices.Equal(out.Pods, []string{"db"}) || getClaim().Spec.VolumeName != "pvc-2" {
		t.Errorf("BindRestored() with Replace = %+v, %v; want pvc-1 replaced by pvc-2 and pod db restarted", out, err)
	}
	row, _ = s.state().Get(object.KeyOf(pod))
	if got, err := object.Decode[corev1.Pod](row); err != nil || got.DeletionTimestamp == nil {
		t.Errorf("the Pod was not restarted: %v", err)
	}

	// After RemoveVolume, the next claim with that name starts empty. It must not get the data from
	// before the restore.
	s.dropRow(t, object.KeyOf(pod))
	old := s.volume(t, "pvc-1")
	row, _ = s.state().Get(object.KeyOf(old))
	storage.ReleaseVolume(old, s.cfg.Now().Add(storage.KeepDeleted)) // as the leader does
	put(t, s, old, row.Version)
	if _, err := s.Volumes().RemoveVolume(t.Context(), admin, DefaultNamespace, "data", false); err != nil {
		t.Fatal(err)
	}
	for _, name := range []string{"pvc-1", "pvc-2"} {
		if v := s.volume(t, name); !storage.Discarded(v) || v.DeletionTimestamp != nil {
			t.Errorf("%s: annotations = %v, want discarded but not deleted", name, v.Annotations)
		}
	}
}

func TestBindRestoredRecreatesClaim(t *testing.T) {
	class := "kept"
	original := &corev1.PersistentVolumeClaim{ObjectMeta: metav1.ObjectMeta{
		Namespace: "prod", Name: "pgdata", UID: "old", Labels: map[string]string{"app": "pg"},
		Annotations: map[string]string{"skein.dev/copies": "2", storage.AnnotationVolumeUnused: "x", "kubectl.kubernetes.io/last-applied-configuration": "{}"},
	}}
	original.Spec.AccessModes = []corev1.PersistentVolumeAccessMode{corev1.ReadWriteOncePod}
	original.Spec.StorageClassName = &class
	original.Spec.VolumeName = "pvc-old"
	original.Spec.Resources.Requests = corev1.ResourceList{corev1.ResourceStorage: resource.MustParse("3Gi")}
	volume := storage.ProvisionedVolume{Claim: original, Node: "n1", UID: "v"}.Object()
	saved, err := object.BackupSource(original, volume)
	if err != nil {
		t.Fatal(err)
	}
	retain := corev1.PersistentVolumeReclaimRetain
	// Compose claims use this mode, and "apply" runs after the directories of a Compose file are
	// copied into them.
	unknown := corev1.PersistentVolumeClaimSpec{AccessModes: []corev1.PersistentVolumeAccessMode{corev1.ReadWriteOnce}}
	for name, tt := range map[string]struct {
		manifest    []byte
		want        corev1.PersistentVolumeClaimSpec
		annotations map[string]string
		guessed     bool
	}{
		"recorded in backup":      {manifest: saved.GetManifest(), want: original.Spec, annotations: map[string]string{"skein.dev/copies": "2"}},
		"backup from older build": {want: unknown, guessed: true},
		"invalid access mode":     {manifest: []byte(`{"spec":{"accessModes":["RWX"],"resources":{"requests":{"storage":"3Gi"}}}}`), want: unknown, guessed: true},
	} {
		t.Run(name, func(t *testing.T) {
			s := newStore()
			put(t, s, &storagev1.StorageClass{ObjectMeta: metav1.ObjectMeta{Name: class, UID: "c"}, ReclaimPolicy: &retain}, 0)
			out, err := s.Volumes().BindRestored(t.Context(), volumeops.Restore{Namespace: DefaultNamespace, Node: "n2", Volumes: []volumeops.RestoredVolume{{Claim: "new", ID: "pvc-1", Size: "3Gi", Class: class, Manifest: tt.manifest}}})
			if err != nil || !out.Claims[0].Created || out.Claims[0].Guessed != tt.guessed {
				t.Fatalf("BindRestored() = %+v, %v; want a new claim with Guessed = %t", out, err, tt.guessed)
			}
			row, _ := s.state().Get(state.Key{Kind: object.KindPersistentVolumeClaim, Namespace: DefaultNamespace, Name: "new"})
			got, err := object.Decode[corev1.PersistentVolumeClaim](row)
			if err != nil {
				t.Fatal(err)
			}
			if !slices.Equal(got.Spec.AccessModes, tt.want.AccessModes) || *got.Spec.StorageClassName != class || got.Spec.Resources.Requests.Storage().String() != "3Gi" || got.Spec.VolumeName != "pvc-1" {
				t.Errorf("claim spec = %+v, want the backup's access mode, class and size, bound to pvc-1", got.Spec)
			}
			if !maps.Equal(got.Annotations, tt.annotations) || got.UID == original.UID {
				t.Errorf("annotations = %v, UID = %s; want only the user's annotations and a new UID", got.Annotations, got.UID)
			}
			if v := s.volume(t, "pvc-1"); v.Spec.PersistentVolumeReclaimPolicy != retain || !slices.Equal(v.Spec.AccessModes, tt.want.AccessModes) {
				t.Errorf("volume spec = %+v, want the class's reclaim policy and the claim's access mode", v.Spec)
			}
		})
	}
}

// A claim from another cluster's snapshot names a volume that never existed here, so there is no
// old volume to retain.
func TestBindRestoredMissingOldVolume(t *testing.T) {
	s := newStore()
	claim := &corev1.PersistentVolumeClaim{ObjectMeta: metav1.ObjectMeta{Namespace: DefaultNamespace, Name: "data", UID: "c"}}
	claim.Spec.VolumeName = "pvc-elsewhere"
	claim.Status.Phase = corev1.ClaimPending
	put(t, s, claim, 0)
	out, err := s.Volumes().BindRestored(t.Context(), volumeops.Restore{Namespace: DefaultNamespace, Node: "n2", Volumes: []volumeops.RestoredVolume{{Claim: "data", ID: "pvc-1", Size: "1Gi"}}})
	if err != nil || out.Claims[0].Created || out.Claims[0].Old != "" {
		t.Errorf("BindRestored() = %+v, %v; want no old volume", out, err)
	}
	if v := s.volume(t, "pvc-1"); v.Spec.ClaimRef.Name != "data" {
		t.Errorf("the volume belongs to %v, want claim data", v.Spec.ClaimRef)
	}
}

func (s *Store) volume(t *testing.T, name string) *corev1.PersistentVolume {
	t.Helper()
	row, _ := s.state().Get(state.Key{Kind: object.KindPersistentVolume, Name: name})
	v, err := object.Decode[corev1.PersistentVolume](row)
	if err != nil {
		t.Fatal(err)
	}
	return v
}

func (s *Store) dropRow(t *testing.T, key state.Key) {
	t.Helper()
	if _, err := s.cfg.Log.Commit(t.Context(), &logv1.Txn{Ops: []*logv1.Op{object.Delete(key, object.AnyVersion)}}); err != nil {
		t.Fatal(err)
	}
}

func TestBindRestoredRejectsManualVolume(t *testing.T) {
	s := newStore()
	volume := &corev1.PersistentVolume{ObjectMeta: metav1.ObjectMeta{Name: "hp", UID: "v"}}
	volume.Spec.HostPath = &corev1.HostPathVolumeSource{Path: "/srv"}
	put(t, s, volume, 0)
	claim := &corev1.PersistentVolumeClaim{ObjectMeta: metav1.ObjectMeta{Namespace: DefaultNamespace, Name: "data", UID: "c"}}
	claim.Spec.VolumeName = "hp"
	put(t, s, claim, 0)
	restore := volumeops.Restore{Namespace: DefaultNamespace, Node: "n2", Replace: true, Volumes: []volumeops.RestoredVolume{{Claim: "data", ID: "pvc-1", Size: "1Gi"}}}
	var storeErr *Error
	if _, err := s.Volumes().CheckRestore(restore); !errors.As(err, &storeErr) || !strings.Contains(storeErr.Message, "created manually") {
		t.Errorf("CheckRestore: got %v, want an *Error", err)
	}
	if _, err := s.Volumes().BindRestored(t.Context(), restore); !errors.As(err, &storeErr) {
		t.Errorf("BindRestored: got %v, want an *Error", err)
	}
}
