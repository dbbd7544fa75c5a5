package handover

import (
	"archive/tar"
	"bytes"
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"
	dockerspec "github.com/moby/docker-image-spec/specs-go/v1"
	"github.com/moby/moby/api/types/image"

	"github.com/skein-dev/skein/cli/compose"
	"github.com/skein-dev/skein/internal/docker/dockerengine"
)

func TestPlanImagesTakesWhatRuns(t *testing.T) {
	t.Parallel()
	h, engine, _ := newHost(t)
	for _, image := range []dockerengine.Image{
		{ID: "sha256:old", RepoDigests: []string{"redis@sha256:1"}},
		{ID: "sha256:new", RepoTags: []string{"redis:latest"}, RepoDigests: []string{"redis@sha256:2"}},
		{ID: "sha256:built", RepoTags: []string{"shop-web:latest"}, RepoDigests: []string{"shop-web@sha256:3"}},
		{ID: "sha256:retagged", RepoTags: []string{"tool:1"}, RepoDigests: []string{"debian@sha256:4"}},
		{ID: "sha256:returned", RepoTags: []string{"db:1", "db:" + pulledTag + "5"}},
	} {
		engine.AddImage(image, nil)
	}
	cache := containerOf("shop", "cache", "", true)
	cache.Image = "sha256:old"
	engine.Add(cache)
	requests := []compose.ImageRequest{
		{Service: "cache", Reference: "docker.io/library/redis"},
		{Service: "queue", Reference: "redis:latest"},
		{Service: "web", Reference: "shop-web", Build: &compose.Build{}, Never: true},
		{Service: "tool", Reference: "tool:1"},
		{Service: "db", Reference: "db:1"},
		{Service: "unpulled", Reference: "absent"},
	}

	got, err := h.PlanImages(t.Context(), listContainers(t, h), requests)
	want := []Image{
		{Reference: "db:1", ID: "sha256:returned", Services: []string{"db"}},
		{Reference: "docker.io/library/redis", ID: "sha256:old", Services: []string{"cache", "queue"}},
		{Reference: "shop-web", ID: "sha256:built", Services: []string{"web"}, Local: true},
		{Reference: "tool:1", ID: "sha256:retagged", Services: []string{"tool"}, Local: true},
	}
	if diff := cmp.Diff(want, got); diff != "" || err != nil {
		t.Errorf("PlanImages() = %v (-want +got):\n%s", err, diff)
	}

	queue := containerOf("shop", "queue", "", true)
	queue.Image = "sha256:new"
	engine.Add(queue)
	if _, err := h.PlanImages(t.Context(), listContainers(t, h), requests); !strings.Contains(fmt.Sprint(err), "run different versions") {
		t.Errorf("with two versions of a tag: %v", err)
	}
}

func TestImageWithBuildKeyFollowsItsTagUnlessBuilt(t *testing.T) {
	t.Parallel()
	digests := []string{"acme/app@sha256:1"}
	byCompose := &dockerspec.DockerOCIImageConfig{}
	byCompose.Labels = map[string]string{dockerengine.LabelProject: "shop"}
	wasBuilt := &image.Identity{Build: []image.BuildIdentity{{Ref: "1"}}}
	wasPulled := &image.Identity{Pull: []image.PullIdentity{{Repository: "docker.io/acme/app"}}}

	for name, tt := range map[string]struct {
		containerd bool
		image      dockerengine.Image
		wantLocal  bool
	}{
		"pulled":                          {false, dockerengine.Image{RepoDigests: digests}, false},
		"built":                           {false, dockerengine.Image{Config: byCompose}, true},
		"built elsewhere, and pulled":     {false, dockerengine.Image{RepoDigests: digests, Config: byCompose}, false},
		"containerd: pulled":              {true, dockerengine.Image{RepoDigests: digests}, false},
		"containerd: built by Compose":    {true, dockerengine.Image{RepoDigests: digests, Config: byCompose}, true},
		"containerd: recorded as a build": {true, dockerengine.Image{RepoDigests: digests, Identity: wasBuilt}, true},
		"containerd: base of a build":     {true, dockerengine.Image{RepoDigests: digests, Identity: &image.Identity{Build: wasBuilt.Build, Pull: wasPulled.Pull}}, true},
		"containerd: recorded as a pull":  {true, dockerengine.Image{RepoDigests: digests, Config: byCompose, Identity: wasPulled}, false},
	} {
		h, engine, _ := newHost(t)
		if tt.containerd {
			h.Info.DriverStatus = [][2]string{{"driver-type", "io.containerd.snapshotter.v1"}}
		}
		tt.image.ID = "sha256:app"
		tt.image.RepoTags = []string{"acme/app:1"}
		engine.AddImage(tt.image, nil)

		request := compose.ImageRequest{Namespace: "shop", Service: "web", Reference: "acme/app:1", Build: &compose.Build{}}
		got, err := h.PlanImages(t.Context(), nil, []compose.ImageRequest{request})
		if err != nil || got[0].Local != tt.wantLocal {
			t.Errorf("%s: PlanImages() = %+v, %v; want Local = %v", name, got, err, tt.wantLocal)
		}
	}
}

func TestNameImageDropsTheIndex(t *testing.T) {
	t.Parallel()
	var saved, named bytes.Buffer
	w := tar.NewWriter(&saved)
	for name, text := range map[string]string{"index.json": "{}", "blobs/c": "config", "l": "", "manifest.json": `[{"Config": "blobs/c", "RepoTags": null, "Layers": ["l"]}]`} {
		w.WriteHeader(&tar.Header{Name: name, Size: int64(len(text))})
		io.WriteString(w, text)
	}
	w.Close()

	if _, err := nameImage(&named, &saved); err != nil {
		t.Fatal(err)
	}
	got := map[string]string{}
	r := tar.NewReader(&named)
	for h, err := r.Next(); err == nil; h, err = r.Next() {
		text, _ := io.ReadAll(r)
		got[h.Name] = string(text)
	}
	want := map[string]string{"blobs/c": "config", "l": "", "manifest.json": `[{"Config":"blobs/c","RepoTags":["image:latest"],"Layers":["l"]}]`}
	if diff := cmp.Diff(want, got); diff != "" {
		t.Errorf("archive (-want +got):\n%s", diff)
	}
}

func TestNameImageReportsMissingLayersAndSources(t *testing.T) {
	t.Parallel()
	const index = `{"manifests": [{"annotations": {"containerd.io/distribution.source.registry.test": "app,team/app"}}]}`
	for _, manifest := range []string{`null`, `[{"Config": "c", "Layers": ["missing"]}]`} {
		var saved bytes.Buffer
		w := tar.NewWriter(&saved)
		for name, text := range map[string]string{"index.json": index, "c": "config", "manifest.json": manifest} {
			w.WriteHeader(&tar.Header{Name: name, Size: int64(len(text))})
			io.WriteString(w, text)
		}
		w.Close()

		sources, err := nameImage(io.Discard, &saved)
		if !errors.Is(err, errIncomplete) || !slices.Contains(sources, sourceOf("registry.test:5000/team/app:1")) || slices.Contains(sources, sourceOf("app")) {
			t.Errorf("with the manifest %s: %v, %v", manifest, sources, err)
		}
	}
}
