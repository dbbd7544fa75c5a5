package gc_test

import (
	"slices"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/skein-dev/skein/agent/leader/leadertest"
	"github.com/skein-dev/skein/agent/object"
)

func listNames(w *leadertest.World, kind string) []string {
	var out []string
	for _, row := range w.Store.List(kind, "", "") {
		out = append(out, row.Key.Name)
	}
	slices.Sort(out)
	return out
}

func TestExpiredTokensAreDeleted(t *testing.T) {
	leadertest.SkipIfShort(t)
	leadertest.Run(t, leadertest.ThreeNodes, func(w *leadertest.World) {
		for name, ttl := range map[string]time.Duration{"old": -48 * time.Hour, "just": -time.Hour, "valid": time.Hour * 72} {
			w.Put(&object.Token{ObjectMeta: metav1.ObjectMeta{Name: name, UID: types.UID(name)}, Spec: object.TokenSpec{Expires: &metav1.Time{Time: time.Now().Add(ttl)}}})
		}
		w.Put(&object.Token{ObjectMeta: metav1.ObjectMeta{Name: "ever", UID: "ever"}})
		w.Sleep(3 * time.Minute)
		if got := listNames(w, object.KindToken); !slices.Equal(got, []string{"ever", "just", "valid"}) {
			t.Errorf("tokens after 3 minutes = %v, want [ever just valid]", got)
		}
		w.Sleep(24 * time.Hour)
		if got := listNames(w, object.KindToken); !slices.Equal(got, []string{"ever", "valid"}) {
			t.Errorf("tokens after a day = %v, want [ever valid]", got)
		}
	})
}

func TestUnusedImagesAreDeleted(t *testing.T) {
	leadertest.Run(t, leadertest.ThreeNodes, func(w *leadertest.World) {
		w.Deploy("web", 0, "docker.io/library/web:v1") // has no Pods, but may be scaled up
		for _, ref := range []string{"web:v1", "held:v1", "renamed:v1", "gone:v1"} {
			w.Put(&object.Image{ObjectMeta: metav1.ObjectMeta{Name: object.ImageName(ref), UID: types.UID(ref)}, Spec: object.ImageSpec{Reference: ref, Digest: "sha256:" + ref}})
		}
		w.EditNode("n2", func(n *corev1.Node) {
			n.Status.Images = []corev1.ContainerImage{{Names: []string{"held:v1", "sha256:held:v1"}}, {Names: []string{"other:v1", "sha256:renamed:v1"}}}
		})
		want := []string{object.ImageName("web:v1"), object.ImageName("held:v1"), object.ImageName("renamed:v1"), object.ImageName("gone:v1")}
		slices.Sort(want)
		w.Sleep(time.Hour / 2)
		if got := listNames(w, object.KindImage); !slices.Equal(got, want) {
			t.Errorf("Images were deleted too early, leaving %v", got)
		}
		w.Sleep(time.Hour)
		want = slices.DeleteFunc(want, func(name string) bool { return name == object.ImageName("gone:v1") })
		if got := listNames(w, object.KindImage); !slices.Equal(got, want) {
			t.Errorf("got Images %v, want %v", got, want)
		}
	})
}
