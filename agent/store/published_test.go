package store

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	corev1 "k8s.io/api/core/v1"

	"github.com/skein-dev/skein/agent/object/manifest"
	"github.com/skein-dev/skein/agent/object/objecttest"
	"github.com/skein-dev/skein/agent/store/internal/describe"
)

// The test files resemble the volumes, claims and classes that applications and cloud providers
// publish.
func TestPublishedStorageManifests(t *testing.T) {
	files, err := filepath.Glob("testdata/published/*.yaml")
	if err != nil || len(files) == 0 {
		t.Fatalf("Glob() found %d files, error %v; want at least one file", len(files), err)
	}
	var b strings.Builder
	for _, file := range files {
		text, err := os.ReadFile(file)
		if err != nil {
			t.Fatal(err)
		}
		name := filepath.Base(file)
		fmt.Fprintf(&b, "# %s\n", name)
		s := newStore()
		for _, name := range []string{"n1", "n2"} {
			node := &corev1.Node{}
			node.Name = name
			node.UID = "u"
			node.Labels = map[string]string{corev1.LabelHostname: name}
			put(t, s, node, 0)
		}
		all, err := manifest.Parse(name, text, "")
		var done *Applied
		if err == nil {
			done, err = s.Apply(t.Context(), admin, all, ApplyOptions{})
		}
		if err != nil {
			fmt.Fprintf(&b, "refused: %v\n", err)
			continue
		}
		for _, r := range done.Results {
			fmt.Fprintf(&b, "%s/%s %s\n", describe.Singular(r.Key), r.Key.Name, r.Action)
			for _, w := range r.Warnings {
				fmt.Fprintf(&b, "  %s\n", w)
			}
		}
	}
	objecttest.Golden(t, "published.txt", b.String())
}
