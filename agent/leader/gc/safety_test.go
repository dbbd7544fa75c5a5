package gc_test

import (
	"encoding/json"
	"testing"
	"time"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/resource"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/skein-dev/skein/agent/leader/leadertest"
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/storage"
	"github.com/skein-dev/skein/consensus/state"
)

func TestBuiltinOwnersExist(t *testing.T) {
	leadertest.Run(t, leadertest.ThreeNodes, func(w *leadertest.World) {
		const rbac = "rbac.authorization.k8s.io/v1"
		for name, tt := range map[string]struct {
			owner metav1.OwnerReference
			kept  bool
		}{
			"role":         {ref(rbac, "ClusterRole", "cluster-admin"), true},
			"class":        {ref("scheduling.k8s.io/v1", "PriorityClass", "system-node-critical"), true},
			"missing-role": {ref(rbac, "ClusterRole", "missing"), false},
		} {
			w.Put(config(name, tt.owner))
			w.Settle()
			if exists(w, configKey(name)) != tt.kept {
				t.Errorf("%s: exists = %v, want %v", name, !tt.kept, tt.kept)
			}
		}
	})
}

func TestDependentOfGeneratedEndpoints(t *testing.T) {
	leadertest.Run(t, leadertest.ThreeNodes, func(w *leadertest.World) {
		service := &corev1.Service{ObjectMeta: config("web").ObjectMeta, Spec: corev1.ServiceSpec{Selector: map[string]string{"app": "web"}, ClusterIP: corev1.ClusterIPNone}}
		w.Put(service)
		w.Sleep(5 * time.Second)
		owner := ref("v1", "Endpoints", "web")
		owner.UID = "endpoints-web"
		w.Put(config("child", owner))
		w.Settle()
		if !exists(w, configKey("child")) {
			t.Fatal("the dependent was deleted before its owner")
		}
		remove(w, object.KeyOf(service), "")
		w.Sleep(5 * time.Second)
		if exists(w, configKey("child")) {
			t.Error("the dependent outlived its owner")
		}
	})
}

func TestEphemeralClaimKeepsDataWhileProtected(t *testing.T) {
	t.Parallel()
	for name, tt := range map[string]struct {
		edit   func(*corev1.PersistentVolumeClaim)
		policy metav1.DeletionPropagation
	}{
		"finalizer": {edit: func(c *corev1.PersistentVolumeClaim) { c.Finalizers = []string{finalizer} }},
		"second owner": {edit: func(c *corev1.PersistentVolumeClaim) {
			c.OwnerReferences = append(c.OwnerReferences, configRef("keeper"))
		}},
		"orphaned": {edit: func(*corev1.PersistentVolumeClaim) {}, policy: metav1.DeletePropagationOrphan},
	} {
		t.Run(name, func(t *testing.T) {
			leadertest.Run(t, leadertest.ThreeNodes, func(w *leadertest.World) {
				w.Put(config("keeper"))
				w.Deploy("web", 1, "web:v1", func(d *appsv1.Deployment) {
					d.Spec.Template.Spec.Volumes = []corev1.Volume{{Name: "scratch", VolumeSource: corev1.VolumeSource{Ephemeral: &corev1.EphemeralVolumeSource{
						VolumeClaimTemplate: &corev1.PersistentVolumeClaimTemplate{Spec: corev1.PersistentVolumeClaimSpec{
							AccessModes: []corev1.PersistentVolumeAccessMode{corev1.ReadWriteOnce},
							Resources:   corev1.VolumeResourceRequirements{Requests: corev1.ResourceList{corev1.ResourceStorage: resource.MustParse("1Gi")}},
						}},
					}}}}
				})
				w.Settle()
				pod := w.OnlyPod()
				key := leadertest.ClaimKey(pod.Name + "-scratch")
				claim := leadertest.Decode[corev1.PersistentVolumeClaim](w, leadertest.MustGet(w, key))
				tt.edit(claim)
				w.Put(claim)
				remove(w, object.KeyOf(pod), tt.policy)
				w.Sleep(time.Minute)
				if exists(w, object.KeyOf(pod)) || !exists(w, key) {
					t.Fatal("want the Pod deleted and the claim kept")
				}
				if w.VolumeOf(key.Name).DeletionTimestamp != nil {
					t.Error("the claim's data is being deleted")
				}
			})
		})
	}
}

func TestHeldClaimStaysDiscarded(t *testing.T) {
	leadertest.Run(t, leadertest.ThreeNodes, func(w *leadertest.World) {
		w.PutStatefulSet("db", 1, "db:v1", leadertest.ClaimTemplate("1Gi"), func(s *appsv1.StatefulSet) {
			s.Spec.PersistentVolumeClaimRetentionPolicy = &appsv1.StatefulSetPersistentVolumeClaimRetentionPolicy{WhenDeleted: appsv1.DeletePersistentVolumeClaimRetentionPolicyType}
		})
		w.Settle()
		claim := w.Store.List(object.KindPersistentVolumeClaim, "default", "")[0].Key
		volume := object.KeyOf(w.VolumeOf(claim.Name))
		setFinalizers(w, claim, finalizer)
		remove(w, leadertest.StatefulSetKey("db"), "")
		w.Sleep(time.Minute)
		setFinalizers(w, claim)
		if v := leadertest.Decode[corev1.PersistentVolume](w, leadertest.MustGet(w, volume)); exists(w, claim) || !storage.Discarded(v) {
			t.Errorf("got annotations %v, want the claim deleted and its volume discarded", v.Annotations)
		}
	})
}

func TestStatefulSetLeavesOrphansOfDeployment(t *testing.T) {
	leadertest.Run(t, leadertest.ThreeNodes, func(w *leadertest.World) {
		w.Deploy("web", 1, "web:v1")
		w.Settle()
		pod := w.OnlyPod()
		remove(w, leadertest.DeploymentKey("web"), metav1.DeletePropagationOrphan)
		w.PutStatefulSet("web", 1, "web:v2")
		w.Settle()
		remove(w, leadertest.StatefulSetKey("web"), "")
		if !exists(w, object.KeyOf(pod)) {
			t.Error("the orphaned Pod was deleted with the StatefulSet")
		}
	})
}

func TestDeletedWorkloadCountsItsPods(t *testing.T) {
	t.Parallel()
	for key, create := range map[state.Key]func(*leadertest.World){
		leadertest.DeploymentKey("web"):  func(w *leadertest.World) { w.Deploy("web", 3, "web:v1") },
		leadertest.StatefulSetKey("web"): func(w *leadertest.World) { w.PutStatefulSet("web", 3, "web:v1") },
		leadertest.DaemonSetKey("web"):   func(w *leadertest.World) { w.PutDaemonSet("web", "web:v1") },
	} {
		t.Run(key.Kind, func(t *testing.T) {
			leadertest.Run(t, leadertest.ThreeNodes, func(w *leadertest.World) {
				ready := func() int32 {
					var obj struct {
						Status struct{ ReadyReplicas, NumberReady int32 }
					}
					if err := json.Unmarshal(leadertest.MustGet(w, key).Body, &obj); err != nil {
						t.Fatal(err)
					}
					return obj.Status.ReadyReplicas + obj.Status.NumberReady
				}
				create(w)
				w.Sleep(20 * time.Second)
				setFinalizers(w, key, finalizer)
				remove(w, key, "")
				remove(w, object.KeyOf(w.Pods()[0]), "")
				if got, pods := ready(), len(w.Pods()); got != 2 || pods != 2 {
					t.Errorf("got %d ready replicas and %d Pods after deleting one of three, want 2", got, pods)
				}
				remove(w, key, metav1.DeletePropagationForeground)
				if got, pods := ready(), len(w.Pods()); got != 0 || pods != 0 {
					t.Errorf("got %d ready replicas and %d Pods after a foreground deletion, want 0", got, pods)
				}
			})
		})
	}
}
