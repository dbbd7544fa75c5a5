package manifest

import (
	"strings"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/resource"

	"github.com/skein-dev/skein/agent/object/objecttest"
)

func TestClaimErrors(t *testing.T) {
	checkErrors(t, "claim_errors.txt", objecttest.PersistentVolumeClaim, []mutation{
		{"  accessModes: [ReadWriteOnce]\n", ""},
		{"ReadWriteOnce", "ReadWriteOnce, ReadWriteOncePod"},
		{"ReadWriteOnce", "RWO"},
		{"storageClassName: fast", "storageClassName: Fast one"},
		{"Filesystem", "Block"},
		{"storage: 10Gi", "storage: 0"},
		{"  resources: {requests: {storage: 10Gi}}\n", ""},
		{"storage: 10Gi", "storage: 10Gi, cpu: 1"},
		{"volumeMode: Filesystem", "dataSource: {kind: VolumeSnapshot, name: x, apiGroup: snapshot.storage.k8s.io}"},
	})
}

func TestVolumeErrors(t *testing.T) {
	checkErrors(t, "volume_errors.txt", objecttest.PersistentVolume, []mutation{
		{"  capacity: {storage: 10Gi}\n", ""},
		{"  accessModes: [ReadWriteOnce]\n", ""},
		{"ReadWriteOnce", "RWO"},
		{"Retain", "retain"},
		{"local: {path: /mnt/disk}", "local: {path: mnt/disk}"},
		{"local: {path: /mnt/disk}", "local: {path: /mnt/../etc}"},
		{"local: {path: /mnt/disk}", "volumeMode: Block"},
		{"local: {path: /mnt/disk}", "hostPath: {path: /a}\n  nfs: {server: n, path: /b}"},
		{"local: {path: /mnt/disk}", "nfs: {server: 'host:/path', path: b}"},
		{"local: {path: /mnt/disk}", "csi: {driver: ebs.csi.aws.com}"},
		{"local: {path: /mnt/disk}", "fc: {lun: 1}"},
		{"local: {path: /mnt/disk}", "glusterfs: {endpoints: e, path: v}\n  nfs: {server: n, path: /b}"},
		{"local: {path: /mnt/disk}", "local: {path: /mnt/disk}\n  mountOptions: [noatime]"},
		{"operator: In", "operator: in"},
		{objecttest.PersistentVolume[strings.Index(objecttest.PersistentVolume, "  nodeAffinity:"):], ""},
	})
}

func TestClassErrors(t *testing.T) {
	checkErrors(t, "class_errors.txt", objecttest.StorageClass, []mutation{
		{"provisioner: ebs.csi.aws.com\n", ""},
		{"reclaimPolicy: Retain", "reclaimPolicy: Recycle"},
		{"WaitForFirstConsumer", "Later"},
		{"mountOptions: [noatime]", "allowedTopologies: [{matchLabelExpressions: [{key: zone, values: [a]}]}]"},
	})
}

// A restored claim keeps its volume name, so it either binds to that volume or waits for it. It
// never gets a new, empty volume.
func TestRestoredClaimKeepsVolumeName(t *testing.T) {
	c := &corev1.PersistentVolumeClaim{ObjectMeta: objecttest.Meta("data", time.Hour)}
	c.Spec.AccessModes = []corev1.PersistentVolumeAccessMode{corev1.ReadWriteOnce}
	c.Spec.Resources.Requests = corev1.ResourceList{corev1.ResourceStorage: resource.MustParse("1Gi")}
	c.Spec.VolumeName = "pvc-1"
	c.Status.Phase = corev1.ClaimBound
	saved, err := FromSnapshot(objecttest.Row(t, c, 1))
	if err != nil {
		t.Fatal(err)
	}
	next, err := saved.Create("u", objecttest.Now)
	if err != nil {
		t.Fatal(err)
	}
	if got := next.(*corev1.PersistentVolumeClaim); got.Spec.VolumeName != "pvc-1" || got.Status.Phase != corev1.ClaimPending {
		t.Errorf("restored claim has volume %q and phase %s, want pvc-1 and Pending", got.Spec.VolumeName, got.Status.Phase)
	}
}

// A claim that was recreated after the snapshot holds new data and must not be bound to another
// volume.
func TestRestoreKeepsRecreatedClaimVolume(t *testing.T) {
	claim := func(volume, size string) *corev1.PersistentVolumeClaim {
		c := &corev1.PersistentVolumeClaim{ObjectMeta: objecttest.Meta("data", time.Hour)}
		c.Spec.AccessModes = []corev1.PersistentVolumeAccessMode{corev1.ReadWriteOnce}
		c.Spec.Resources.Requests = corev1.ResourceList{corev1.ResourceStorage: resource.MustParse(size)}
		c.Spec.VolumeName = volume
		c.Status.Phase = corev1.ClaimBound
		return c
	}
	saved, err := FromSnapshot(objecttest.Row(t, claim("pvc-old", "2Gi"), 1))
	if err != nil {
		t.Fatal(err)
	}
	live := claim("pvc-new", "1Gi")
	live.Spec.AccessModes[0] = corev1.ReadWriteOncePod
	next, action, err := saved.Update(objecttest.Row(t, live, 7))
	if err != nil {
		t.Fatal(err)
	}
	got := next.(*corev1.PersistentVolumeClaim)
	if got.Spec.VolumeName != "pvc-new" || got.Spec.AccessModes[0] != corev1.ReadWriteOncePod || got.Spec.Resources.Requests.Storage().String() != "2Gi" || action != Configured {
		t.Errorf("Update = %s with spec %+v; want configured with the live volume and access mode and the saved size", action, got.Spec)
	}
	if text := saved.OtherVolume(next); !strings.Contains(text, "keeps its current volume pvc-new") || !strings.Contains(text, "refers to volume pvc-old") {
		t.Errorf("OtherVolume = %q, want a message that names both volumes", text)
	}
}

func TestPatchClaimRef(t *testing.T) {
	v := parseOne(t, objecttest.PersistentVolume).Object.(*corev1.PersistentVolume)
	v.UID = "u"
	v.Spec.ClaimRef.UID = "gone"
	v.Status.Phase = corev1.VolumeReleased
	next, _, err := patchRow(objecttest.Row(t, v, 1), []byte(`{"spec": {"claimRef": null}}`))
	if err != nil || next.(*corev1.PersistentVolume).Spec.ClaimRef != nil {
		t.Errorf("removing the claimRef: got %v, %v; want a volume without one", next, err)
	}
	if _, _, err := patchRow(objecttest.Row(t, v, 1), []byte(`{"spec": {"claimRef": {"uid": "forged"}}}`)); err == nil {
		t.Error("patching the claimRef's UID succeeded, want an error")
	}
}

// A manifest that omits the storage class keeps the live claim's class. The cluster may have set
// that class from the default StorageClass or during an undelete.
func TestClaimKeepsOmittedClass(t *testing.T) {
	m := parseOne(t, strings.Replace(objecttest.PersistentVolumeClaim, "  storageClassName: fast\n", "", 1))
	first, err := m.Create("u", objecttest.Now)
	if err != nil {
		t.Fatal(err)
	}
	class := "standard"
	first.(*corev1.PersistentVolumeClaim).Spec.StorageClassName = &class
	next, action, err := m.Update(objecttest.Row(t, first, 1))
	if err != nil || action != Unchanged || *next.(*corev1.PersistentVolumeClaim).Spec.StorageClassName != class {
		t.Errorf("applying the same manifest again = %s, %v; want unchanged with the class kept", action, err)
	}
}
