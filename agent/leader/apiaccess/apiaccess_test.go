package apiaccess_test

import (
	"fmt"
	"testing"
	"testing/synctest"
	"time"

	"github.com/google/go-cmp/cmp"
	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	discoveryv1 "k8s.io/api/discovery/v1"
	rbacv1 "k8s.io/api/rbac/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/skein-dev/skein/agent/leader"
	"github.com/skein-dev/skein/agent/leader/controller"
	"github.com/skein-dev/skein/agent/leader/leadertest"
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/core"
	"github.com/skein-dev/skein/agent/object/podspec"
	"github.com/skein-dev/skein/agent/object/rbac"
	"github.com/skein-dev/skein/consensus/state"
)

// run runs test with two nodes. Until test calls upgrade, the leader creates no objects for API access.
func run(t *testing.T, test func(w *leadertest.World, upgrade func())) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		w := leadertest.New(t, "n1")
		for i := 1; i <= 2; i++ {
			w.Join(fmt.Sprint("n", i), func(n *corev1.Node) {
				n.Annotations = map[string]string{object.AnnotationAdvertise: fmt.Sprintf("192.0.2.%d:7373", i)}
			})
		}
		w.StartLeader()
		defer w.Close()
		w.Settle()
		test(w, func() {
			w.StopLeader()
			w.Configure(func(c *leader.Config) { c.CA = []byte("ca") })
			w.StartLeader()
			w.Advance(controller.ResyncEvery + time.Second)
		})
	})
}

func meta(name string) metav1.ObjectMeta {
	return metav1.ObjectMeta{Namespace: "default", Name: name, UID: types.UID("uid-" + name)}
}

func get[T any](w *leadertest.World, kind, namespace, name string) *T {
	w.T.Helper()
	row, ok := w.Store.Get(state.Key{Kind: kind, Namespace: namespace, Name: name})
	if !ok || !object.IsBuiltin(row) {
		w.T.Fatalf("%s %s/%s is missing or not built in", kind, namespace, name)
	}
	return leadertest.Decode[T](w, row)
}

func TestBuiltinObjects(t *testing.T) {
	run(t, func(w *leadertest.World, upgrade func()) {
		w.Put(&corev1.Service{ObjectMeta: meta("old"), Spec: corev1.ServiceSpec{ClusterIP: "10.96.0.1"}})
		w.Settle()
		upgrade()
		if got := get[corev1.Service](w, object.KindService, "default", "kubernetes").Spec.ClusterIP; got != "10.96.0.2" {
			w.T.Errorf("the Service has the address %s, want the first free one", got)
		}
		slice := get[discoveryv1.EndpointSlice](w, object.KindEndpointSlice, "default", "kubernetes")
		if len(slice.Endpoints) != 2 || slice.Endpoints[1].Addresses[0] != "192.0.2.2" || *slice.Ports[0].Port != 7373 {
			w.T.Errorf("EndpointSlice = %v, want both agents", slice)
		}
		get[corev1.ConfigMap](w, object.KindConfigMap, "kube-system", object.AuthenticationConfigMap)

		w.Put(&corev1.Namespace{ObjectMeta: metav1.ObjectMeta{Name: "shop", UID: "shop"}})
		w.Settle()
		account := get[corev1.ServiceAccount](w, object.KindServiceAccount, "shop", "default")
		config := get[corev1.ConfigMap](w, object.KindConfigMap, "shop", object.RootCAConfigMap)
		want := config.Data
		config.Data = map[string]string{"ca.crt": "changed"}
		w.Put(config)
		w.Delete(object.KeyOf(account))
		w.Settle()
		get[corev1.ServiceAccount](w, object.KindServiceAccount, "shop", "default")
		if diff := cmp.Diff(want, get[corev1.ConfigMap](w, object.KindConfigMap, "shop", object.RootCAConfigMap).Data); diff != "" {
			w.T.Errorf("the CA certificate was not repaired (-want +got):\n%s", diff)
		}

		w.Put(&corev1.Namespace{ObjectMeta: metav1.ObjectMeta{Name: "shop", UID: "shop", DeletionTimestamp: new(metav1.Now())}})
		w.Advance(time.Minute)
		if rows := w.Store.List(state.AllKinds, "shop", ""); len(rows) > 0 {
			w.T.Errorf("%s is left in a deleted namespace", rows[0].Key)
		}
	})
}

func TestDefaultTokenMount(t *testing.T) {
	run(t, func(w *leadertest.World, upgrade func()) {
		marked := func(d *appsv1.Deployment) {
			metav1.SetMetaDataAnnotation(&d.ObjectMeta, core.AnnotationAPIToken, core.APITokenMount)
		}
		as := func(account string) func(*appsv1.Deployment) {
			return func(d *appsv1.Deployment) { d.Spec.Template.Spec.ServiceAccountName = account }
		}
		bind := func(account string) *rbacv1.RoleBinding {
			return &rbacv1.RoleBinding{
				ObjectMeta: meta(account), RoleRef: rbacv1.RoleRef{Kind: "ClusterRole", Name: "view"},
				Subjects: []rbacv1.Subject{{Kind: rbacv1.ServiceAccountKind, Namespace: "default", Name: account}},
			}
		}
		w.Deploy("running", 1, "web:1", as("bound"))
		w.Settle()
		upgrade()
		active := bind("bound")
		rbac.SetActive(active, true)
		w.Put(active)
		w.Put(bind("inactive"))
		w.Put(&corev1.ServiceAccount{ObjectMeta: meta("opted-out"), AutomountServiceAccountToken: new(false)})
		w.Deploy("plain", 1, "web:1")
		w.Deploy("marked", 1, "web:1", marked)
		w.Deploy("bound", 1, "web:1", as("bound"))
		w.Deploy("inactive", 1, "web:1", as("inactive"))
		w.Deploy("account-opts-out", 1, "web:1", marked, as("opted-out"))
		w.Deploy("pod-opts-out", 1, "web:1", marked, func(d *appsv1.Deployment) { d.Spec.Template.Spec.AutomountServiceAccountToken = new(false) })
		w.Settle()
		got := map[string]bool{}
		for _, pod := range w.Pods() {
			got[pod.Labels["app"]] = podspec.MountsToken(pod)
		}
		want := map[string]bool{"running": false, "plain": false, "marked": true, "bound": true, "inactive": false, "account-opts-out": false, "pod-opts-out": false}
		if diff := cmp.Diff(want, got); diff != "" {
			w.T.Errorf("Pods with a token (-want +got):\n%s", diff)
		}
	})
}
