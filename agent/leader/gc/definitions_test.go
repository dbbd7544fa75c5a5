package gc_test

import (
	"fmt"
	"strings"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	apiextensionsv1 "k8s.io/apiextensions-apiserver/pkg/apis/apiextensions/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/skein-dev/skein/agent/leader/controller"
	"github.com/skein-dev/skein/agent/leader/leadertest"
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/crd"
	"github.com/skein-dev/skein/agent/store"
	"github.com/skein-dev/skein/consensus/state"
)

const widgets = "widgets.example.com"

func definitions(w *leadertest.World) *crd.Set {
	return crd.NewRegistry(func() *state.Store { return w.Store }).Current()
}

// define stores a definition whose conversion webhook does not exist, and returns its key.
func define(w *leadertest.World, name, kind string, scope apiextensionsv1.ResourceScope) state.Key {
	w.T.Helper()
	c := &apiextensionsv1.CustomResourceDefinition{ObjectMeta: metav1.ObjectMeta{Name: name, UID: types.UID(name), CreationTimestamp: metav1.Now()}}
	c.Spec.Names.Plural, c.Spec.Group, _ = strings.Cut(name, ".")
	c.Spec.Names.Kind = kind
	c.Spec.Scope = scope
	c.Spec.Versions = []apiextensionsv1.CustomResourceDefinitionVersion{{Name: "v1", Served: true}, {Name: "v2", Served: true, Storage: true}}
	c.Spec.Conversion = &apiextensionsv1.CustomResourceConversion{Strategy: apiextensionsv1.WebhookConverter}
	object.Default(c)
	crd.SetStatus(c, definitions(w), time.Now())
	w.Put(c)
	return object.KeyOf(c)
}

func widget(name string, owners ...metav1.OwnerReference) *object.Custom {
	return &object.Custom{
		Definition: widgets, TypeMeta: metav1.TypeMeta{APIVersion: "example.com/v1", Kind: "Widget"},
		ObjectMeta: metav1.ObjectMeta{Name: name, Namespace: "default", UID: types.UID(name), OwnerReferences: owners},
	}
}

func widgetKey(name string) state.Key { return object.KeyOf(widget(name)) }

func widgetRef(name string) metav1.OwnerReference { return ref("example.com/v2", "Widget", name) }

func wantRows(w *leadertest.World, want map[state.Key]bool) {
	w.T.Helper()
	for key, want := range want {
		if got := exists(w, key); got != want {
			w.T.Errorf("%s exists = %v, want %v", key, got, want)
		}
	}
}

func TestCustomOwners(t *testing.T) {
	leadertest.Run(t, leadertest.ThreeNodes, func(w *leadertest.World) {
		define(w, widgets, "Widget", apiextensionsv1.NamespaceScoped)
		define(w, "widgets.other.example.com", "Widget", apiextensionsv1.ClusterScoped)
		global := widget("global")
		global.Definition = "widgets.other.example.com"
		global.APIVersion = "other.example.com/v1"
		global.Namespace = ""
		w.Put(global)
		w.Put(config("root"))
		w.Put(widget("middle", configRef("root")))
		w.Put(config("leaf", widgetRef("middle")))
		w.Put(config("other-group", ref("other.example.com/v1", "Widget", "global")))
		w.Put(config("orphan", widgetRef("missing")))
		w.Settle()
		wantRows(w, map[state.Key]bool{configKey("leaf"): true, configKey("orphan"): false})
		remove(w, configKey("root"), "")
		wantRows(w, map[state.Key]bool{widgetKey("middle"): false, configKey("leaf"): false, configKey("other-group"): true})
		remove(w, object.KeyOf(global), "")
		wantRows(w, map[state.Key]bool{configKey("other-group"): false})
	})
}

func TestCycleOfCustomOwners(t *testing.T) {
	for policy, kept := range map[metav1.DeletionPropagation]bool{metav1.DeletePropagationBackground: false, metav1.DeletePropagationForeground: false, metav1.DeletePropagationOrphan: true} {
		t.Run(string(policy), func(t *testing.T) {
			leadertest.Run(t, leadertest.ThreeNodes, func(w *leadertest.World) {
				define(w, widgets, "Widget", apiextensionsv1.NamespaceScoped)
				w.Put(widget("a"))
				w.Put(widget("b", widgetRef("a")))
				w.Put(config("c", widgetRef("b")))
				w.Put(widget("a", configRef("c")))
				w.Settle()
				wantRows(w, map[state.Key]bool{widgetKey("a"): true, widgetKey("b"): true, configKey("c"): true})
				remove(w, widgetKey("a"), policy)
				wantRows(w, map[state.Key]bool{widgetKey("a"): false, widgetKey("b"): kept, configKey("c"): kept})
			})
		})
	}
}

func TestDefinitionIsDeletedAfterItsObjects(t *testing.T) {
	leadertest.Run(t, leadertest.ThreeNodes, func(w *leadertest.World) {
		key := define(w, widgets, "Widget", apiextensionsv1.NamespaceScoped)
		for i := range controller.MaxPods + 1 {
			w.Put(widget(fmt.Sprint("w", i)))
		}
		w.Put(widget("held"))
		setFinalizers(w, widgetKey("held"), finalizer)
		w.Put(config("child", widgetRef("held")))
		remove(w, key, "")
		if left := w.Store.List(widgets, "", ""); len(left) != 1 || !object.Finalizing(left[0]) {
			t.Fatalf("%d objects are left, want only the terminating one with a finalizer", len(left))
		}
		wantRows(w, map[state.Key]bool{key: true, configKey("child"): true})
		setFinalizers(w, widgetKey("held"))
		wantRows(w, map[state.Key]bool{key: false, widgetKey("held"): false, configKey("child"): false})
	})
}

func TestDefinitionOutlivesTheDependentsOfItsObjects(t *testing.T) {
	leadertest.Run(t, leadertest.ThreeNodes, func(w *leadertest.World) {
		key := define(w, widgets, "Widget", apiextensionsv1.NamespaceScoped)
		w.Put(widget("owner"))
		for i := range 3 * controller.MaxPods {
			w.Put(config(fmt.Sprint("c", i), widgetRef("owner")))
		}
		w.Settle()
		// The collector takes the definition before most dependents, as after a change of leader.
		c := leadertest.Decode[apiextensionsv1.CustomResourceDefinition](w, leadertest.MustGet(w, key))
		crd.Terminate(c, time.Now())
		w.Put(c)
		w.Delete(widgetKey("owner"))
		w.Settle()
		if left := w.Store.List(state.AllKinds, "default", "ref=owner"); len(left) > 0 || exists(w, key) {
			t.Errorf("%d dependents are left and the definition exists = %v, want neither", len(left), exists(w, key))
		}
	})
}

func TestNamespaceDeletionIncludesCustomObjects(t *testing.T) {
	leadertest.Run(t, leadertest.ThreeNodes, func(w *leadertest.World) {
		define(w, widgets, "Widget", apiextensionsv1.NamespaceScoped)
		shop := &corev1.Namespace{ObjectMeta: metav1.ObjectMeta{Name: "shop", UID: "shop"}}
		w.Put(shop)
		plain, held, undefined := widget("plain"), widget("held"), widget("undefined")
		held.Finalizers = []string{finalizer}
		undefined.Finalizers = []string{finalizer}
		undefined.Definition = "gadgets.example.com"
		for _, obj := range []*object.Custom{plain, held, undefined} {
			obj.Namespace = shop.Name
			w.Put(obj)
		}
		remove(w, object.KeyOf(shop), "")
		wantRows(w, map[state.Key]bool{object.KeyOf(shop): true, object.KeyOf(held): true, object.KeyOf(plain): false, object.KeyOf(undefined): false})
		setFinalizers(w, object.KeyOf(held))
		wantRows(w, map[state.Key]bool{object.KeyOf(shop): false, object.KeyOf(held): false})
	})
}

func TestFreedNameGoesToTheOldestWaitingDefinition(t *testing.T) {
	leadertest.Run(t, leadertest.ThreeNodes, func(w *leadertest.World) {
		for _, name := range []string{widgets, "second.example.com", "a-third.example.com"} {
			define(w, name, "Widget", apiextensionsv1.NamespaceScoped)
			w.Settle()
		}
		s := store.New(store.Config{Log: worldLog{w}})
		if set := s.Definitions().Current(); set.Named("second.example.com") != nil {
			t.Fatal("a definition with a conflict is established")
		}
		remove(w, state.Key{Kind: object.KindCustomResourceDefinition, Name: widgets}, "")
		set := s.Definitions().Current()
		if second := set.Named("second.example.com"); second == nil || second.Conflicting || set.Named("a-third.example.com") != nil {
			t.Errorf("second = %+v, third = %+v; want only the second established", second, set.Named("a-third.example.com"))
		}
	})
}
