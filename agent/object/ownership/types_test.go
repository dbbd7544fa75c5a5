package ownership

import (
	"encoding/json"
	"maps"
	"net/netip"
	"slices"
	"testing"

	"github.com/google/go-cmp/cmp"
	corev1 "k8s.io/api/core/v1"
	apiextensionsv1 "k8s.io/apiextensions-apiserver/pkg/apis/apiextensions/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/apis/meta/v1/unstructured"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/runtime/schema"
	"sigs.k8s.io/randfill"
	"sigs.k8s.io/structured-merge-diff/v6/typed"

	"github.com/skein-dev/skein/agent/object"
)

func TestEveryFieldHasSchema(t *testing.T) {
	t.Parallel()
	filler := randfill.NewWithSeed(1).NilChance(0).NumElements(1, 1).Funcs(
		func(f *metav1.FieldsV1, _ randfill.Continue) { *f = *metav1.NewFieldsV1("{}") },
		func(r *runtime.RawExtension, _ randfill.Continue) { r.Raw = []byte(`{"a":1}`) },
		func(a *netip.Addr, _ randfill.Continue) { *a = netip.MustParseAddr("192.0.2.1") },
		func(s *apiextensionsv1.JSONSchemaProps, _ randfill.Continue) { s.Type = "object" }, // the type is recursive
	)
	for _, kind := range object.Kinds() {
		got, err := typeOf(schema.FromAPIVersionAndKind(kind.APIVersion, kind.Name))
		if err != nil || got.Schema == typed.DeducedParseableType.Schema {
			t.Errorf("%s has no schema (error: %v); add it to the sources in package schemas", kind.Name, err)
		}
		obj := kind.New()
		filler.Fill(obj)
		if v, err := typedValue(obj); err != nil {
			t.Error(err)
		} else if _, err := fieldsOf(v); err != nil {
			t.Error(err)
		}
	}
}

func TestTypeConverter(t *testing.T) {
	t.Parallel()
	for name, tt := range map[string]struct{ object, want string }{
		"keyed list and atomic map": {
			`{"apiVersion":"v1","kind":"Service","spec":{"selector":{"a":"b"},"ports":[{"port":53},{"port":53,"protocol":"UDP"}]}}`,
			`{"f:ports":{"k:{\"port\":53,\"protocol\":\"TCP\"}":{".":{},"f:port":{}},"k:{\"port\":53,\"protocol\":\"UDP\"}":{".":{},"f:port":{},"f:protocol":{}}},"f:selector":{}}`,
		},
		"scale":        {`{"apiVersion":"autoscaling/v1","kind":"Scale","spec":{"replicas":2}}`, `{"f:replicas":{}}`},
		"unknown kind": {`{"apiVersion":"example.com/v1","kind":"Thing","spec":{"list":[{"name":"a"}]}}`, `{".":{},"f:list":{}}`},
		"unknown field": {
			`{"apiVersion":"apps/v1","kind":"Deployment","spec":{"replica":2}}`, ".spec.replica: field not declared in schema",
		},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			var obj unstructured.Unstructured
			if err := json.Unmarshal([]byte(tt.object), &obj); err != nil {
				t.Fatal(err)
			}
			v, err := TypeConverter().ObjectToTyped(&obj)
			if err != nil {
				if err.Error() != tt.want {
					t.Errorf("got error %v, want %s", err, tt.want)
				}
				return
			}
			set, err := v.ToFieldSet()
			if err != nil {
				t.Fatal(err)
			}
			got, err := set.ToJSON()
			if want := `{"f:apiVersion":{},"f:kind":{},"f:spec":` + tt.want + "}"; err != nil || string(got) != want {
				t.Errorf("got fields %s, %v; want %s", got, err, want)
			}
		})
	}
}

func TestFieldLocations(t *testing.T) {
	t.Parallel()
	pod := &corev1.Pod{Spec: corev1.PodSpec{Containers: []corev1.Container{{
		Name: "web", Ports: []corev1.ContainerPort{{ContainerPort: 53, Protocol: "UDP"}, {ContainerPort: 53}},
		Env: []corev1.EnvVar{{Name: "A", Value: "1"}, {Name: "A", Value: "2"}},
	}}}}
	pod.Finalizers = []string{"a/b"}
	pod.Annotations = map[string]string{object.AnnotationApplied: "{}"}
	pod.Status.PodIP = "10.0.0.1"
	v, err := typedValue(pod)
	if err != nil {
		t.Fatal(err)
	}
	fields, err := fieldsOf(v)
	if err != nil {
		t.Fatal(err)
	}
	var got []string
	for f := range maps.Values(fields) {
		if f.leaf {
			got = append(got, f.At)
		}
	}
	slices.Sort(got)
	const c = "spec.containers[0]."
	want := []string{"metadata.finalizers[0]", c + "env[1]", c + "name", c + "ports[0].containerPort", c + "ports[0].protocol", c + "ports[1].containerPort", c + "resources"}
	if diff := cmp.Diff(want, got); diff != "" {
		t.Errorf("locations (-want +got):\n%s", diff)
	}
}

func BenchmarkLoadParser(b *testing.B) {
	b.ReportAllocs()
	for b.Loop() {
		if _, err := loadParser(corev1.SchemeGroupVersion); err != nil {
			b.Fatal(err)
		}
	}
}
