package inplaceguard

import (
	"fmt"
	"strings"
	"testing"

	"github.com/skein-dev/skein/cli/compose"
	"github.com/skein-dev/skein/internal/docker/dockerengine"
	"github.com/skein-dev/skein/internal/docker/dockerengine/enginetest"
	"github.com/skein-dev/skein/internal/docker/dockerproject"
	"github.com/skein-dev/skein/internal/project/inplace"
)

func TestDecide(t *testing.T) {
	t.Parallel()
	const dir = "/stacks/shop"
	for name, tt := range map[string]struct {
		project, from, mount string // of Docker's container
		stopped, readOnly    bool
		appliedBefore        bool

		refusal string
		guarded bool
	}{
		"same project":                {project: "shop", from: dir, mount: dir + "/pgdata", refusal: "Docker runs project shop from the same directory"},
		"same project, applied again": {project: "shop", from: dir, appliedBefore: true, refusal: "Docker runs project shop"},
		"same directory with -p":      {project: "prod", from: dir, mount: dir + "/pgdata", refusal: "Docker runs project prod"},
		"same project, stopped":       {project: "shop", from: dir, mount: dir + "/pgdata", stopped: true, guarded: true},
		"docker run":                  {mount: dir + "/pgdata", refusal: "can also write to /stacks/shop/pgdata"},
		"docker run, applied again":   {mount: dir + "/pgdata", appliedBefore: true, guarded: true},
		"reader":                      {mount: dir + "/pgdata", readOnly: true, guarded: true},
		"backup job":                  {project: "borg", from: "/stacks/borg", mount: "/stacks", guarded: true},
		"shared media":                {project: "player", from: "/stacks/player", mount: "/media", guarded: true},
		"unrelated project, one name": {project: "shop", from: "/other/shop", mount: "/other/shop/pgdata"},
	} {
		project := &compose.Manifest{Project: "shop", Name: "shop", PlacementChanged: !tt.appliedBefore, Placement: &inplace.Placement{
			Spec: inplace.Spec{Directory: dir, Paths: []inplace.Path{{Path: "/media"}, {Path: dir + "/pgdata"}}},
		}}
		c := enginetest.Compose(tt.project, "db")
		c.Config.Labels[dockerengine.LabelWorkingDir] = tt.from
		c.State.Running = !tt.stopped
		c.Mounts = []dockerengine.Mount{{Type: "bind", Source: tt.mount, RW: !tt.readOnly}}

		guard, err := decide(project, &dockerproject.Project{Spec: dockerproject.Spec{Name: "shop"}}, []dockerengine.Container{c})

		if (err == nil) != (tt.refusal == "") || !strings.Contains(fmt.Sprint(err), tt.refusal) {
			t.Errorf("%s: the error is %v, want %q", name, err, tt.refusal)
		}
		if guarded := guard.record != nil; guarded != tt.guarded {
			t.Errorf("%s: guarded is %v", name, guarded)
		}
		if isSilent := err == nil && guard.record == nil && guard.warning == ""; isSilent {
			t.Errorf("%s: there is neither a guard nor a warning", name)
		}
	}
}
