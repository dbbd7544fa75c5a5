package manifest

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/objecttest"
	"github.com/skein-dev/skein/agent/object/ownership"
	"github.com/skein-dev/skein/consensus/state"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

// appliedRow returns the row created by applying a manifest, with its manager recorded.
func appliedRow(t testing.TB, text string) *state.Row {
	t.Helper()
	obj := objecttest.Decode(t, stored(t, text))
	if err := ownership.Record(obj, nil, nil, ownership.Writer{Name: "anna (skein apply)", Whole: true, Time: objecttest.Now}); err != nil {
		t.Fatal(err)
	}
	return objecttest.Row(t, obj, 5)
}

// patchedRow returns row after the given manager has patched it.
func patchedRow(t testing.TB, row *state.Row, manager, patch string, later time.Duration) *state.Row {
	t.Helper()
	out, err := Patch(row, &skeinv1.PatchRequest{MergePatch: []byte(patch)})
	if err != nil {
		t.Fatal(err)
	}
	if err := ownership.Record(out.Object, objecttest.Decode(t, row), out.Requested, ownership.Writer{Name: manager, Time: objecttest.Now.Add(later)}); err != nil {
		t.Fatal(err)
	}
	return objecttest.Row(t, out.Object, row.Version+1)
}

// managers formats the managedFields of obj, one entry per line.
func managers(obj object.Object) string {
	var b strings.Builder
	for _, e := range obj.GetManagedFields() {
		fmt.Fprintf(&b, "%s %s %s %s\n", e.Operation, e.Manager, e.Time.UTC().Format("15:04"), e.FieldsV1.GetRawString())
	}
	return b.String()
}

func TestManagedFields(t *testing.T) {
	row := appliedRow(t, objecttest.SmallService)
	row = patchedRow(t, row, "ben (skein label)", `{"metadata":{"labels":{"app":"shop","tier":"front"}}}`, time.Minute)
	want := `Apply skein 12:00 {"f:spec":{"f:ports":{"k:{\"port\":80,\"protocol\":\"TCP\"}":{".":{},"f:port":{}}},"f:selector":{}}}
Update ben (skein label) 12:01 {"f:metadata":{"f:labels":{"f:app":{},"f:tier":{}}}}
`
	if got := managers(objecttest.Decode(t, row)); got != want {
		t.Errorf("got:\n%swant:\n%s", got, want)
	}
	row = patchedRow(t, row, "ben (skein label)", `{"metadata":{"labels":{"app":"web","tier":null}}}`, time.Hour)
	if got := managers(objecttest.Decode(t, row)); !strings.HasSuffix(got, "Update ben (skein label) 13:00 {\"f:metadata\":{\"f:labels\":{\"f:app\":{}}}}\n") || strings.Contains(got, "tier") {
		t.Errorf("want a last entry by ben that manages only the label app, got:\n%s", got)
	}
	if manager, at := object.LastChanged(objecttest.Decode(t, row)); manager != "ben (skein label)" || !at.Equal(objecttest.Now.Add(time.Hour)) {
		t.Errorf("LastChanged = %s at %s, want ben at 13:00", manager, at)
	}
}

func TestConflicts(t *testing.T) {
	const scaled = `{"spec":{"replicas":5}}`
	tests := map[string]struct {
		patch     string
		edit      [2]string
		want      string // the first conflict
		conflicts int
	}{
		"same value":       {patch: scaled, edit: [2]string{"replicas: 3", "replicas: 5"}},
		"omitted replicas": {patch: scaled, edit: [2]string{"  replicas: 3\n", ""}},
		"different value": {
			patch: scaled, conflicts: 1,
			want: `web.yaml:9: deployment "web": spec.replicas: is 5 (set by ben (skein scale), 3m ago), but the manifest specifies 3`,
		},
		"different label": {
			patch: `{"metadata":{"labels":{"tier":"back"}}}`, conflicts: 1,
			want: `web.yaml:5: deployment "web": metadata.labels.tier: is "back" (set by ben (skein scale), 3m ago), but the manifest specifies "front"`,
		},
		"extra label": {patch: `{"metadata":{"labels":{"more":"x"}}}`},
		"omitted field": {
			patch: `{"spec":{"progressDeadlineSeconds":77}}`, conflicts: 1,
			want: `web.yaml:8: deployment "web": spec.progressDeadlineSeconds: is 77 (set by ben (skein scale), 3m ago), but the manifest omits it`,
		},
	}
	for name, tt := range tests {
		t.Run(name, func(t *testing.T) {
			row := patchedRow(t, appliedRow(t, objecttest.Deployment), "ben (skein scale)", tt.patch, time.Minute)
			text := objecttest.Deployment
			if tt.edit[0] != "" {
				text = objecttest.Edit(t, objecttest.Deployment, tt.edit[0], tt.edit[1])
			}
			_, conflicts := reapply(t, row, text)
			if len(conflicts) != tt.conflicts || len(conflicts) > 0 && conflicts[0].Error() != tt.want {
				t.Errorf("got conflicts %v, want %d, starting with: %s", conflicts, tt.conflicts, tt.want)
			}
		})
	}
}

// reapply applies a manifest to row and returns the result and its conflicts.
func reapply(t *testing.T, row *state.Row, text string) (object.Object, []*Error) {
	t.Helper()
	list, err := Parse("web.yaml", []byte(text), "")
	if err != nil {
		t.Fatal(err)
	}
	next, _, err := list[0].Update(row)
	if err != nil {
		t.Fatal(err)
	}
	old := objecttest.Decode(t, row)
	object.Default(old)
	conflicts, err := list[0].Conflicts(next, old, ownership.Writer{Time: objecttest.Now.Add(4 * time.Minute)})
	if err != nil {
		t.Fatal(err)
	}
	if _, err := list[0].Confirm(next, ownership.Writer{Name: "anna (skein apply)", Whole: true, Time: objecttest.Now.Add(4 * time.Minute)}); err != nil {
		t.Fatal(err)
	}
	return next, conflicts
}

// Defaults that are filled in after a patch have no manager. A manifest that reverts the patch
// therefore conflicts only on the fields that the patch set.
func TestPatchDefaultsAreUnmanaged(t *testing.T) {
	row := patchedRow(t, appliedRow(t, objecttest.SmallService), "ben (skein patch)", `{"spec":{"type":"NodePort","ports":[{"name":"web","port":80},{"name":"admin","port":81}]}}`, time.Minute)
	want := `Update ben (skein patch) 12:01 {"f:spec":{"f:ports":{"k:{\"port\":80,\"protocol\":\"TCP\"}":{"f:name":{}},"k:{\"port\":81,\"protocol\":\"TCP\"}":{".":{},"f:name":{},"f:port":{}}},"f:type":{}}}` + "\n"
	if got := managers(objecttest.Decode(t, row)); !strings.HasSuffix(got, want) {
		t.Errorf("got:\n%swant suffix:\n%s", got, want)
	}
	_, conflicts := reapply(t, row, objecttest.SmallService)
	var at []string
	for _, e := range conflicts {
		at = append(at, e.Path)
	}
	if diff := cmp.Diff([]string{"spec.ports[0].name", "spec.ports[1].name", "spec.ports[1].port", "spec.type"}, at); diff != "" {
		t.Errorf("conflicts (-want +got):\n%s", diff)
	}
}

func TestConfirmTransfersOwnership(t *testing.T) {
	row := patchedRow(t, appliedRow(t, objecttest.Deployment), "anna (skein scale)", `{"spec":{"replicas":5}}`, time.Minute)
	next, conflicts := reapply(t, row, objecttest.Edit(t, objecttest.Deployment, "replicas: 3", "replicas: 5"))
	if len(conflicts) > 0 || strings.Contains(managers(next), "skein scale") {
		t.Fatalf("got conflicts %v, want none and no entry for skein scale; managers:\n%s", conflicts, managers(next))
	}
	if _, conflicts = reapply(t, objecttest.Row(t, next, 7), objecttest.Deployment); len(conflicts) > 0 {
		t.Errorf("next manifest: unexpected conflict %v", conflicts[0])
	}
}

func TestNoConflictWithoutManagedFields(t *testing.T) {
	next, _, err := patchRow(stored(t, objecttest.Deployment), []byte(`{"spec":{"replicas":5}}`))
	if err != nil {
		t.Fatal(err)
	}
	if _, conflicts := reapply(t, objecttest.Row(t, next, 6), objecttest.Deployment); len(conflicts) > 0 {
		t.Errorf("got conflict %v, want none", conflicts[0])
	}
}

func TestManagedFieldsAreBounded(t *testing.T) {
	row := appliedRow(t, objecttest.Deployment)
	for i := range 30 {
		row = patchedRow(t, row, fmt.Sprintf("p%d (skein label)", i), fmt.Sprintf(`{"metadata":{"labels":{"l%d":"x"}}}`, i), time.Duration(i)*time.Minute)
	}
	all := objecttest.Decode(t, row).GetManagedFields()
	last := all[len(all)-1]
	if len(all) != 11 || all[0].Operation != metav1.ManagedFieldsOperationApply || last.Manager != "p29 (skein label)" {
		t.Errorf("got %d entries, the last by %s; want 11 entries, from the Apply to p29's Update", len(all), last.Manager)
	}
	if got := managers(objecttest.Decode(t, row)); !strings.Contains(got, "several people") || !strings.Contains(got, `"f:l0":{}`) {
		t.Errorf("want a merged entry that still manages the label l0, got:\n%s", got)
	}
}

func TestManagedFieldsAreReadOnly(t *testing.T) {
	row := appliedRow(t, objecttest.SmallService)
	_, _, err := patchRow(row, []byte(`{"metadata":{"managedFields":[{"manager":"me"}]}}`))
	if err == nil || !strings.Contains(err.Error(), "metadata.managedFields: cannot be changed: it is set by the cluster") {
		t.Errorf("patching managedFields: got %v, want an error that the field is set by the cluster", err)
	}
	next, _ := reapply(t, row, objecttest.Edit(t, objecttest.SmallService, "labels: {", "managedFields: [{manager: me}], labels: {"))
	if got, want := managers(next), managers(objecttest.Decode(t, row)); got != want {
		t.Errorf("got:\n%swant:\n%s", got, want)
	}
}

func BenchmarkDecodeDeployment(b *testing.B) {
	for name, row := range map[string]*state.Row{"plain": stored(b, objecttest.Deployment), "signed": appliedRow(b, objecttest.Deployment)} {
		b.Run(name, func(b *testing.B) {
			b.ReportAllocs()
			for b.Loop() {
				if _, err := object.DecodeAny(row); err != nil {
					b.Fatal(err)
				}
			}
		})
	}
}

// Generated names share a prefix and lists are long, so a truncated value would hide the
// difference.
func TestNarrowDiff(t *testing.T) {
	value := func(text string) leaf { return leaf{at: "spec.envFrom", text: text} }
	source := func(name string) string { return `{"configMapRef":{"name":"` + name + `"}}` }
	for name, tt := range map[string]struct{ have, want, at, wantLive, wantManifest string }{
		"one element": {
			have: "[" + source("common") + "," + source("app-config-7f8k2m") + "]", want: "[" + source("common") + "," + source("app-config-9d4t6h") + "]",
			at: "spec.envFrom[1].configMapRef.name", wantLive: `"app-config-7f8k2m"`, wantManifest: `"app-config-9d4t6h"`,
		},
		"extra element": {
			have: "[" + source("app-config-7f8k2m") + "]", want: "[" + source("app-config-7f8k2m") + `,{"prefix":"A"}]`,
			at: "spec.envFrom", wantLive: "[]", wantManifest: `[{"prefix":"A"}]`,
		},
		"short maps":   {have: `{"a":"1","b":"2"}`, want: `{"a":"1","b":"3"}`, at: "spec.envFrom.b", wantLive: `"2"`, wantManifest: `"3"`},
		"short values": {have: `["a","b"]`, want: `["a","c"]`, at: "spec.envFrom", wantLive: `["a","b"]`, wantManifest: `["a","c"]`},
	} {
		have, want := narrowDiff(value(tt.have), value(tt.want))
		if want.at != tt.at || have.text != tt.wantLive || want.text != tt.wantManifest {
			t.Errorf("%s: got path %s, live %s, manifest %s; want %s, %s, %s", name, want.at, have.text, want.text, tt.at, tt.wantLive, tt.wantManifest)
		}
	}
}
