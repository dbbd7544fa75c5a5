package clusterbackups_test

import (
	"fmt"
	"strings"
	"testing"

	"github.com/opencontainers/go-digest"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/skein-dev/skein/agent/object"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

func TestPlanChecksPulledImages(t *testing.T) {
	old := startShop(t)
	saved := digest.FromString("saved").String()
	record := func(w *world, tag, digest string) {
		w.Put(&object.Image{
			ObjectMeta: metav1.ObjectMeta{Name: object.ImageName(tag), UID: "pulled"},
			Spec:       object.ImageSpec{Reference: tag, Digest: digest, Registry: true},
		})
	}
	for _, tag := range []string{"kept:1", "dropped:1", "moved:1"} {
		record(old, tag, saved)
	}
	old.MustApply(fmt.Sprintf(`{apiVersion: v1, kind: Pod, metadata: {name: web, namespace: shop, annotations: {%s: '{"pinned:1": %q}'}},
  spec: {containers: [{name: a, image: "kept:1"}, {name: b, image: "dropped:1"}, {name: c, image: "moved:1"}, {name: d, image: "pinned:1"}]}}`,
		object.AnnotationImageDigests, saved))

	w := start(t)
	w.Images.Registry = map[string]string{"kept:1@" + saved: saved}
	record(w, "moved:1", digest.FromString("newer").String())
	got := strings.Join(w.mustRestore(old.mustExport("shop"), &request{Phase: plan}).GetWarnings(), "\n")

	for _, policy := range w.Images.Policies {
		if policy != skeinv1.PullPolicy_PULL_POLICY_ALWAYS {
			t.Errorf("%v accepts a node's cached configuration without the layers", policy)
		}
	}
	for text, want := range map[string]bool{
		"no longer has the backup's digest of image dropped:1": true,
		"no longer has the backup's digest of image pinned:1":  true,
		"moved:1 has another digest":                           true,
		"cannot start":                                         true,
		"will run the tag's current version":                   false,
		"kept:1":                                               false,
		"db:1":                                                 false,
	} {
		if strings.Contains(got, text) != want {
			t.Errorf("the warnings contain %q: %v, want %v:\n%s", text, !want, want, got)
		}
	}
}

func TestPlanSkipsPushedImagesThatANodeHas(t *testing.T) {
	w := startShop(t)
	saved := w.mustExport("shop")
	held := []*skeinv1.HeldImage{{Image: &skeinv1.ImageEntry{References: []string{"db:1"}, Digest: object.ImageOf(w.Consensus.Store(), "db:1").Spec.Digest}}}

	for name, tt := range map[string]struct {
		held    []*skeinv1.HeldImage
		replace bool
		imports int
	}{
		"held":      {held: held},
		"lost":      {imports: 1},
		"--replace": {held: held, replace: true, imports: 1},
	} {
		w.Images.Held = tt.held
		out := w.mustRestore(saved, &request{Phase: plan, Replace: tt.replace, SkipExisting: !tt.replace})
		if len(out.GetImages()) != tt.imports {
			t.Errorf("%s: the plan imports %v, want %d images", name, out.GetImages(), tt.imports)
		}
	}
}
