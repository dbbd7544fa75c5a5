package gc_test

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/skein-dev/skein/agent/leader/leadertest"
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/core"
	"github.com/skein-dev/skein/agent/store"
	"github.com/skein-dev/skein/consensus/state"
	logv1 "github.com/skein-dev/skein/proto/log/v1"
)

const finalizer = "example.com/cleanup"

type worldLog struct{ *leadertest.World }

func (l worldLog) Store() *state.Store { return l.World.Store }
func (worldLog) IsLeader() bool        { return true }

// remove deletes an object as a client does.
func remove(w *leadertest.World, key state.Key, policy metav1.DeletionPropagation) {
	w.T.Helper()
	s := store.New(store.Config{Log: worldLog{w}, Now: time.Now})
	if _, err := s.Change(w.Ctx, store.Writer{Can: store.Unrestricted}, store.Options{}, store.Deletion(key, store.DeleteOptions{Propagation: policy})); err != nil {
		w.T.Fatal(err)
	}
	w.Settle()
}

func setFinalizers(w *leadertest.World, key state.Key, finalizers ...string) {
	w.T.Helper()
	op, err := object.EditMeta(leadertest.MustGet(w, key), func(meta metav1.Object) bool { meta.SetFinalizers(finalizers); return true })
	if err == nil {
		_, err = w.Commit(w.Ctx, &logv1.Txn{Ops: []*logv1.Op{op}})
	}
	if err != nil {
		w.T.Fatal(err)
	}
	w.Settle()
}

func exists(w *leadertest.World, key state.Key) bool { _, ok := w.Store.Get(key); return ok }

func configKey(name string) state.Key {
	return state.Key{Kind: object.KindConfigMap, Namespace: "default", Name: name}
}

func ref(apiVersion, kind, name string) metav1.OwnerReference {
	return metav1.OwnerReference{APIVersion: apiVersion, Kind: kind, Name: name, UID: types.UID(name), BlockOwnerDeletion: new(true)}
}

func configRef(name string) metav1.OwnerReference { return ref("v1", "ConfigMap", name) }

func config(name string, owners ...metav1.OwnerReference) *corev1.ConfigMap {
	return &corev1.ConfigMap{ObjectMeta: metav1.ObjectMeta{Name: name, Namespace: "default", UID: types.UID(name), OwnerReferences: owners}}
}

func TestOwnerReferences(t *testing.T) {
	leadertest.Run(t, leadertest.ThreeNodes, func(w *leadertest.World) {
		replaced := configRef("kept")
		replaced.UID = "earlier"
		w.Put(config("kept"))
		w.Put(config("owner"))
		w.Put(&corev1.Namespace{ObjectMeta: metav1.ObjectMeta{Name: "other", UID: "other"}})
		w.Put(&corev1.ConfigMap{ObjectMeta: metav1.ObjectMeta{Name: "elsewhere", Namespace: "other", UID: "elsewhere"}})
		w.Put(config("child", configRef("owner")))
		w.Put(config("grandchild", configRef("child")))
		w.Put(config("shared", configRef("owner"), configRef("kept")))
		w.Put(config("other-group", ref("apps.example.com/v1", "StatefulSet", "db")))
		w.Put(config("cluster-owner", ref("v1", "Namespace", "other")))
		w.Put(config("other-namespace", configRef("elsewhere")))
		w.Put(config("replaced-owner", replaced))
		w.Settle()
		if w.Events("other-namespace")["OwnerRefInvalidNamespace"] == 0 || len(w.Events("replaced-owner")) > 0 {
			t.Errorf("got Events %v and %v, want one only for the owner in another namespace", w.Events("other-namespace"), w.Events("replaced-owner"))
		}
		owners := func() map[string][]string {
			out := map[string][]string{}
			for _, row := range w.Store.List(object.KindConfigMap, "default", "") {
				if uids := object.OwnerUIDs(row); uids != nil {
					out[row.Key.Name] = uids
				}
			}
			return out
		}
		want := map[string][]string{"child": {"owner"}, "grandchild": {"child"}, "shared": {"owner", "kept"}, "other-group": {"db"}, "cluster-owner": {"other"}}
		if diff := cmp.Diff(want, owners()); diff != "" {
			t.Errorf("before deletion (-want +got):\n%s", diff)
		}
		remove(w, configKey("owner"), "")
		remove(w, state.Key{Kind: object.KindNamespace, Name: "other"}, "")
		if diff := cmp.Diff(map[string][]string{"shared": {"kept"}, "other-group": {"db"}}, owners()); diff != "" {
			t.Errorf("after deletion (-want +got):\n%s", diff)
		}
		for _, name := range []string{"child", "grandchild", "cluster-owner", "other-namespace", "replaced-owner"} {
			if exists(w, configKey(name)) {
				t.Errorf("%s still exists", name)
			}
		}
	})
}

func TestPodOfAnotherGroupIsKept(t *testing.T) {
	leadertest.Run(t, leadertest.ThreeNodes, func(w *leadertest.World) {
		owner := ref("apps.example.com/v1", "StatefulSet", "db")
		owner.Controller = new(true)
		w.Put(&corev1.Pod{ObjectMeta: config("db-0", owner).ObjectMeta, Spec: corev1.PodSpec{Containers: []corev1.Container{{Name: "main", Image: "db:v1"}}}})
		w.Settle()
		if p := w.OnlyPod(); p.DeletionTimestamp != nil || core.StaysWithNode(p) {
			t.Errorf("the Pod is treated as that of a built-in StatefulSet: %+v", p.ObjectMeta)
		}
	})
}

func TestUnknownKindIsCollected(t *testing.T) {
	leadertest.Run(t, leadertest.ThreeNodes, func(w *leadertest.World) {
		w.Put(config("owner"))
		held := config("widget", configRef("owner"))
		held.Finalizers = []string{finalizer}
		held.Data = map[string]string{"size": "large"}
		op, err := object.Put(held, 0)
		if err != nil {
			t.Fatal(err)
		}
		key := state.Key{Kind: "widgets.example.com", Namespace: "default", Name: "widget"}
		op.Key = key.Proto()
		op.GetPut().Key = key.Proto()
		if _, err := w.Commit(w.Ctx, &logv1.Txn{Ops: []*logv1.Op{op}}); err != nil {
			t.Fatal(err)
		}
		remove(w, configKey("owner"), "")
		if row := leadertest.MustGet(w, key); !object.Finalizing(row) || !strings.Contains(string(row.Body), `"size":"large"`) {
			t.Errorf("got %s, want a deleted object with its data", row.Body)
		}

		setFinalizers(w, key)
		if exists(w, key) {
			t.Error("the object outlived its last finalizer")
		}
	})
}

func TestForegroundDeletion(t *testing.T) {
	leadertest.Run(t, leadertest.ThreeNodes, func(w *leadertest.World) {
		w.Deploy("web", 2, "web:v1")
		w.Settle()
		pod := object.KeyOf(w.Pods()[0])
		setFinalizers(w, pod, finalizer)
		remove(w, leadertest.DeploymentKey("web"), metav1.DeletePropagationForeground)
		if d, r, p := w.Count(object.KindDeployment), w.Count(object.KindRevision), w.Count(object.KindPod); d != 1 || r != 1 || p != 1 {
			t.Fatalf("got %d Deployments, %d Revisions and %d Pods; want the held Pod and its owners", d, r, p)
		}
		setFinalizers(w, pod)
		if n := w.Count(object.KindDeployment) + w.Count(object.KindRevision) + w.Count(object.KindPod); n != 0 {
			t.Errorf("%d objects are left", n)
		}
	})
}

func TestForegroundDeletionOfCycle(t *testing.T) {
	leadertest.Run(t, leadertest.ThreeNodes, func(w *leadertest.World) {
		w.Put(config("a"))
		w.Put(config("b", configRef("a")))
		w.Put(config("c", configRef("b")))
		w.Put(config("a", configRef("c")))
		w.Put(config("outside", configRef("c")))
		setFinalizers(w, configKey("outside"), finalizer)
		remove(w, configKey("a"), metav1.DeletePropagationForeground)
		if !exists(w, configKey("a")) {
			t.Error("the cycle did not wait for its dependent")
		}
		setFinalizers(w, configKey("outside"))
		for _, name := range []string{"a", "b", "c", "outside"} {
			if exists(w, configKey(name)) {
				t.Errorf("%s still exists", name)
			}
		}
	})
}

func TestOrphanAndAdopt(t *testing.T) {
	t.Parallel()
	for key, create := range map[state.Key]func(*leadertest.World){
		leadertest.DeploymentKey("web"):  func(w *leadertest.World) { w.Deploy("web", 2, "web:v1") },
		leadertest.StatefulSetKey("web"): func(w *leadertest.World) { w.PutStatefulSet("web", 2, "web:v1") },
		leadertest.DaemonSetKey("web"):   func(w *leadertest.World) { w.PutDaemonSet("web", "web:v1") },
	} {
		t.Run(key.Kind, func(t *testing.T) {
			leadertest.Run(t, leadertest.ThreeNodes, func(w *leadertest.World) {
				create(w)
				w.Sleep(20 * time.Second)
				before := w.PodUIDs()
				obj, err := object.DecodeAny(leadertest.MustGet(w, key))
				if err != nil {
					t.Fatal(err)
				}
				remove(w, key, metav1.DeletePropagationOrphan)
				if exists(w, key) || len(before) < 2 || !cmp.Equal(before, w.PodUIDs()) {
					t.Fatalf("workload exists = %v, Pods %v; want only the Pods %v", exists(w, key), w.PodUIDs(), before)
				}
				obj.SetUID("recreated")
				w.Put(obj)
				w.Sleep(time.Minute)
				if !cmp.Equal(before, w.PodUIDs()) {
					t.Errorf("got Pods %v after adoption, want %v", w.PodUIDs(), before)
				}
				w.Delete(key)
				w.Sleep(10 * time.Second)
				if p, r := w.Count(object.KindPod), w.Count(object.KindRevision); p+r != 0 {
					t.Errorf("%d Pods and %d Revisions were not adopted", p, r)
				}
			})
		})
	}
}

func TestOrphanManyDependents(t *testing.T) {
	leadertest.Run(t, leadertest.ThreeNodes, func(w *leadertest.World) {
		w.Put(config("owner"))
		before := w.Count(object.KindConfigMap)
		for i := range 300 {
			w.Put(config(fmt.Sprint("c", i), configRef("owner")))
		}
		remove(w, configKey("owner"), metav1.DeletePropagationOrphan)
		if got := w.Count(object.KindConfigMap); got != before+299 {
			t.Errorf("got %d ConfigMaps, want %d", got, before+299)
		}
	})
}

func TestHeldPod(t *testing.T) {
	leadertest.Run(t, leadertest.ThreeNodes, func(w *leadertest.World) {
		w.Deploy("web", 1, "web:v1")
		w.PutStatefulSet("db", 1, "db:v1")
		w.Settle()
		held := w.Pods()
		for _, p := range held {
			setFinalizers(w, object.KeyOf(p), finalizer)
			remove(w, object.KeyOf(p), "")
			row := leadertest.MustGet(w, object.KeyOf(p))
			got := leadertest.Decode[corev1.Pod](w, row)
			if got.UID != p.UID || !core.PodFinished(got) || core.PodReady(got) || slices.Contains(row.Index, object.NodeIndex(p.Spec.NodeName)) {
				t.Errorf("%s has status %+v and index %q; want it stopped and off its node", p.Name, got.Status, row.Index)
			}
		}
		if web, db := w.ReadyPods("web"), w.ReadyPods("db"); web != 1 || db != 0 {
			t.Errorf("%d web and %d db Pods are ready; want only the Deployment's Pod replaced", web, db)
		}
		for _, p := range held {
			setFinalizers(w, object.KeyOf(p))
		}
		if pods, db := len(w.Pods()), w.ReadyPods("db"); pods != 2 || db != 1 {
			t.Errorf("got %d Pods and %d ready db Pods, want 2 and 1", pods, db)
		}
	})
}

func TestNamespaceWaitsForFinalizers(t *testing.T) {
	leadertest.Run(t, leadertest.ThreeNodes, func(w *leadertest.World) {
		key := state.Key{Kind: object.KindNamespace, Name: "shop"}
		w.Put(&corev1.Namespace{ObjectMeta: metav1.ObjectMeta{Name: "shop", UID: "shop"}})
		held, plain := config("held"), config("plain")
		held.Namespace = "shop"
		held.Finalizers = []string{finalizer}
		plain.Namespace = "shop"
		w.Put(held)
		w.Put(plain)
		remove(w, key, "")
		row := leadertest.MustGet(w, key)
		conditions := leadertest.Decode[corev1.Namespace](w, row).Status.Conditions
		if exists(w, object.KeyOf(plain)) || len(conditions) != 5 {
			t.Fatalf("got conditions %+v, want five, and the object without a finalizer removed", conditions)
		}
		for _, want := range []string{finalizer + " in 1 resource instances", "skein patch configmap/held -n shop"} {
			if c := conditions[4]; c.Status != corev1.ConditionTrue || !strings.Contains(c.Message, want) {
				t.Errorf("got %+v, want it to mention %q", c, want)
			}
		}

		w.Sleep(3 * time.Minute)
		if leadertest.MustGet(w, key).Version != row.Version {
			t.Error("the waiting namespace was written again")
		}

		setFinalizers(w, object.KeyOf(held))
		if exists(w, key) {
			t.Error("the namespace outlived its contents")
		}
	})
}
