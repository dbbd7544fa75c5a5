package view

import (
	"encoding/json"
	"fmt"
	"os"
	"slices"
	"strings"
	"sync"
	"testing"

	"github.com/google/go-cmp/cmp"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/types"
	"sigs.k8s.io/yaml"

	"github.com/skein-dev/skein/agent/api/kube/resource"
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/consensus/state"
)

var testResources = sync.OnceValue(func() []resource.Resource {
	return slices.DeleteFunc(Resources(Config{}), func(r resource.Resource) bool { return r.Stored == nil })
})

// A testingT is a *testing.T or a *rapid.T.
type testingT interface {
	Helper()
	Fatalf(string, ...any)
}

func check(t testingT, err error) {
	t.Helper()
	if err != nil {
		t.Fatalf("%v", err)
	}
}

func find(t testingT, version, kind string) *resource.Resource {
	t.Helper()
	all := testResources()
	i := slices.IndexFunc(all, func(r resource.Resource) bool {
		return r.Kind.GroupVersion().String() == version && r.Kind.Kind == kind
	})
	if i < 0 {
		t.Fatalf("no resource for %s %s", version, kind)
	}
	return &all[i]
}

// parse decodes a manifest without setting defaults.
func parse(t testingT, manifest string) (*resource.Resource, object.Object) {
	t.Helper()
	var meta metav1.TypeMeta
	check(t, yaml.Unmarshal([]byte(manifest), &meta))
	r := find(t, meta.APIVersion, meta.Kind)
	obj := r.New().(object.Object)
	check(t, yaml.UnmarshalStrict([]byte(manifest), obj))
	obj.SetUID("uid")
	if r.Namespaced {
		obj.SetNamespace("default")
	}
	return r, obj
}

func rowOf(t testingT, obj object.Object) *state.Row {
	t.Helper()
	encoded, err := object.EncodePlaintext(obj)
	check(t, err)
	return state.RowOf(encoded)
}

// stored returns obj as it is read back from the store.
func stored(t testingT, obj object.Object) object.Object {
	t.Helper()
	obj, err := object.DecodeAny(rowOf(t, obj))
	check(t, err)
	return obj
}

// applied returns a manifest's object as "skein apply" stores it.
func applied(t testingT, manifest string) (*resource.Resource, object.Object) {
	t.Helper()
	r, obj := parse(t, manifest)
	object.Default(obj)
	return r, stored(t, obj)
}

func read(t testingT, r *resource.Resource, obj object.Object) object.Object {
	t.Helper()
	view, err := r.Stored.Sources[0].Out(rowOf(t, obj))
	check(t, err)
	view.GetObjectKind().SetGroupVersionKind(r.Kind)
	return view.(object.Object)
}

// write returns what is stored when a client sends view.
func write(t testingT, r *resource.Resource, view, old object.Object) object.Object {
	t.Helper()
	request := clone(view).(runtime.Object)
	if r.Stored.Default != nil {
		r.Stored.Default(request)
	}
	next, err := r.Stored.Sources[0].In(request, old)
	check(t, err)
	return stored(t, next)
}

// diffJSON compares the JSON forms of two values.
func diffJSON(want, got any) string { return cmp.Diff(recast[any](want), recast[any](got)) }

func testManifests(t testingT) []string {
	t.Helper()
	body, err := os.ReadFile("testdata/objects.yaml")
	check(t, err)
	return strings.Split(string(body), "\n---\n")
}

// differentCells maps recorded cells to skein's.
var differentCells = map[string]string{
	// No controllers ran during the recording.
	`PersistentVolume Status="Pending"`: `Status="Available"`,
	`ResourceQuota Request=""`:          `Request="replicationcontrollers: 0/5"`,
	// skein expands volumes unless their class forbids it.
	"StorageClass AllowVolumeExpansion=false": "AllowVolumeExpansion=true",
}

// TestDefaultsMatchKubernetes compares objects and table rows with testdata/kubernetes.jsonl. Each
// line there is what kube-apiserver 1.34 returned for one object of testdata/objects.yaml, without
// the status, the finalizers and the tolerations that admission adds.
func TestDefaultsMatchKubernetes(t *testing.T) {
	t.Parallel()
	recorded, err := os.Open("testdata/kubernetes.jsonl")
	check(t, err)
	defer recorded.Close()
	lines := json.NewDecoder(recorded)
	for _, manifest := range testManifests(t) {
		var want struct {
			Object map[string]any
			Row    []string
		}
		check(t, lines.Decode(&want))
		r, obj := parse(t, manifest)
		t.Run(r.Kind.Kind+"/"+obj.GetName(), func(t *testing.T) {
			obj.SetUID(types.UID(want.Object["metadata"].(map[string]any)["uid"].(string)))
			view := read(t, r, write(t, r, obj, nil))
			view.SetResourceVersion("")
			got := recast[map[string]any](view)
			delete(got, "status")
			if r.Kind.Kind == object.KindDaemonSet { // skein does not set deprecated.daemonset.template.generation
				delete(want.Object["metadata"].(map[string]any), "annotations")
			}
			if diff := cmp.Diff(want.Object, got); diff != "" {
				t.Errorf("object (-kubernetes +skein):\n%s", diff)
			}
			table, err := r.Stored.Table([]runtime.Object{view.(runtime.Object)})
			check(t, err)
			var row []string
			for i, c := range table.ColumnDefinitions {
				cell := c.Name + strings.Repeat(" (wide)", int(c.Priority))
				if c.Name != ageColumn.Name && c.Type != "date" {
					cell += fmt.Sprintf("=%#v", table.Rows[0].Cells[i])
				}
				row = append(row, cell)
			}
			for i, cell := range want.Row {
				if ours, ok := differentCells[r.Kind.Kind+" "+cell]; ok {
					want.Row[i] = ours
				}
			}
			if diff := cmp.Diff(want.Row, row); diff != "" {
				t.Errorf("table row (-kubernetes +skein):\n%s", diff)
			}
		})
	}
}

func TestEveryResourceIsComplete(t *testing.T) {
	t.Parallel()
	for _, k := range object.Kinds() {
		find(t, k.APIVersion, k.Name)
	}
	for _, r := range testResources() {
		t.Run(r.Kind.String(), func(t *testing.T) {
			if r.NewList == nil || r.NewList().DeepCopyObject() == nil {
				t.Error("the resource has no list type")
			}
			obj := r.New()
			if r.Stored.Fields != nil && len(r.Stored.Fields(obj)) == 0 {
				t.Error("an empty object has no selectable fields")
			}
			if r.Stored.Default != nil {
				r.Stored.Default(obj)
			}
			table, err := r.Stored.Table([]runtime.Object{obj})
			check(t, err)
			if len(table.ColumnDefinitions) < 2 || len(table.Rows[0].Cells) != len(table.ColumnDefinitions) {
				t.Errorf("table = %+v", table)
			}
		})
	}
}
