package moveout

import (
	"encoding/json"
	"fmt"
	"os"
	"slices"
	"strings"
	"testing"

	corev1 "k8s.io/api/core/v1"

	"github.com/skein-dev/skein/cli/internal/handover"
	"github.com/skein-dev/skein/internal/docker/dockerengine"
	"github.com/skein-dev/skein/internal/docker/dockerengine/enginetest"
	"github.com/skein-dev/skein/internal/docker/dockerproject"
)

// addPod adds a Pod without Compose's labels that mounts a host path.
func (w *world) addPod(namespace, node, path string) {
	const document = `{"metadata": {"namespace": %q, "name": "app"}, "spec": {"nodeName": %q,
		"containers": [{"volumeMounts": [{"name": "v", "mountPath": "/v"}]}], "volumes": [{"name": "v", "hostPath": {"path": %q}}]}}`
	var pod corev1.Pod
	w.check(json.Unmarshal(fmt.Appendf(nil, document, namespace, node, path), &pod))
	w.pods = append(w.pods, pod)
}

// planBlog adds the plan of a project that moves with the same command.
func (w *world) planBlog(v volume) *plan {
	v.Claim = "files"
	blog := &plan{state: &state{namespace: "blog"}, volumes: []volume{v}}
	w.planned = append(w.planned, blog)
	return blog
}

func TestMoveReplacesNoDataOfAnotherProject(t *testing.T) {
	t.Parallel()
	atUploads := func(w *world) (v volume) {
		v.setPath(w.dir+"/uploads", false)
		return v
	}
	for name, tt := range map[string]struct {
		change  func(*world)
		want    string // in the error or the warnings
		written bool   // the plan writes ./uploads
	}{
		"path in place":       {change: func(w *world) { w.addPod("blog", "n1", w.dir+"/uploads/photos") }, want: "where pod blog/app has its files"},
		"path on other node":  {change: func(w *world) { w.addPod("blog", "n2", w.dir+"/uploads") }, written: true},
		"parent is mounted":   {change: func(w *world) { w.addPod("backup", "n1", w.dir) }, written: true},
		"same path":           {change: func(w *world) { w.planBlog(atUploads(w)) }, want: "volume files of project blog would both be written"},
		"same Docker volume":  {change: func(w *world) { w.planBlog(volume{Volume: dockerproject.Volume{Name: "Shared_Files"}}) }, want: "both be written to Docker's volume Shared_Files"},
		"Pod outside Compose": {change: func(w *world) { w.addPod("shop", "n2", "/srv") }, want: "pod app is not part of the Compose project", written: true},
		"read-only copy": {
			change: func(w *world) {
				w.check(os.Mkdir(w.dir+"/uploads", 0o755))
				w.state.services[0].mounts[0].ReadOnly = true
				w.planBlog(atUploads(w))
			},
			want: "the read-only volume uploads is not written",
		},
	} {
		t.Run(name, func(t *testing.T) {
			w := newWorld(t)
			tt.change(w)

			p, err := w.plan(t.Context(), w.state)

			result := fmt.Sprint(err)
			written := false
			if err == nil {
				result = fmt.Sprint(p.warnings)
				written = slices.ContainsFunc(p.volumes, func(v volume) bool { return v.Claim == "uploads" })
			}
			if !strings.Contains(result, tt.want) || written != tt.written {
				t.Errorf("got %s, and written is %v; want %q and %v", result, written, tt.want, tt.written)
			}
		})
	}
}

func TestSharedTagKeepsTheNewerImage(t *testing.T) {
	t.Parallel()
	ours := idOf("sha256:d1")
	const theirs = "sha256:0123456789abcdef"
	for theirsBuilt, want := range map[string]string{"2026-01-01T00:00:00Z": ours, "2026-12-01T00:00:00Z": theirs} {
		w := newWorld(t)
		w.engine.AddImage(dockerengine.Image{ID: ours, Created: "2026-06-01T00:00:00Z"}, nil)
		w.engine.AddImage(dockerengine.Image{ID: theirs, Created: theirsBuilt, RepoTags: []string{"web:1"}}, nil)
		blog := enginetest.Compose("blog", "web")
		blog.Image = theirs
		blog.Config.Image = "web:1"
		w.engine.Add(blog)

		p, err := w.plan(t.Context(), w.state)
		w.check(err)
		record, err := w.prepare(t.Context(), p)
		w.check(err)

		if !strings.Contains(fmt.Sprint(p.warnings), "container blog-web-1 runs another version of web:1") {
			t.Errorf("the warnings are %q", p.warnings)
		}
		tagged, err := w.Engine.Image(t.Context(), "web:1")
		w.check(err)
		if tagged.ID != want || record.Containers[0].Image != ours {
			t.Errorf("with an image of %s, the tag names %s and the container has %s", theirsBuilt, tagged.ID, record.Containers[0].Image)
		}
	}
}

func TestPlanNamesProjectsThatShareATag(t *testing.T) {
	t.Parallel()
	for digest, want := range map[string]bool{"sha256:d1": false, "sha256:d0": true} {
		w := newWorld(t)
		w.planBlog(volume{}).images = []*handover.Export{{Tag: "web:1", Digest: digest}}

		p, err := w.plan(t.Context(), w.state)
		w.check(err)

		if got := strings.Contains(fmt.Sprint(p.warnings), "project blog runs another version of web:1"); got != want {
			t.Errorf("with %s, the warnings are %q", digest, p.warnings)
		}
	}
}
