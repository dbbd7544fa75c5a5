package deployment_test

import (
	"strings"
	"testing"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/skein-dev/skein/agent/leader/leadertest"
	"github.com/skein-dev/skein/agent/object"
)

// reportDigest sets digest as the image ID of every Pod that has not reported one yet.
func reportDigest(w *leadertest.World, digest string) {
	w.T.Helper()
	for _, p := range w.Pods() {
		if p.DeletionTimestamp == nil && len(p.Status.ContainerStatuses) == 0 {
			p.Status.ContainerStatuses = []corev1.ContainerStatus{{Name: "main", Ready: true, ImageID: digest}}
			w.Put(p)
		}
	}
	w.Settle()
}

// If a tag moves, all Pods of a revision still run the same image, and a rollback restores that
// image.
func TestRevisionPinsImageDigests(t *testing.T) {
	leadertest.Run(t, leadertest.ThreeNodes, func(w *leadertest.World) {
		digest1 := "sha256:" + strings.Repeat("1", 64)
		digest2 := "sha256:" + strings.Repeat("2", 64)
		w.Deploy("web", 2, "web:v1")
		w.Settle()
		name := w.Store.List(object.KindRevision, "default", "")[0].Key.Name
		before := map[types.UID]bool{}
		for _, p := range w.Pods() {
			before[p.UID] = true
		}
		reportDigest(w, digest1)
		w.Deploy("web", 5, "web:v1")
		w.Settle()
		w.WantComplete("web", 5)
		kept := 0
		for _, p := range w.Pods() {
			switch {
			case before[p.UID]:
				kept++
			case object.PinnedImage(p, "main") != digest1:
				t.Errorf("added Pod is pinned to %q, want %q", object.PinnedImage(p, "main"), digest1)
			}
		}
		if list := w.Store.List(object.KindRevision, "default", ""); kept != 2 || len(list) != 1 || list[0].Key.Name != name {
			t.Errorf("got %d original Pods and revisions %v; want 2 and only %s", kept, list, name)
		}
		reportDigest(w, digest1)
		w.Deploy("web", 2, "web:v2")
		w.Settle()
		for _, p := range w.Pods() {
			if got := object.PinnedImage(p, "main"); got != "" {
				t.Errorf("new revision is pinned to %q, want no pin", got)
			}
		}
		reportDigest(w, digest2)
		w.Deploy("web", 2, "web:v1")
		w.Settle()
		w.WantComplete("web", 2)
		for _, p := range w.Pods() {
			if got := object.PinnedImage(p, "main"); got != digest1 {
				t.Errorf("after reverting, Pod is pinned to %q, want %q", got, digest1)
			}
		}
	})
}
