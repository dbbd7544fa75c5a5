package compose

import (
	"fmt"
	"testing"

	"github.com/google/go-cmp/cmp"

	"github.com/skein-dev/skein/internal/project/hostpaths"
)

func TestRequiredHostPathsChangeOnlyTheNamespace(t *testing.T) {
	convert := func(create bool) []Object {
		m, err := convertStored(t, fmt.Sprintf(`
services:
  app: {image: x, volumes: [/srv/cache:/cache, {type: bind, source: /mnt/photos/, target: /photos, bind: {create_host_path: %v}}]}
  tool: {image: x, profiles: [tools], volumes: [music:/music]}
volumes:
  music: {driver_opts: {type: none, o: bind, device: /mnt/music}}`, create), Stored{})
		if err != nil {
			t.Fatal(err)
		}
		return m.Objects
	}

	required := convert(false)
	got := nestedObject(required[0].Fields, "metadata", "annotations")[hostpaths.AnnotationRequired]
	if want := "/mnt/music\n/mnt/photos"; got != want {
		t.Errorf("got the required paths %q, want %q", got, want)
	}
	for i, o := range convert(true)[1:] {
		if diff := cmp.Diff(o.Fields, required[i+1].Fields); diff != "" {
			t.Errorf("the key changes %s:\n%s", o.ref(), diff)
		}
	}
}
