package store

import (
	"testing"

	corev1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"
	"k8s.io/apimachinery/pkg/api/resource"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/storage"
	"github.com/skein-dev/skein/agent/store/volumeops"
)

func TestOnlyAutomaticVolumesAreRestoredIntoImages(t *testing.T) {
	t.Parallel()
	const disk = 100 << 30
	for name, tt := range map[string]struct {
		saved    object.SavedKind
		support  storage.NodeSupport
		twoNodes bool
		want     int64
	}{
		"automatic":  {saved: object.SavedAutomatic, want: disk},
		"directory":  {saved: object.SavedDirectory},
		"thin":       {saved: object.SavedThin},
		"quotas":     {saved: object.SavedAutomatic, support: storage.NodeSupport{Quotas: true}},
		"no mirrors": {saved: object.SavedAutomatic, support: storage.NodeSupport{NoMirrors: true}},
		"two nodes":  {saved: object.SavedAutomatic, twoNodes: true},
	} {
		t.Run(name, func(t *testing.T) {
			s := newStore()

			names := []string{"n1"}
			if tt.twoNodes {
				names = append(names, "n2")
			}
			for _, name := range names {
				node := &corev1.Node{ObjectMeta: metav1.ObjectMeta{Name: name, UID: types.UID(name)}}
				node.Status.Capacity = corev1.ResourceList{corev1.ResourceEphemeralStorage: *resource.NewQuantity(disk, resource.BinarySI)}
				tt.support.AddTo(&node.Status)
				put(t, s, node, 0)
			}

			claim := claimInClass("plain")
			saved, err := object.BackupSource(claim, volumeOfKind(claim, tt.saved))
			if err != nil {
				t.Fatal(err)
			}
			restore := volumeops.Restore{Namespace: DefaultNamespace, Node: "n1"}
			got, err := s.Volumes().RestoredDeviceSize(restore, volumeops.RestoredVolume{Claim: "data", Manifest: saved.GetManifest()})
			if err != nil || got != tt.want {
				t.Errorf("got %d, %v; want %d", got, err, tt.want)
			}
		})
	}
}

func TestChangingClassesDoNotTurnDirectoryIntoImage(t *testing.T) {
	t.Parallel()
	const disk = 100 << 30
	s := newStore()
	node := &corev1.Node{ObjectMeta: metav1.ObjectMeta{Name: "n1", UID: "n1"}}
	node.Status.Capacity = corev1.ResourceList{corev1.ResourceEphemeralStorage: *resource.NewQuantity(disk, resource.BinarySI)}
	put(t, s, node, 0)
	class := &storagev1.StorageClass{ObjectMeta: metav1.ObjectMeta{Name: "automatic", UID: "a"}, Provisioner: storage.MirroredProvisioner}
	class.Annotations = map[string]string{storage.AnnotationAutomatic: "true"}
	put(t, s, class, 0)

	for _, tt := range []struct {
		saved   object.SavedKind
		changes bool
		want    int64
	}{
		{object.SavedDirectory, false, disk},
		{object.SavedDirectory, true, 0},
		{object.SavedAutomatic, true, disk},
	} {
		claim := claimInClass(class.Name)
		saved, err := object.BackupSource(claim, volumeOfKind(claim, tt.saved))
		if err != nil {
			t.Fatal(err)
		}

		restore := volumeops.Restore{Namespace: DefaultNamespace, Node: "n1", ChangesClasses: tt.changes}
		got, err := s.Volumes().RestoredDeviceSize(restore, volumeops.RestoredVolume{Claim: "data", Manifest: saved.GetManifest()})
		if err != nil || got != tt.want {
			t.Errorf("saved as %s, classes change: %t: got %d, %v; want %d", tt.saved, tt.changes, got, err, tt.want)
		}
	}
}
