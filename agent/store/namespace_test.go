package store

import (
	"errors"
	"testing"

	"github.com/google/go-cmp/cmp"
)

func TestSystemNamespacesCreatedOnUse(t *testing.T) {
	s := newStore()
	actions := func(text string, opt ApplyOptions) map[string]string {
		t.Helper()
		done, err := s.Apply(t.Context(), Writer{Can: editor(errors.New("not an administrator"))}, manifests(t, text), opt)
		if err != nil {
			t.Fatal(err)
		}
		out := map[string]string{}
		for _, r := range done.Results {
			out[r.Key.Kind+"/"+r.Key.Name] = r.Action
		}
		return out
	}
	const agent = "{apiVersion: v1, kind: ConfigMap, metadata: {name: agent, namespace: kube-system}}"
	for _, step := range []struct {
		text string
		opt  ApplyOptions
		want map[string]string
	}{
		{agent, ApplyOptions{Create: true}, map[string]string{"Namespace/kube-system": "created", "ConfigMap/agent": "created"}},
		{agent, ApplyOptions{}, map[string]string{"ConfigMap/agent": "unchanged"}},
		{"{apiVersion: v1, kind: Namespace, metadata: {name: kube-system}}", ApplyOptions{}, map[string]string{"Namespace/kube-system": "unchanged"}},
		{
			"{apiVersion: v1, kind: Namespace, metadata: {name: kube-public, labels: {a: b}}}\n---\n{apiVersion: v1, kind: ConfigMap, metadata: {name: info, namespace: kube-public}}",
			ApplyOptions{},
			map[string]string{"Namespace/kube-public": "created", "ConfigMap/info": "created"},
		},
	} {
		if diff := cmp.Diff(step.want, actions(step.text, step.opt)); diff != "" {
			t.Errorf("%s (-want +got):\n%s", step.text, diff)
		}
	}
	if _, err := s.Apply(t.Context(), admin, manifests(t, "{apiVersion: v1, kind: ConfigMap, metadata: {name: a, namespace: kube}}"), ApplyOptions{}); err == nil {
		t.Error("a missing non-system namespace was created")
	}
}
