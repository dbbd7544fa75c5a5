package deployment_test

import (
	"strings"
	"testing"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/skein-dev/skein/agent/leader/leadertest"
	"github.com/skein-dev/skein/agent/object"
)

// reportDigest has the Pods that have not told yet what they run say that it is digest.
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

// A tag that moves makes no second version of a revision, and going back to one brings
// back what it ran.
func TestPodsRunWhatTheirRevisionRanFirst(t *testing.T) {
	leadertest.Run(t, leadertest.ThreeNodes, func(w *leadertest.World) {
		one, two := "sha256:"+strings.Repeat("1", 64), "sha256:"+strings.Repeat("2", 64)
		w.Deploy("web", 2, "web:v1")
		w.Settle()
		name := w.Store.List(object.KindRevision, "default", "")[0].Key.Name
		before := map[types.UID]bool{}
		for _, p := range w.Pods() {
			before[p.UID] = true
		}
		reportDigest(w, one)
		w.Deploy("web", 5, "web:v1")
		w.Settle()
		w.WantComplete("web", 5)
		kept := 0
		for _, p := range w.Pods() {
			switch {
			case before[p.UID]:
				kept++
			case object.PinnedImage(p, "main") != one:
				t.Errorf("a Pod that was added is to run %q, want %q", object.PinnedImage(p, "main"), one)
			}
		}
		if list := w.Store.List(object.KindRevision, "default", ""); kept != 2 || len(list) != 1 || list[0].Key.Name != name {
			t.Errorf("%d Pods of before are left, and the revisions are %v: want 2, and %s alone", kept, list, name)
		}
		reportDigest(w, one)
		w.Deploy("web", 2, "web:v2")
		w.Settle()
		for _, p := range w.Pods() {
			if got := object.PinnedImage(p, "main"); got != "" {
				t.Errorf("a new revision is to run %q, want whatever its tag means", got)
			}
		}
		reportDigest(w, two)
		w.Deploy("web", 2, "web:v1")
		w.Settle()
		w.WantComplete("web", 2)
		for _, p := range w.Pods() {
			if got := object.PinnedImage(p, "main"); got != one {
				t.Errorf("after going back a Pod is to run %q, want %q", got, one)
			}
		}
	})
}
