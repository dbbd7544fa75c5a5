package store

import (
	"testing"

	"github.com/google/go-cmp/cmp"
)

func TestMissingConfigWarnings(t *testing.T) {
	const (
		db = `{apiVersion: apps/v1, kind: Deployment, metadata: {name: db}, spec: {selector: {matchLabels: {app: db}}, template: {metadata: {labels: {app: db}}, spec: {containers: [{name: c, image: c,
  env: [{name: A, valueFrom: {secretKeyRef: {name: shop, key: root-password}}}, {name: B, valueFrom: {secretKeyRef: {name: shop, key: user}}}, {name: C, valueFrom: {secretKeyRef: {name: more, key: a, optional: true}}}]}]}}}}`
		web = `{apiVersion: v1, kind: Pod, metadata: {name: web}, spec: {containers: [{name: c, image: c,
  envFrom: [{configMapRef: {name: settings}}, {secretRef: {name: all}}], env: [{name: A, valueFrom: {secretKeyRef: {name: shop, key: PASSWORD}}}]}]}}`
	)
	s := newStore()
	for _, tt := range []struct {
		text string
		want []string
	}{
		{db + "\n---\n" + web, []string{
			`deployment "db" is waiting for Secret "shop", which does not exist; to create it, run: skein create secret generic shop --random PASSWORD --random root-password --from-literal user=VALUE`,
			`pod "web" is waiting for ConfigMap "settings", which does not exist`,
			`pod "web" is waiting for Secret "all", which does not exist; to create it, run: skein create secret generic all --from-literal KEY=VALUE`,
		}},
		{db + "\n---\n" + settings, nil}, // unchanged workloads get no warning
	} {
		done, err := s.Apply(t.Context(), admin, manifests(t, tt.text), ApplyOptions{})
		if err != nil {
			t.Fatal(err)
		}
		var got []string
		for _, r := range done.Results {
			got = append(got, r.Warnings...)
		}
		if diff := cmp.Diff(tt.want, got); diff != "" {
			t.Errorf("warnings (-want +got):\n%s", diff)
		}
	}

	oneByOne := admin
	oneByOne.SeparateRequests = true
	done, err := newStore().Apply(t.Context(), oneByOne, manifests(t, db), ApplyOptions{})
	if err != nil {
		t.Fatal(err)
	}
	if got := done.Results[0].Warnings; len(got) > 0 {
		t.Errorf("warnings = %q, want none about a Secret that may follow", got)
	}
}
