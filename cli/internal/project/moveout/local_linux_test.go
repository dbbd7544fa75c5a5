package moveout

import (
	"os"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"

	"github.com/skein-dev/skein/cli/internal/handover"
	"github.com/skein-dev/skein/internal/docker/dockerproject"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

func TestOnlyADirectoryOnThisNodeIsRenamed(t *testing.T) {
	t.Parallel()
	for name, tt := range map[string]struct {
		edit func(*skeinv1.VolumeInfo)
		want []string
	}{
		"directory":    {edit: func(*skeinv1.VolumeInfo) {}, want: []string{"data", "shared-files", "spool"}},
		"another node": {edit: func(v *skeinv1.VolumeInfo) { v.Node = "n2" }},
		"mirrored":     {edit: func(v *skeinv1.VolumeInfo) { v.Mirror = &skeinv1.VolumeMirrorInfo{} }},
		"converting":   {edit: func(v *skeinv1.VolumeInfo) { v.Converting = true }},
		"never used":   {edit: func(v *skeinv1.VolumeInfo) { v.Volume = "pvc-new" }},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			w := newWorld(t)
			w.Storage = handover.Storage{VolumeDir: t.TempDir()}
			for _, c := range w.state.claims {
				c.volume.Volume = "pvc-" + c.name
				c.volume.Node = "n1"
				w.check(os.MkdirAll(w.Storage.DataPath(c.volume.GetVolume()), 0o700))
				tt.edit(c.volume)
			}

			p, err := w.plan(t.Context(), w.state)
			w.check(err)

			var renamed []string
			for _, v := range p.volumes {
				if v.isRenamed() {
					renamed = append(renamed, v.Claim)
				}
			}
			if diff := cmp.Diff(tt.want, renamed); diff != "" {
				t.Error(diff)
			}
		})
	}
}

func TestWritersOfASharedVolumeMoveBackTogether(t *testing.T) {
	t.Parallel()
	record := func(namespace string) *dockerproject.Project {
		volumes := []dockerproject.Volume{{Name: "media", Shared: "/shared/media/data"}}
		return &dockerproject.Project{Namespace: namespace, Spec: dockerproject.Spec{Phase: dockerproject.Moved, Node: "n1", Volumes: volumes}}
	}
	camera, editor := record("camera"), record("editor")

	inv := &inventory{
		exists:  map[string]bool{"camera": true, "editor": true, "blog": true},
		records: map[string]*dockerproject.Project{"camera": camera, "editor": editor},
	}
	groups, _ := inv.groups("camera", "n1")
	if diff := cmp.Diff([][]string{{"camera", "editor"}}, groups); diff != "" {
		t.Error(diff)
	}

	onlyCamera := []*plan{{state: &state{namespace: "camera", record: *camera}}}
	err := checkShared(onlyCamera, []*dockerproject.Project{camera, editor})
	if err == nil || !strings.Contains(err.Error(), "shares the volume media with editor") {
		t.Errorf("without the other writer, the plan returns %v", err)
	}
}
