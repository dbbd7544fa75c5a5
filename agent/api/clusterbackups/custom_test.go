package clusterbackups_test

import (
	"bytes"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
	apiextensionsv1 "k8s.io/apiextensions-apiserver/pkg/apis/apiextensions/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/apps"
	"github.com/skein-dev/skein/agent/object/crd/builtin"
	"github.com/skein-dev/skein/agent/object/ingress"
	"github.com/skein-dev/skein/agent/object/kind"
	"github.com/skein-dev/skein/consensus/state"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

// databases is a custom kind that has the name of a built-in kind.
const databases = "services.db.test"

// databaseDefinition has a conversion webhook that never runs.
const databaseDefinition = `
apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata: {name: services.db.test}
spec:
  group: db.test
  scope: Namespaced
  names: {plural: services, kind: Service}
  conversion:
    strategy: Webhook
    webhook: {conversionReviewVersions: [v1], clientConfig: {service: {namespace: shop, name: missing}}}
  versions:
  - {name: v1, served: true, storage: true, schema: {openAPIV3Schema: {type: object, x-kubernetes-preserve-unknown-fields: true}}}
  - {name: v2, served: true, storage: false, schema: {openAPIV3Schema: {type: object, x-kubernetes-preserve-unknown-fields: true}}}
`

// storingV2 is databaseDefinition with v2 as the storage version.
var storingV2 = strings.NewReplacer("storage: true", "storage: false", "storage: false", "storage: true").Replace(databaseDefinition)

func database(name string, size int64) *object.Custom {
	return &object.Custom{
		Definition: databases, TypeMeta: metav1.TypeMeta{APIVersion: "db.test/v1", Kind: "Service"},
		ObjectMeta: metav1.ObjectMeta{
			Namespace: "shop", Name: name, UID: types.UID("uid-" + name), Generation: 7,
			CreationTimestamp: metav1.Unix(1e9, 0), Finalizers: []string{"db.test/cleanup"},
		},
		Content: map[string]any{"spec": map[string]any{"size": size}, "status": map[string]any{"initialized": true}},
	}
}

func (w *world) own(owner *object.Custom, dependents ...object.Object) {
	for _, d := range dependents {
		d.SetOwnerReferences([]metav1.OwnerReference{{APIVersion: owner.APIVersion, Kind: owner.Kind, Name: owner.Name, UID: owner.UID, Controller: new(true)}})
		w.Put(d)
	}
}

func (w *world) row(kind, namespace, name string) *state.Row {
	w.T.Helper()
	row, ok := w.Consensus.Store().Get(state.Key{Kind: kind, Namespace: namespace, Name: name})
	if !ok {
		w.T.Fatalf("%s %s/%s does not exist", kind, namespace, name)
	}
	return row
}

// startOperated returns a cluster in which the database "main" owns a claim with data, a Pod and
// another custom object. The Deployment stands for the operator.
func startOperated(t *testing.T) *world {
	w := startShop(t)
	w.MustApply(databaseDefinition)
	w.MustApply(`{apiVersion: v1, kind: Pod, metadata: {name: main-1, namespace: shop}, spec: {containers: [{name: c, image: "db:1"}]}}`)
	main := database("main", 1<<60+1)
	w.Put(main)
	w.own(main, w.claim("data"), w.get(object.KindPod, "main-1"), database("replica", 1))
	operator := w.get(object.KindDeployment, "db")
	operator.SetAnnotations(map[string]string{apps.AnnotationOperated: "true"})
	w.Put(operator)
	return w
}

// restoreAll runs all phases, and returns the result of the last one.
func (w *world) restoreAll(b *backup, namespace string, replace bool) *skeinv1.RestoreClusterResponse {
	w.T.Helper()
	w.mustRestore(b, &request{Phase: plan, Namespace: namespace, Replace: replace})
	for _, g := range w.mustRestore(b, &request{Phase: prepare, Namespace: namespace, Replace: replace}).GetGroups() {
		for _, claim := range g.GetClaims() {
			w.bind(claim, "new1")
		}
	}
	return w.mustRestore(b, &request{Phase: workloads, Namespace: namespace, Replace: replace})
}

func TestRestoreOperatedDatabase(t *testing.T) {
	old := startOperated(t)
	b := old.mustExport("")
	w := start(t)
	w.mustRestore(b, &request{Phase: plan})
	w.mustRestore(b, &request{Phase: prepare})
	if w.get(databases, "main") != nil || len(w.claim("data").OwnerReferences) > 0 {
		t.Fatal("the database or a reference to it exists before the data does")
	}
	w.bind("data", "new1")
	w.bind("wal", "new1")
	var order []string
	for _, a := range w.mustRestore(b, &request{Phase: workloads}).GetApplied() {
		order = append(order, a.GetObject().GetName())
	}
	if diff := cmp.Diff([]string{"main-1", "replica", "main", "db"}, order); diff != "" {
		t.Errorf("order (-want +got):\n%s", diff)
	}
	owner := w.row(databases, "shop", "main")
	if diff := cmp.Diff(string(old.row(databases, "shop", "main").Body), string(owner.Body)); diff != "" {
		t.Errorf("database (-want +got):\n%s", diff)
	}
	for kind, name := range map[string]string{object.KindPersistentVolumeClaim: "data", object.KindPod: "main-1", databases: "replica"} {
		row := w.row(kind, "shop", name)
		if !slices.Equal(object.OwnerUIDs(row), []string{owner.UID}) || row.Version != owner.Version {
			t.Errorf("%s has the owners %v at version %d, want %s at version %d", row.Key, object.OwnerUIDs(row), row.Version, owner.UID, owner.Version)
		}
	}
	if !apps.Operated(w.get(object.KindDeployment, "db")) {
		t.Error("the operator's Deployment is no longer marked as operated")
	}
	for _, a := range w.mustRestore(b, &request{Phase: plan}).GetApplied() {
		if a.GetAction() != "unchanged" {
			t.Errorf("second restore: %v", a)
		}
	}
}

func TestRestoreOverRecreatedCustomObject(t *testing.T) {
	b := startOperated(t).mustExport("shop")
	w := start(t)
	w.MustApply("{apiVersion: v1, kind: Namespace, metadata: {name: shop}}\n---" + databaseDefinition)
	live := database("main", 2)
	live.UID = "recreated"
	live.Content["status"] = map[string]any{"live": true}
	w.Put(live)
	for _, tt := range []struct {
		replace bool
		size    int64
	}{{false, 2}, {true, 1<<60 + 1}} {
		w.restoreAll(b, "", tt.replace)
		want := map[string]any{"spec": map[string]any{"size": tt.size}, "status": live.Content["status"]}
		if diff := cmp.Diff(want, w.get(databases, "main").(*object.Custom).Content); diff != "" {
			t.Errorf("replace=%t (-want +got):\n%s", tt.replace, diff)
		}
		if refs := w.claim("data").OwnerReferences; len(refs) != 1 || refs[0].UID != live.UID {
			t.Errorf("replace=%t: the claim has the owners %v", tt.replace, refs)
		}
	}
}

func TestRestoreRecordsStoredVersions(t *testing.T) {
	old := startOperated(t)
	before := old.mustExport("")
	old.MustApply(storingV2)
	fresh, upgraded := start(t), start(t)
	fresh.restoreAll(old.mustExport("shop"), "", false)
	upgraded.MustApply(storingV2)
	upgraded.restoreAll(before, "shop", true)
	for w, want := range map[*world][]string{fresh: {"v1", "v2"}, upgraded: {"v2", "v1"}} {
		d, err := object.Decode[apiextensionsv1.CustomResourceDefinition](w.row(object.KindCustomResourceDefinition, "", databases))
		if err != nil {
			t.Fatal(err)
		}
		if !slices.Equal(d.Status.StoredVersions, want) || !d.Spec.Versions[1].Storage {
			t.Errorf("got the stored versions %v, want %v with v2 as the storage version", d.Status.StoredVersions, want)
		}
	}
}

func TestPlanRejectsUnreadableCustomObjects(t *testing.T) {
	b := startOperated(t).mustExport("")
	w := start(t)
	unknown := &backup{objects: bytes.ReplaceAll(b.objects, []byte("db.test/v1"), []byte("other.test/v1"))}
	if _, err := w.restore(unknown, &request{Phase: plan}); err == nil || !strings.Contains(err.Error(), "unknown kind") {
		t.Errorf("without a definition: got %v", err)
	}
	w.MustApply(strings.Replace(databaseDefinition, "name: v1,", "name: v3,", 1))
	if _, err := w.restore(b, &request{Phase: plan}); err == nil || !strings.Contains(err.Error(), "saved in version v1") {
		t.Errorf("without the version: got %v", err)
	}
}

func TestBackupOmitsUnusedAndDeletedDefinitions(t *testing.T) {
	w := startOperated(t)
	if bytes.Contains(w.mustExport("default").objects, []byte("db.test")) {
		t.Error("the backup of another namespace has the definition")
	}
	d, err := object.DecodeAny(w.row(object.KindCustomResourceDefinition, "", databases))
	if err != nil {
		t.Fatal(err)
	}
	d.SetDeletionTimestamp(new(metav1.Now()))
	d.SetFinalizers([]string{"db.test/cleanup"})
	w.Put(d)
	if bytes.Contains(w.mustExport("").objects, []byte("db.test/cleanup")) {
		t.Error("the backup has the terminating definition or its objects")
	}
}

func TestRestoreGatewayClaims(t *testing.T) {
	t.Parallel()
	old, w := start(t), start(t)
	old.MustApply(`
{apiVersion: v1, kind: Namespace, metadata: {name: shop}}
---
{apiVersion: gateway.networking.k8s.io/v1, kind: GatewayClass, metadata: {name: edge}, spec: {controllerName: edge.test/controller}}
---
{apiVersion: gateway.networking.k8s.io/v1, kind: Gateway, metadata: {name: web, namespace: shop},
 spec: {gatewayClassName: edge, listeners: [{name: http, port: 80, protocol: HTTP}]}}`)
	since := time.Unix(1e9, 0).UTC()
	gateway := old.get(builtin.Gateways, "web")
	kind.SetJSONAnnotation(gateway, ingress.AnnotationClaims, ingress.Claims{Created: since, Hosts: map[string]time.Time{"free.test": since, "taken.test": since}})
	old.Put(gateway)
	w.MustApply(`{apiVersion: networking.k8s.io/v1, kind: Ingress, metadata: {name: live}, spec: {rules: [{host: taken.test,
 http: {paths: [{path: /, pathType: Prefix, backend: {service: {name: web, port: {number: 80}}}}]}}]}}`)

	out := w.restoreAll(old.mustExport("shop"), "", false)
	w.row(builtin.GatewayClasses, "", "edge")
	want := &ingress.Claims{Created: since, Hosts: map[string]time.Time{"free.test": since}}
	if diff := cmp.Diff(want, ingress.ClaimsOf(w.get(builtin.Gateways, "web"))); diff != "" {
		t.Errorf("claims (-want +got):\n%s", diff)
	}
	if got := strings.Join(out.GetWarnings(), "\n"); !strings.Contains(got, "taken.test") {
		t.Errorf("the warnings do not name the lost host: %q", got)
	}
}

// The webhook rejects every write, because its Service does not exist.
func TestRestoreDoesNotNeedWebhooks(t *testing.T) {
	old := startOperated(t)
	old.MustApply(`{apiVersion: admissionregistration.k8s.io/v1, kind: MutatingWebhookConfiguration, metadata: {name: injector},
 webhooks: [{name: inject.db.test, admissionReviewVersions: [v1], sideEffects: None, clientConfig: {service: {namespace: shop, name: missing}},
  rules: [{apiGroups: ["*"], apiVersions: ["*"], operations: ["*"], resources: ["*"]}]}]}`)
	b := old.mustExport("shop")
	w := start(t)
	out := w.restoreAll(b, "", false)
	if last := out.GetApplied()[len(out.GetApplied())-1]; last.GetObject().GetName() != "injector" {
		t.Errorf("the last object is %v, want the webhook configuration", last)
	}
	if got := strings.Join(out.GetWarnings(), "\n"); !strings.Contains(got, `"injector" is restored last`) {
		t.Errorf("the warnings do not name the webhook configuration: %q", got)
	}
	w.Put(database("main", 2))
	w.mustRestore(b, &request{Phase: workloads, Replace: true})
	if got := w.get(databases, "main").(*object.Custom).Content; !cmp.Equal(got, database("main", 1<<60+1).Content) {
		t.Errorf("after a restore with the webhook in place, the database is %v", got)
	}
}

func TestReplaceChecksTheMembersOfAnOperatedDatabase(t *testing.T) {
	w := startOperated(t)
	b := w.mustExport("")
	addMember := func(name string) {
		claim := w.claim(name)
		claim.OwnerReferences = w.claim("data").OwnerReferences
		w.Put(claim)
	}
	wantRefusal := func(reason string) {
		t.Helper()
		for _, phase := range []skeinv1.RestorePhase{plan, prepare} {
			if _, err := w.restore(b, &request{Phase: phase, Replace: true}); err == nil || !strings.Contains(err.Error(), "/main, because "+reason) {
				t.Errorf("phase %v: got %v, want a refusal because %s", phase, err, reason)
			}
		}
	}
	addMember("wal")
	w.mustRestore(b, &request{Phase: plan, Replace: true})

	w.bind("unused", "n1")
	addMember("unused")
	wantRefusal("its claim unused is not in the backup")
}
