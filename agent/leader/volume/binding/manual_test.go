package binding_test

import (
	"fmt"
	"strings"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"
	"k8s.io/apimachinery/pkg/api/resource"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/skein-dev/skein/agent/leader/leadertest"
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/core"
	"github.com/skein-dev/skein/agent/object/storage"
	"github.com/skein-dev/skein/consensus/state"
)

// putDisk creates a hostPath PersistentVolume, pinned to node unless that is empty.
func putDisk(w *leadertest.World, name, size, class, node string) {
	w.T.Helper()
	v := &corev1.PersistentVolume{ObjectMeta: metav1.ObjectMeta{Name: name, UID: "uid-disk"}}
	v.Spec.AccessModes = []corev1.PersistentVolumeAccessMode{corev1.ReadWriteOnce}
	v.Spec.Capacity = corev1.ResourceList{corev1.ResourceStorage: resource.MustParse(size)}
	v.Spec.HostPath = &corev1.HostPathVolumeSource{Path: "/mnt/" + name}
	v.Spec.StorageClassName = class
	if node != "" {
		v.Spec.NodeAffinity = storage.OnNode(node)
	}
	object.Default(v)
	w.Put(v)
}

func getVolume(w *leadertest.World, name string) *corev1.PersistentVolume {
	w.T.Helper()
	row, ok := w.Store.Get(state.Key{Kind: object.KindPersistentVolume, Name: name})
	if !ok {
		w.T.Fatalf("persistentvolume %s not found", name)
	}
	return leadertest.Decode[corev1.PersistentVolume](w, row)
}

func claimNamed(w *leadertest.World, name string) *corev1.PersistentVolumeClaim {
	w.T.Helper()
	return leadertest.Decode[corev1.PersistentVolumeClaim](w, leadertest.Found(w.Store.Get(leadertest.ClaimKey(name))))
}

// putClassClaim creates a claim of the given class.
func putClassClaim(w *leadertest.World, name, class string) {
	w.T.Helper()
	w.PutClaim(name, corev1.ReadWriteOnce)
	c := claimNamed(w, name)
	c.Spec.StorageClassName = &class
	w.Put(c)
}

func TestClaimBindsUserCreatedVolume(t *testing.T) {
	leadertest.Run(t, []string{"n1", "n2", "n3"}, func(w *leadertest.World) {
		putDisk(w, "large", "10Gi", "", "n2")
		putDisk(w, "small", "1Gi", "", "n3")
		w.PutClaim("data", corev1.ReadWriteOnce)
		w.Settle()
		if c := claimNamed(w, "data"); c.Spec.VolumeName != "small" || c.Status.Phase != corev1.ClaimBound || getVolume(w, "small").Status.Phase != corev1.VolumeBound {
			t.Fatalf("before any Pod: claim has volume %q and phase %s, want small and Bound", c.Spec.VolumeName, c.Status.Phase)
		}
		w.Deploy("db", 2, "db:v1", leadertest.MountClaims("data"))
		w.Settle()
		if got := w.PodsByNode(); got["n3"] != 2 {
			t.Errorf("got Pods on %v, want both on n3", got)
		}
		for _, p := range w.Pods() {
			if v, err := core.PodVolumeOf(p, "data"); err != nil || v.Manual == nil || v.Manual.Path != "/mnt/small" {
				t.Errorf("PodVolumeOf(data) = %+v, %v; want the path /mnt/small", v, err)
			}
		}
		w.Deploy("db", 0, "db:v1", leadertest.MountClaims("data"))
		w.Settle()
		w.Delete(leadertest.ClaimKey("data"))
		putClassClaim(w, "other", "")
		w.Settle()
		if v := getVolume(w, "small"); v.Status.Phase != corev1.VolumeReleased || claimNamed(w, "other").Spec.VolumeName != "large" {
			t.Errorf("after claim deletion: volume is %s and the other claim has %q, want Released and large", v.Status.Phase, claimNamed(w, "other").Spec.VolumeName)
		}
		w.PutClaim("data", corev1.ReadWriteOnce)
		w.Settle()
		if claimNamed(w, "data").Spec.VolumeName != "small" || getVolume(w, "small").Status.Phase != corev1.VolumeBound {
			t.Errorf("recreated claim has volume %q, want small", claimNamed(w, "data").Spec.VolumeName)
		}
	})
}

// Pods must wait for a volume that no node can mount. Its data exists elsewhere, so mounting an
// empty directory would look like data loss.
func TestPodsWaitForUnmountableVolume(t *testing.T) {
	t.Parallel()
	for class, storageClass := range map[string]*storagev1.StorageClass{
		"":     nil,
		"fast": {ObjectMeta: metav1.ObjectMeta{Name: "fast", UID: "uid-fast"}, Provisioner: "example.com/disks"}, // would otherwise provision a new volume
	} {
		t.Run("class "+class, func(t *testing.T) {
			leadertest.Run(t, []string{"n1"}, func(w *leadertest.World) {
				if storageClass != nil {
					object.Default(storageClass)
					w.Put(storageClass)
				}
				putDisk(w, "ebs", "1Gi", class, "")
				v := getVolume(w, "ebs")
				v.Spec.HostPath = nil
				v.Spec.AWSElasticBlockStore = &corev1.AWSElasticBlockStoreVolumeSource{VolumeID: "vol-1"}
				w.Put(v)
				putClassClaim(w, "data", class)
				w.Deploy("db", 1, "db:v1", leadertest.MountClaims("data"))
				w.Settle()
				if c := claimNamed(w, "data"); c.Spec.VolumeName != "ebs" {
					t.Errorf("claim has volume %q, want ebs", c.Spec.VolumeName)
				}
				const want = "is on persistentvolume ebs: no node has a driver for awsElasticBlockStore"
				for _, p := range w.Pods() {
					if c := core.PodCondition(p, corev1.PodScheduled); p.Spec.NodeName != "" || !strings.Contains(c.Message, want) {
						t.Errorf("Pod is on %q with message %q, want it pending because of the missing driver", p.Spec.NodeName, c.Message)
					}
				}
			})
		})
	}
}

func TestHostPathPinnedToFirstNode(t *testing.T) {
	leadertest.Run(t, []string{"n1", "n2", "n3"}, func(w *leadertest.World) {
		putDisk(w, "any", "1Gi", "manual", "")
		putClassClaim(w, "data", "manual")
		w.Deploy("db", 1, "db:v1", leadertest.MountClaims("data"))
		w.Settle()
		owner := storage.VolumeNode(getVolume(w, "any"))
		if owner == "" || w.PodsByNode()[owner] != 1 {
			t.Fatalf("volume is on %q, Pods are on %v, want the same node", owner, w.PodsByNode())
		}
		w.Deploy("db", 3, "db:v2", leadertest.MountClaims("data"))
		w.Settle()
		if got := w.PodsByNode(); got[owner] != 3 {
			t.Errorf("volume is on %s, Pods are on %v, want the same node", owner, got)
		}
	})
}

func TestClaimWaitsForVolumeOfClass(t *testing.T) {
	leadertest.Run(t, []string{"n1", "n2", "n3"}, func(w *leadertest.World) {
		mode := storagev1.VolumeBindingWaitForFirstConsumer
		class := &storagev1.StorageClass{ObjectMeta: metav1.ObjectMeta{Name: "local", UID: "c"}, Provisioner: storage.NoProvisioner, VolumeBindingMode: &mode}
		object.Default(class)
		w.Put(class)
		for i := range 3 {
			putClassClaim(w, fmt.Sprint("data-", i), "local")
			w.Deploy(fmt.Sprint("db-", i), 1, "db:v1", leadertest.MountClaims(fmt.Sprint("data-", i)))
		}
		w.Settle()
		if why := w.UnschedulableMessage(); w.PodsByNode()[""] != 3 || !strings.Contains(why, "needs a persistentvolume with storageClassName local") {
			t.Errorf("Pods are on %v with message %q, want them pending with the cause in the message", w.PodsByNode(), why)
		}
		if w.Events("data-0")["FailedBinding"] != 1 {
			t.Errorf("got events %v, want one FailedBinding", w.Events("data-0"))
		}
		putDisk(w, "d1", "1Gi", "local", "n1")
		putDisk(w, "d2", "1Gi", "local", "n2")
		w.Settle()
		if got := w.PodsByNode(); got["n1"] != 1 || got["n2"] != 1 || got[""] != 1 {
			t.Errorf("with volumes on n1 and n2, Pods are on %v (%s), want one on each and one pending", got, w.UnschedulableMessage())
		}
	})
}

func TestImmediateBindingProvisionsVolume(t *testing.T) {
	leadertest.Run(t, []string{"n1", "n2"}, func(w *leadertest.World) {
		mode := storagev1.VolumeBindingImmediate
		retain := corev1.PersistentVolumeReclaimRetain
		class := &storagev1.StorageClass{ObjectMeta: metav1.ObjectMeta{Name: "now", UID: "c", Annotations: map[string]string{storage.AnnotationDefaultClass: "true"}}, Provisioner: "x", VolumeBindingMode: &mode, ReclaimPolicy: &retain}
		object.Default(class)
		w.Put(class)
		w.PutClaim("data", corev1.ReadWriteOnce)
		w.Settle()
		owner := w.VolumeNode("data")
		v := getVolume(w, claimNamed(w, "data").Spec.VolumeName)
		if owner == "" || v.Spec.StorageClassName != "now" || v.Spec.PersistentVolumeReclaimPolicy != retain {
			t.Errorf("got volume on %q with class %q and policy %s, want some node, now and Retain", owner, v.Spec.StorageClassName, v.Spec.PersistentVolumeReclaimPolicy)
		}
		if class := claimNamed(w, "data").Spec.StorageClassName; class == nil || *class != "now" {
			t.Errorf("claim has class %v, want now", class)
		}
		w.Delete(leadertest.ClaimKey("data"))
		w.Settle()
		if until, _ := storage.KeptUntil(getVolume(w, v.Name)); until.Year() != 9999 {
			t.Errorf("retained volume expires at %s, want never", until)
		}
	})
}

func TestDeletedClaimRemovedAfterLastPod(t *testing.T) {
	leadertest.Run(t, []string{"n1", "n2"}, func(w *leadertest.World) {
		w.PutClaim("data", corev1.ReadWriteOnce)
		w.Deploy("db", 1, "db:v1", leadertest.MountClaims("data"))
		w.Settle()
		c := claimNamed(w, "data")
		now := metav1.Now()
		c.DeletionTimestamp = &now // as package store does
		w.Put(c)
		time.Sleep(time.Minute)
		if v := getVolume(w, claimNamed(w, "data").Spec.VolumeName); v.Status.Phase != corev1.VolumeBound {
			t.Errorf("volume in use is %s, want Bound", v.Status.Phase)
		}
		w.Deploy("db", 0, "db:v1", leadertest.MountClaims("data"))
		w.Settle()
		if _, ok := w.Store.Get(leadertest.ClaimKey("data")); ok {
			t.Error("claim still exists after its last Pod was deleted")
		}
	})
}

func TestSharedClaimSkipsRetainedLocalVolume(t *testing.T) {
	leadertest.Run(t, []string{"n1", "n2"}, func(w *leadertest.World) {
		w.PutClaim("data", corev1.ReadWriteOnce)
		w.Deploy("db", 1, "db:v1", leadertest.MountClaims("data"))
		w.Settle()
		w.Deploy("db", 0, "db:v1", leadertest.MountClaims("data"))
		w.Settle()
		w.Delete(leadertest.ClaimKey("data"))
		w.Settle()
		putDisk(w, "nas", "1Gi", "", "")
		v := getVolume(w, "nas")
		v.Spec.AccessModes = []corev1.PersistentVolumeAccessMode{corev1.ReadWriteMany}
		w.Put(v)
		w.PutClaim("data", corev1.ReadWriteMany)
		w.Settle()
		if got := claimNamed(w, "data").Spec.VolumeName; got != "nas" {
			t.Errorf("claim has volume %q, want nas", got)
		}
	})
}

func TestSharedClaimGetsLocalVolume(t *testing.T) {
	leadertest.Run(t, leadertest.ThreeNodes, func(w *leadertest.World) {
		w.PutClaim("data", corev1.ReadWriteMany)
		w.Deploy("web", 3, "web:v1", leadertest.MountClaims("data"))
		w.Settle()
		w.WantComplete("web", 3)
		if got := w.PodsByNode(); got[w.VolumeNode("data")] != 3 {
			t.Errorf("Pods by node: %v, want all on %s", got, w.VolumeNode("data"))
		}
		if got := w.Events("data"); got["ProvisionedLocally"] != 1 {
			t.Errorf("got events %v, want one ProvisionedLocally", got)
		}
		volume := claimNamed(w, "data").Spec.VolumeName
		w.Deploy("web", 0, "web:v1", leadertest.MountClaims("data"))
		w.Settle()
		w.Delete(leadertest.ClaimKey("data"))
		w.Settle()
		w.PutClaim("data", corev1.ReadWriteMany)
		w.Settle()
		if got := claimNamed(w, "data").Spec.VolumeName; got != volume {
			t.Errorf("the new claim has volume %q, want %q", got, volume)
		}
	})
}
