package store

import (
	"testing"

	corev1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"
	"k8s.io/apimachinery/pkg/api/resource"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/storage"
	"github.com/skein-dev/skein/agent/store/volumeops"
)

// claimInClass returns the claim "data" of 1 GiB.
func claimInClass(class string) *corev1.PersistentVolumeClaim {
	claim := &corev1.PersistentVolumeClaim{ObjectMeta: metav1.ObjectMeta{Namespace: DefaultNamespace, Name: "data", UID: "c"}}
	claim.Spec.AccessModes = []corev1.PersistentVolumeAccessMode{corev1.ReadWriteOncePod}
	claim.Spec.StorageClassName = &class
	claim.Spec.Resources.Requests = corev1.ResourceList{corev1.ResourceStorage: resource.MustParse("1Gi")}
	return claim
}

func volumeOfKind(claim *corev1.PersistentVolumeClaim, kind object.SavedKind) *corev1.PersistentVolume {
	ownership := storage.Ownership{Generation: 1, Mirrored: kind != object.SavedDirectory}
	ownership.Thin = kind == object.SavedThin || kind == object.SavedAutomatic
	if kind == object.SavedAutomatic {
		ownership.DeviceSize = 80 << 30
	}

	pv := storage.ProvisionedVolume{Claim: claim, Node: "n1", UID: "old"}.Object()
	storage.SetOwnership(pv, ownership)
	return pv
}

func TestKindOfRestoredVolume(t *testing.T) {
	t.Parallel()
	const (
		directory = object.SavedDirectory
		reserved  = object.SavedReserved
		thin      = object.SavedThin
		automatic = object.SavedAutomatic
	)
	const files = 3 << 30 // more than the claim's size
	space := map[object.SavedKind]int64{reserved: 1 << 30, thin: 1 << 30, automatic: files + storage.ThinOverhead}

	for name, tt := range map[string]struct {
		savedClass string
		saved      object.SavedKind
		class      string           // of the existing claim, if any
		thinClaim  bool             // that claim has the annotation
		replaced   object.SavedKind // its volume, if any
		want       object.SavedKind
	}{
		"automatic volume":                {savedClass: "auto", saved: automatic, want: automatic},
		"converted directory":             {savedClass: "plain", saved: automatic, want: automatic},
		"converted back and forth":        {savedClass: "mirrored", saved: automatic, want: automatic},
		"thin volume":                     {savedClass: "mirrored", saved: thin, want: thin},
		"reserved volume":                 {savedClass: "mirrored", saved: reserved, want: reserved},
		"directory":                       {savedClass: "plain", saved: directory, want: directory},
		"into an automatic claim":         {savedClass: "mirrored", saved: reserved, class: "auto", want: automatic},
		"into a claim that reserves":      {savedClass: "auto", saved: automatic, class: "mirrored", want: reserved},
		"into a thin claim":               {savedClass: "plain", saved: directory, class: "mirrored", thinClaim: true, want: thin},
		"directory of an automatic class": {savedClass: "auto", saved: directory, class: "plain", want: directory},
		"replaces an automatic volume":    {savedClass: "mirrored", saved: reserved, class: "plain", replaced: automatic, want: automatic},
		"replaces a thin volume":          {savedClass: "auto", saved: automatic, class: "mirrored", replaced: thin, want: thin},
		"replaces a reserved volume":      {savedClass: "auto", saved: automatic, class: "auto", replaced: reserved, want: reserved},
		"replaces a directory":            {savedClass: "auto", saved: automatic, class: "auto", replaced: directory, want: directory},
	} {
		t.Run(name, func(t *testing.T) {
			s := newStore()
			class := &storagev1.StorageClass{Provisioner: storage.MirroredProvisioner}
			class.ObjectMeta = metav1.ObjectMeta{Name: "auto", UID: "a", Annotations: map[string]string{storage.AnnotationAutomatic: "true"}}
			object.Default(class)
			put(t, s, class, 0)

			if tt.class != "" {
				claim := claimInClass(tt.class)
				if tt.thinClaim {
					claim.Annotations = map[string]string{storage.AnnotationThin: "true"}
				}
				if tt.replaced != "" {
					old := volumeOfKind(claim, tt.replaced)
					storage.BindClaim(claim, old)
					put(t, s, old, 0)
				}
				put(t, s, claim, 0)
			}

			original := claimInClass(tt.savedClass)
			saved, err := object.BackupSource(original, volumeOfKind(original, tt.saved))
			if err != nil {
				t.Fatal(err)
			}
			restore := volumeops.Restore{Namespace: DefaultNamespace, Node: "n2", Volumes: []volumeops.RestoredVolume{{
				Claim: "data", ID: "pvc-1", Bytes: files, Size: saved.GetSize(), Class: saved.GetStorageClass(), Manifest: saved.GetManifest(),
			}}}

			needs, err := s.Volumes().RestoreNeeds(restore)
			if err != nil || needs.Images["data"] != space[tt.want] {
				t.Errorf("RestoreNeeds() = %+v, %v; want %d bytes", needs, err, space[tt.want])
			}

			out, err := s.Volumes().BindRestored(t.Context(), restore)
			if err != nil || out.Claims[0].Guessed {
				t.Fatalf("BindRestored() = %+v, %v; want a claim that was not guessed", out, err)
			}
			ownership := storage.OwnershipOf(s.volume(t, "pvc-1"))
			ownership.Mirrored = out.Claims[0].Mirrored
			if got := object.SavedKindOf(ownership); got != tt.want {
				t.Errorf("the files become a volume of the kind %s, want %s", got, tt.want)
			}
		})
	}
}

func TestRestoreIgnoresUnknownVolumeKind(t *testing.T) {
	t.Parallel()
	for _, manifest := range []string{`{"volumeKind":"striped"}`, `{"volumeKind":7}`, `{"volumeKind":"automatic"`} {
		s := newStore()
		restored := volumeops.RestoredVolume{Claim: "data", ID: "pvc-1", Size: "1Gi", Manifest: []byte(manifest)}
		out, err := s.Volumes().BindRestored(t.Context(), volumeops.Restore{Namespace: DefaultNamespace, Node: "n2", Volumes: []volumeops.RestoredVolume{restored}})
		if err != nil || out.Claims[0].Mirrored {
			t.Errorf("with the manifest %s, BindRestored() = %+v, %v; want a directory", manifest, out, err)
		}
	}
}

// The default class of release 0.4.0 reserves a claim's size, which the data may exceed.
func TestDefaultClassDoesNotReserveRestoredAutomaticVolume(t *testing.T) {
	t.Parallel()
	s := newStore()
	class := &storagev1.StorageClass{Provisioner: storage.MirroredProvisioner}
	class.ObjectMeta = metav1.ObjectMeta{Name: "old", UID: "o", Annotations: map[string]string{"storageclass.kubernetes.io/is-default-class": "true"}}
	object.Default(class)
	put(t, s, class, 0)

	original := claimInClass("")
	original.Spec.StorageClassName = nil
	saved, err := object.BackupSource(original, volumeOfKind(original, object.SavedAutomatic))
	if err != nil {
		t.Fatal(err)
	}

	restored := volumeops.RestoredVolume{Claim: "data", ID: "pvc-1", Size: saved.GetSize(), Class: saved.GetStorageClass(), Manifest: saved.GetManifest()}
	if _, err := s.Volumes().BindRestored(t.Context(), volumeops.Restore{Namespace: DefaultNamespace, Node: "n2", Volumes: []volumeops.RestoredVolume{restored}}); err != nil {
		t.Fatal(err)
	}
	if got := storage.OwnershipOf(s.volume(t, "pvc-1")); !got.Thin || got.DeviceSize == 0 {
		t.Errorf("the restored volume is %+v, want one that becomes automatic", got)
	}
}
