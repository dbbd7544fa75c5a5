package manifest

import (
	"errors"
	"strconv"
	"strings"
	"testing"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"

	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/objecttest"
	"github.com/skein-dev/skein/agent/object/ownership"
	"github.com/skein-dev/skein/agent/object/printer"
	"github.com/skein-dev/skein/consensus/state"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

const twoContainers = `apiVersion: apps/v1
kind: Deployment
metadata: {name: web}
spec:
  replicas: 2
  selector: {matchLabels: {app: web}}
  template:
    metadata: {labels: {app: web}}
    spec:
      containers:
      - {name: web, image: "web:1", args: [a, b]}
      - {name: log, image: "log:1"}
`

// summarize returns the replica count and containers of a Deployment.
func summarize(obj object.Object) string {
	d := obj.(*appsv1.Deployment)
	out := strconv.Itoa(int(*d.Spec.Replicas))
	for _, c := range d.Spec.Template.Spec.Containers {
		out += " " + c.Name + "=" + c.Image + strings.Join(c.Args, "")
	}
	return out
}

func TestPatchTypes(t *testing.T) {
	row := stored(t, twoContainers)
	for name, tt := range map[string]struct {
		req        *skeinv1.PatchRequest
		want, fail string
	}{
		"strategic: merges items by name": {
			req:  &skeinv1.PatchRequest{StrategicPatch: []byte(`{"spec":{"template":{"spec":{"containers":[{"name":"web","image":"web:2"}]}}}}`)},
			want: "2 web=web:2ab log=log:1",
		},
		"strategic, as YAML, with a directive": {
			req:  &skeinv1.PatchRequest{StrategicPatch: []byte("spec: {replicas: 4, template: {spec: {containers: [{name: log, $patch: delete}]}}}")},
			want: "4 web=web:1ab",
		},
		"merge: lists are replaced": {
			req:  &skeinv1.PatchRequest{MergePatch: []byte("spec: {template: {spec: {containers: [{name: one, image: 'a:1'}]}}}")},
			want: "2 one=a:1",
		},
		"operations": {
			req:  &skeinv1.PatchRequest{JsonPatch: []byte(`[{"op":"test","path":"/metadata/resourceVersion","value":"5"},{"op":"remove","path":"/spec/template/spec/containers/0/args/1"}]`)},
			want: "2 web=web:1a log=log:1",
		},
		"failed test operation": {
			req:  &skeinv1.PatchRequest{JsonPatch: []byte(`[{"op":"test","path":"/metadata/resourceVersion","value":"4"}]`)},
			fail: "cannot apply the patch: ",
		},
		"operation on an immutable field": {
			req:  &skeinv1.PatchRequest{JsonPatch: []byte(`[{"op":"replace","path":"/metadata/name","value":"b"}]`)},
			fail: "metadata.name: cannot be changed",
		},
		"operation replaces the root": {
			req:  &skeinv1.PatchRequest{JsonPatch: []byte(`[{"op":"replace","path":"","value":7}]`)},
			fail: "cannot apply the patch: ",
		},
		"an old version": {
			req:  &skeinv1.PatchRequest{StrategicPatch: []byte(`{"metadata":{"resourceVersion":"4"}}`)},
			fail: "has changed: it is at version 5",
		},
		"a typo": {
			req:  &skeinv1.PatchRequest{StrategicPatch: []byte(`{"spec":{"replicsa":4}}`)},
			fail: "spec.replicsa: unknown field; did you mean replicas?",
		},
		"unknown container": {
			req:  &skeinv1.PatchRequest{StrategicPatch: []byte(`{"spec":{"template":{"spec":{"containers":[{"name":"wbe","args":["c"]}]}}}}`)},
			fail: `spec.template.spec.containers[0]: container "wbe" not found; existing containers: web, log`,
		},
		"new container": {
			req:  &skeinv1.PatchRequest{StrategicPatch: []byte(`{"spec":{"template":{"spec":{"containers":[{"name":"new","image":"new:1"}]}}}}`)},
			want: "2 new=new:1 web=web:1ab log=log:1",
		},
		"list instead of object": {
			req:  &skeinv1.PatchRequest{StrategicPatch: []byte(`[]`)},
			fail: "expected a single object as a strategic merge patch",
		},
	} {
		t.Run(name, func(t *testing.T) {
			out, err := Patch(row, tt.req)
			if tt.fail != "" {
				if err == nil || !strings.Contains(err.Error(), tt.fail) {
					t.Fatalf("got %v, want %s", err, tt.fail)
				}
				return
			}
			if err != nil || out.Action != Configured || summarize(out.Object) != tt.want {
				t.Errorf("got %v %v, want %s", out, err, tt.want)
			}
		})
	}
}

func TestJSONPatchCopyLimit(t *testing.T) {
	var ops []string
	for range 60 {
		ops = append(ops, `{"op":"copy","from":"/metadata/annotations","path":"/metadata/annotations/x"}`)
	}
	row := stored(t, strings.Replace(twoContainers, "{name: web}", "{name: web, annotations: {a: b}}", 1))
	if _, err := Patch(row, &skeinv1.PatchRequest{JsonPatch: []byte("[" + strings.Join(ops, ",") + "]")}); err == nil {
		t.Error("a patch that doubles the object 60 times was accepted")
	}
}

// An edit is based on the text that the user saw, and must preserve concurrent changes.
func TestEditKeepsConcurrentChanges(t *testing.T) {
	row := stored(t, twoContainers)
	before, err := printer.Document([]*state.Row{row}, skeinv1.Format_FORMAT_YAML, true)
	if err != nil {
		t.Fatal(err)
	}
	row = patchedRow(t, row, "ben (skein scale)", `{"spec":{"replicas":7}}`, 0)
	row = objecttest.Row(t, objecttest.Decode(t, row), 9)
	after := strings.NewReplacer("web:1", "web:2", "status: {}", "status: {replicas: 3}").Replace(string(before)) // status is ignored
	out, err := Patch(row, &skeinv1.PatchRequest{Edit: &skeinv1.Edit{Before: before, After: []byte(after)}})
	if err != nil || out.Action != Configured || summarize(out.Object) != "7 web=web:2ab log=log:1" {
		t.Fatalf("Patch = %v, %v; want the edited image and the concurrently set 7 replicas", out, err)
	}
	if out, err = Patch(row, &skeinv1.PatchRequest{Edit: &skeinv1.Edit{Before: before, After: before}}); err != nil || out.Action != Unchanged {
		t.Errorf("Patch with an empty edit = %v, %v; want unchanged", out, err)
	}
	wrong := strings.Replace(string(before), "replicas: 2", "replicsa: 2", 1)
	line := 1 + strings.Count(wrong[:strings.Index(wrong, "replicsa")], "\n")
	_, err = Patch(row, &skeinv1.PatchRequest{Edit: &skeinv1.Edit{Before: before, After: []byte(wrong), Filename: "text"}})
	var manifestErr *Error
	if !errors.As(err, &manifestErr) || manifestErr.Line != line || manifestErr.Path != "spec.replicsa" {
		t.Errorf("got %v, want an error on line %d", err, line)
	}
}

func TestApplyExportedManifest(t *testing.T) {
	row := appliedRow(t, twoContainers)
	row = patchedRow(t, row, "ben (skein scale)", `{"spec":{"replicas":7}}`, 0)
	printed, err := printer.Document([]*state.Row{row}, skeinv1.Format_FORMAT_YAML, true)
	if err != nil {
		t.Fatal(err)
	}
	later := objecttest.Row(t, objecttest.Decode(t, row), 40) // as after a status update
	m := parseOne(t, strings.Replace(string(printed), "replicas: 7", "replicas: 3", 1))
	next, action, err := m.Update(later)
	if err != nil || action != Configured || summarize(next) != "3 web=web:1ab log=log:1" {
		t.Fatalf("Update = %v, %s, %v; want configured with 3 replicas", next, action, err)
	}
	if conflicts, err := m.Conflicts(next, objecttest.Decode(t, later), ownership.Writer{Time: objecttest.Now}); err != nil || len(conflicts) > 0 {
		t.Errorf("changing a value that was exported: got conflicts %v, %v; want none", conflicts, err)
	}
	again := patchedRow(t, later, "ben (skein scale)", `{"spec":{"replicas":9}}`, 0)
	if next, _, err = m.Update(again); err != nil {
		t.Fatal(err)
	}
	if conflicts, err := m.Conflicts(next, objecttest.Decode(t, again), ownership.Writer{Time: objecttest.Now}); err != nil || len(conflicts) != 1 {
		t.Errorf("value changed after the export: got conflicts %v, %v; want one", conflicts, err)
	}
}

func TestCapabilitiesIgnoreCase(t *testing.T) {
	m := parseOne(t, strings.Replace(twoContainers, `image: "log:1"`, `image: "log:1", securityContext: {capabilities: {drop: [all], add: [net_bind_service]}}`, 1))
	c := m.Object.(*appsv1.Deployment).Spec.Template.Spec.Containers[1].SecurityContext.Capabilities
	if c.Drop[0] != corev1.Capability("ALL") || c.Add[0] != corev1.Capability("NET_BIND_SERVICE") {
		t.Errorf("got capabilities %v, want them in upper case", c)
	}
}
