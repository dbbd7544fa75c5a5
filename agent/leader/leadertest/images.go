package leadertest

import (
	"fmt"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/skein-dev/skein/agent/object"
)

// PushImages records that images are from no registry, so that a workload with data is rolled back from them.
func (w *World) PushImages(references ...string) {
	for _, ref := range references {
		meta := metav1.ObjectMeta{Name: object.ImageName(ref), UID: types.UID(ref)}
		w.Put(&object.Image{ObjectMeta: meta, Spec: object.ImageSpec{Reference: ref, Digest: fmt.Sprintf("sha256:%064x", ref)}})
	}
}
