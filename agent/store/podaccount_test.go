package store

import (
	"testing"

	corev1 "k8s.io/api/core/v1"

	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/manifest"
	"github.com/skein-dev/skein/consensus/state"
)

func TestPodGetsPullSecretsOfItsAccount(t *testing.T) {
	t.Parallel()
	s := withDefault(t)
	const text = `
{apiVersion: v1, kind: ServiceAccount, metadata: {name: a}, imagePullSecrets: [{name: inherited}]}
---
{apiVersion: v1, kind: Pod, metadata: {name: inherited}, spec: {serviceAccountName: a, containers: [{name: c, image: "i:1"}]}}
---
{apiVersion: v1, kind: Pod, metadata: {name: own}, spec: {serviceAccountName: a, imagePullSecrets: [{name: own}], containers: [{name: c, image: "i:1"}]}}`
	if _, err := s.Apply(t.Context(), admin, manifests(t, text), ApplyOptions{}); err != nil {
		t.Fatal(err)
	}
	again, err := s.Apply(t.Context(), admin, manifests(t, text), ApplyOptions{})
	if err != nil || again.Results[1].Action != manifest.Unchanged {
		t.Fatalf("second Apply() = %+v, %v; want the Pod unchanged", again, err)
	}
	for _, name := range []string{"inherited", "own"} {
		row, _ := s.state().Get(state.Key{Kind: object.KindPod, Namespace: DefaultNamespace, Name: name})
		pod, err := object.Decode[corev1.Pod](row)
		if err != nil {
			t.Fatal(err)
		}
		if got := pod.Spec.ImagePullSecrets; len(got) != 1 || got[0].Name != name {
			t.Errorf("Pod %s has imagePullSecrets %v, want only %s", name, got, name)
		}
	}
}
