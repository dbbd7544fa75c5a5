package images

import (
	"context"
	"fmt"
	"slices"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/consensus"
	"github.com/skein-dev/skein/consensus/state"
	logv1 "github.com/skein-dev/skein/proto/log/v1"
	"github.com/skein-dev/skein/runtime/image"
)

type listedStore struct {
	Store
	images []image.Image
}

func (s listedStore) List(context.Context) ([]image.Image, error) { return slices.Clone(s.images), nil }

func TestNodeStatusListsEveryCompletePushedImage(t *testing.T) {
	t.Parallel()
	op, err := object.Put(&object.Image{
		ObjectMeta: metav1.ObjectMeta{Name: object.ImageName("app:1"), UID: "i"},
		Spec:       object.ImageSpec{Reference: "app:1", Digest: "pushed"},
	}, 0)
	if err != nil {
		t.Fatal(err)
	}
	rows := state.New()
	if err := rows.Apply(1, &logv1.Txn{Ops: []*logv1.Op{op}}); err != nil {
		t.Fatal(err)
	}
	store := listedStore{images: []image.Image{
		{Digest: "old"}, {Digest: "pushed", Manifests: []string{"arm64"}}, {Digest: "damaged", Incomplete: true, Used: time.Unix(2, 0)},
	}}
	for n := range maxImagesReported {
		store.images = append(store.images, image.Image{Digest: fmt.Sprint(n), Used: time.Unix(1, 0)})
	}
	i := &Images{cfg: Config{Replica: consensus.NewReplica(consensus.ReplicaConfig{Store: rows}), Log: rows}, store: store}
	list, err := i.Present(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	for name, want := range map[string]bool{"pushed": true, "arm64": true, "0": true, "old": false, "damaged": false} {
		if got := slices.ContainsFunc(list, func(img corev1.ContainerImage) bool { return slices.Contains(img.Names, name) }); got != want {
			t.Errorf("%s listed = %t, want %t", name, got, want)
		}
	}
	if !i.Keeps(t.Context(), "pushed") {
		t.Error("Keeps() = false for the only copy of a pushed image, want true")
	}
}
