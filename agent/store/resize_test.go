package store

import (
	"context"
	"slices"
	"testing"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/resource"

	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/manifest"
	"github.com/skein-dev/skein/consensus/state"
)

func TestOnlyResizeExcludesPlacement(t *testing.T) {
	t.Parallel()
	s := newStore()
	var excluded []uint64
	s.cfg.Resize = func(_ context.Context, commit func() (uint64, error)) error {
		index, err := commit()
		excluded = append(excluded, index)
		return err
	}
	const pod = "{apiVersion: v1, kind: Pod, metadata: {name: db}, spec: {containers: [{name: c, image: db, resources: {requests: {cpu: 1}}}]}}"
	if _, err := s.create(t.Context(), admin, manifests(t, pod)); err != nil {
		t.Fatal(err)
	}
	for _, dryRun := range []bool{true, false} {
		if _, err := s.Change(t.Context(), admin, Options{DryRun: dryRun}, Change{
			Key: state.Key{Kind: object.KindPod, Namespace: DefaultNamespace, Name: "db"}, Subresource: manifest.SubresourceResize,
			Edit: func(live object.Object) (object.Object, error) {
				live.(*corev1.Pod).Spec.Containers[0].Resources.Requests[corev1.ResourceCPU] = resource.MustParse("2")
				return live, nil
			},
		}); err != nil {
			t.Fatal(err)
		}
	}
	if want := []uint64{s.state().Index()}; !slices.Equal(excluded, want) {
		t.Errorf("placement was excluded for the writes %v, want %v", excluded, want)
	}
}
