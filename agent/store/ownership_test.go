package store

import (
	"encoding/json"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
	appsv1 "k8s.io/api/apps/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/apis/meta/v1/unstructured"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/util/managedfields"

	"github.com/skein-dev/skein/agent/cluster/migrate"
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/manifest"
	"github.com/skein-dev/skein/agent/object/ownership"
	"github.com/skein-dev/skein/consensus/state"
	logv1 "github.com/skein-dev/skein/proto/log/v1"
)

const sharedDeployment = `{"apiVersion":"apps/v1","kind":"Deployment","metadata":{"name":"web","namespace":"default","labels":{"team":"a"}},
"spec":{"replicas":1,"selector":{"matchLabels":{"app":"web"}},"template":{"metadata":{"labels":{"app":"web"}},
"spec":{"nodeSelector":{"disk":"ssd"},"containers":[{"name":"web","image":"web:1","env":[{"name":"A","value":"1"}]}]}}}}`

// sharedWith returns sharedDeployment after replacing pairs of old and new strings.
func sharedWith(pairs ...string) string {
	return strings.NewReplacer(pairs...).Replace(sharedDeployment)
}

// A sharedObject is a Deployment that skein's commands and Kubernetes clients both write.
type sharedObject struct {
	t *testing.T
	s *Store
}

func (o sharedObject) get() *appsv1.Deployment {
	o.t.Helper()
	row, _ := o.s.state().Get(state.Key{Kind: object.KindDeployment, Namespace: DefaultNamespace, Name: "web"})
	d, err := object.Decode[appsv1.Deployment](row)
	o.must(err)
	return d
}

func (o sharedObject) must(err error) {
	o.t.Helper()
	if err != nil {
		o.t.Fatal(err)
	}
}

// put stores d as a controller or an earlier release would.
func (o sharedObject) put(obj object.Object) {
	o.t.Helper()
	op, err := object.Put(obj, object.AnyVersion)
	o.must(err)
	_, err = o.s.cfg.Log.Commit(o.t.Context(), &logv1.Txn{Ops: []*logv1.Op{op}})
	o.must(err)
}

func (o sharedObject) apply(user, text string, opt ApplyOptions) error {
	_, err := o.s.Apply(o.t.Context(), Writer{Name: user + " (skein apply)", Can: Unrestricted}, manifests(o.t, text), opt)
	return err
}

func (o sharedObject) write(d *appsv1.Deployment) error {
	_, err := o.s.Write(o.t.Context(), Writer{Source: FromKubernetes, Conventions: KubernetesConventions, Can: Unrestricted}, WriteRequest{Object: d, Expect: object.Version(d)})
	return err
}

// helm applies a manifest with Kubernetes' own field manager.
func (o sharedObject) helm(text string) error {
	o.t.Helper()
	scheme := runtime.NewScheme()
	gvk := appsv1.SchemeGroupVersion.WithKind("Deployment")
	o.must(appsv1.AddToScheme(scheme))
	fm, err := managedfields.NewDefaultFieldManager(ownership.TypeConverter(), scheme, scheme, scheme, gvk, gvk.GroupVersion(), "", nil)
	o.must(err)
	var patch unstructured.Unstructured
	o.must(json.Unmarshal([]byte(text), &patch))
	live := o.get()
	next, err := fm.Apply(live, &patch, "helm", false)
	if err != nil {
		return ownership.ExplainConflict(err, live)
	}
	return o.write(next.(*appsv1.Deployment))
}

func (o sharedObject) managers() []string {
	var out []string
	for _, e := range o.get().ManagedFields {
		out = append(out, string(e.Operation)+" "+e.Manager)
	}
	return out
}

func (o sharedObject) wantError(err error, parts ...string) {
	o.t.Helper()
	for _, part := range parts {
		if err == nil || !strings.Contains(err.Error(), part) {
			o.t.Errorf("got error %v, want one that contains %q", err, part)
		}
	}
}

func newSharedObject(t *testing.T) sharedObject {
	t.Helper()
	o := sharedObject{t, newStore()}
	o.must(o.apply("anna", sharedDeployment, ApplyOptions{}))
	return o
}

func TestHelmTakesOwnership(t *testing.T) {
	t.Parallel()
	o := newSharedObject(t)
	before := o.get()
	o.wantError(o.helm(sharedWith("web:1", "web:2")), `conflict with "skein"`, `"anna (skein apply)" applied a manifest at 2`)

	// The chart also sets a field that has its default value, which no manager owns.
	o.must(o.helm(sharedWith(`"replicas":1`, `"replicas":1,"revisionHistoryLimit":3`)))
	if after := o.get(); after.UID != before.UID || object.TemplateHash(&after.Spec.Template) != object.TemplateHash(&before.Spec.Template) {
		t.Errorf("the takeover changed the UID or the template: %s", cmp.Diff(before, after))
	}
	o.wantError(o.apply("anna", sharedDeployment, ApplyOptions{}), "spec.revisionHistoryLimit: is 3 (set by helm, ", "but the manifest omits it")
	o.wantError(o.apply("anna", sharedWith("web:1", "web:2"), ApplyOptions{}), `containers[0].image: is "web:1" (set by helm, `)
	o.must(o.apply("anna", sharedWith("web:1", "web:2"), ApplyOptions{Force: true}))
	o.must(o.apply("ben", sharedWith("web:1", "web:3"), ApplyOptions{}))
}

func TestReplicaConflicts(t *testing.T) {
	t.Parallel()
	o := newSharedObject(t)
	o.must(o.helm(sharedDeployment))

	d := o.get() // as "kubectl scale" leaves it
	d.Spec.Replicas = new(int32(4))
	ownership.ReleaseReplicas(d)
	d.ManagedFields = append(d.ManagedFields, metav1.ManagedFieldsEntry{
		Manager: "kubectl", Operation: metav1.ManagedFieldsOperationUpdate, APIVersion: "apps/v1", Subresource: "scale",
		FieldsType: "FieldsV1", FieldsV1: metav1.NewFieldsV1(`{"f:spec":{"f:replicas":{}}}`),
	})
	o.must(o.write(d))
	o.wantError(o.helm(sharedDeployment), `conflict with "kubectl" with subresource "scale"`, `"kubectl" made its change at 2`)
	o.wantError(o.apply("anna", sharedDeployment, ApplyOptions{}), "spec.replicas: is 4 (set by kubectl, ")

	d = o.get() // as the autoscaler leaves it
	d.Spec.Replicas = new(int32(8))
	ownership.ReleaseReplicas(d)
	o.put(d)
	o.must(o.helm(sharedWith(`"replicas":1,`, "")))
	if got := *o.get().Spec.Replicas; got != 8 {
		t.Errorf("got %d replicas after the chart dropped the field, want the autoscaler's 8", got)
	}
	o.must(o.helm(sharedDeployment))
}

// releasedEntry returns an entry as releases 0.1.0 and 0.2.0 wrote it.
func releasedEntry(op metav1.ManagedFieldsOperationType, name string, age time.Duration, fields string) metav1.ManagedFieldsEntry {
	return metav1.ManagedFieldsEntry{
		Manager: name, Operation: op, APIVersion: "apps/v1", Time: &metav1.Time{Time: time.Now().Add(-age)},
		FieldsType: "FieldsV1", FieldsV1: metav1.NewFieldsV1(fields),
	}
}

func TestReleasedManagersAreConverted(t *testing.T) {
	t.Parallel()
	o := newSharedObject(t)
	d := o.get()
	delete(d.Annotations, object.AnnotationAppliedBy)
	d.Labels["tier"] = "front"
	d.Spec.Replicas = new(int32(5))
	d.ManagedFields = []metav1.ManagedFieldsEntry{
		releasedEntry("Apply", "several people", 9*time.Hour, `{"f:metadata":{"f:labels":{"f:team":{}}}}`),
		releasedEntry("Apply", "carl (skein apply)", 8*time.Hour, `{"f:spec":{"f:template":{"f:spec":{"f:containers":{"k:{\"name\":\"web\"}":{"f:image":{},"f:env":{"k:{\"name\":\"A\"}":{"f:name":{},"f:value":{}}}}}}}}}`),
		releasedEntry("Update", "ben (skein patch)", 7*time.Hour, `{"f:spec":{"f:template":{"f:spec":{"f:nodeSelector":{"f:disk":{}}}}}}`),
		releasedEntry("Update", "ben (skein patch)", 6*time.Hour, `{"f:spec":{"f:replicas":{}},"f:metadata":{"f:labels":{"f:tier":{}}}}`),
	}
	if err := migrate.Objects([]object.Object{d}); err != nil {
		t.Fatal(err)
	}
	o.put(d)

	o.must(o.apply("anna", sharedWith(`"replicas":1,`, ""), ApplyOptions{DryRun: true}))
	o.wantError(o.apply("anna", sharedWith("ssd", "hdd"), ApplyOptions{}),
		"spec.replicas: is 5 (set by ben (skein patch), 6h ago)", `nodeSelector.disk: is "ssd" (set by ben (skein patch)`)

	o.must(o.apply("anna", sharedWith(`"replicas":1,`, "", `,"labels":{"team":"a"}`, "", `,"env":[{"name":"A","value":"1"}]`, ""), ApplyOptions{}))
	d = o.get()
	if env := d.Spec.Template.Spec.Containers[0].Env; len(env) > 0 || !cmp.Equal(d.Labels, map[string]string{"tier": "front"}) || *d.Spec.Replicas != 5 {
		t.Errorf("got env %v, labels %v and %d replicas; want only ben's label and his 5 replicas", env, d.Labels, *d.Spec.Replicas)
	}
	if diff := cmp.Diff([]string{"Apply skein", "Update ben (skein patch)"}, o.managers()); diff != "" {
		t.Errorf("managers (-want +got):\n%s", diff)
	}
	if user, _ := object.LastChanged(d); user != "anna (skein apply)" {
		t.Errorf("last changed by %q, want anna", user)
	}
}

func TestApplyMergesFinalizers(t *testing.T) {
	t.Parallel()
	o := newSharedObject(t)
	with := func(finalizers string) string {
		return sharedWith(`"namespace"`, `"finalizers":[`+finalizers+`],"namespace"`)
	}
	o.must(o.apply("anna", with(`"example.com/mine"`), ApplyOptions{}))
	d := o.get()
	d.Finalizers = append(d.Finalizers, "example.com/operator")
	o.must(o.write(d))
	o.must(o.apply("anna", with(`"example.com/mine","example.com/operator"`), ApplyOptions{})) // as after an export
	o.must(o.apply("anna", sharedDeployment, ApplyOptions{}))
	if diff := cmp.Diff([]string{"example.com/operator"}, o.get().Finalizers); diff != "" {
		t.Errorf("finalizers (-want +got):\n%s", diff)
	}
}

func TestRestoreKeepsKubernetesManagers(t *testing.T) {
	t.Parallel()
	o := newSharedObject(t)
	o.must(o.helm(sharedDeployment))
	d := o.get()
	d.ManagedFields = slices.DeleteFunc(d.ManagedFields, func(e metav1.ManagedFieldsEntry) bool { return e.Manager != "helm" })
	o.put(d)
	row, _ := o.s.state().Get(object.KeyOf(d))
	saved, err := manifest.FromSnapshot(row)
	o.must(err)
	restored, err := saved.Create("new", time.Now())
	o.must(err)
	o.must(ownership.Record(restored, nil, nil, ownership.Writer{Name: "anna (skein backup restore)", Whole: true}))
	o.put(restored.(*appsv1.Deployment))
	o.must(o.helm(sharedWith("web:1", "web:2")))
}

func BenchmarkApplyChange(b *testing.B) {
	s := newStore()
	var versions [2][]manifest.Manifest
	for i, text := range []string{sharedDeployment, sharedWith("web:1", "web:2")} {
		var err error
		if versions[i], err = manifest.Parse("t.yaml", []byte(text), DefaultNamespace); err != nil {
			b.Fatal(err)
		}
	}
	for i := 0; b.Loop(); i++ {
		if _, err := s.Apply(b.Context(), Writer{Name: "anna (skein apply)", Can: Unrestricted}, versions[i%2], ApplyOptions{}); err != nil {
			b.Fatal(err)
		}
	}
}
