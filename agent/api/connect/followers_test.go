package connect_test

import (
	"testing"

	"github.com/skein-dev/skein/agent/api/apitest"
	"github.com/skein-dev/skein/agent/store"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

func TestFollowerWithMissingConfigIsNotAwaitable(t *testing.T) {
	w := apitest.New(t)
	w.MustApply(`{apiVersion: apps/v1, kind: Deployment, metadata: {name: mini}, spec: {selector: {matchLabels: {a: b}}, template: {metadata: {labels: {a: b}},
  spec: {containers: [{name: c, image: i, envFrom: [{configMapRef: {name: m1}}, {secretRef: {name: s1}}]}]}}}}`)
	for _, step := range []struct {
		manifest, action string
		awaited          bool
	}{
		{"{apiVersion: v1, kind: ConfigMap, metadata: {name: m1}, data: {a: b}}", `still lacks Secret "s1"`, false},
		{"{apiVersion: v1, kind: Secret, metadata: {name: s1}, stringData: {a: b}}", store.Follows, true},
	} {
		out, err := w.Root.Apply(t.Context(), &skeinv1.ApplyRequest{Manifest: []byte(step.manifest), CreateOnly: true})
		if err != nil {
			t.Fatal(err)
		}
		if got := out.GetApplied(); len(got) != 2 || got[1].GetAction() != step.action || got[1].GetAwaitable() != step.awaited {
			t.Errorf("after %s: got %v, want Deployment action %q", step.manifest, got, step.action)
		}
	}
}

func TestPatchConfigMapReportsFollowers(t *testing.T) {
	w := apitest.New(t)
	w.MustApply("{apiVersion: v1, kind: ConfigMap, metadata: {name: m1}, data: {a: b}}")
	w.MustApply(`{apiVersion: apps/v1, kind: Deployment, metadata: {name: mini}, spec: {selector: {matchLabels: {a: b}}, template: {metadata: {labels: {a: b}},
  spec: {containers: [{name: c, image: i, envFrom: [{configMapRef: {name: m1}}]}]}}}}`)
	for patch, want := range map[string]int{`{"data":{"a":"c"}}`: 1, `{"metadata":{"labels":{"x":"y"}}}`: 0, `{}`: 0} {
		out, err := w.Root.Patch(t.Context(), &skeinv1.PatchRequest{Object: &skeinv1.ObjectRef{Kind: "cm", Name: "m1"}, MergePatch: []byte(patch)})
		if err != nil {
			t.Fatal(err)
		}
		got := out.GetFollowers()
		if len(got) != want || want > 0 && (got[0].GetObject().GetName() != "mini" || !got[0].GetAwaitable()) {
			t.Errorf("%s: got followers %v, want %d", patch, got, want)
		}
	}
}
