package movein

import (
	"path/filepath"
	"strings"
	"testing"

	"github.com/skein-dev/skein/cli/internal/clierr"
	"github.com/skein-dev/skein/cli/internal/project/options"
	"github.com/skein-dev/skein/internal/docker/dockerengine"
	"github.com/skein-dev/skein/internal/docker/dockerengine/enginetest"
	"github.com/skein-dev/skein/internal/docker/dockerproject"
)

func TestPlainApplyOfAFileThatHasMovedUnderAnotherName(t *testing.T) {
	t.Parallel()
	dir := filepath.Join(t.TempDir(), "shop")
	files := []string{filepath.Join(dir, "compose.yaml")}
	writeFile(t, files[0], "services: {web: {image: app}}")
	records := []*dockerproject.Project{{Namespace: "prod", Spec: dockerproject.Spec{Phase: dockerproject.Moved, Name: "prod", Directory: dir, Files: files}}}

	opt := &options.Options{Files: files}
	if err := refuseMoved(opt, "shop", records); err == nil || !strings.Contains(clierr.From(err).Hint, "-p prod") {
		t.Errorf("got %v, want a refusal that names the project", err)
	}

	opt.ProjectName = "test"
	if err := refuseMoved(opt, "test", records); err != nil {
		t.Errorf("with a name that the user has chosen: %v", err)
	}
}

func TestPlainApplyOfAProjectInDocker(t *testing.T) {
	t.Parallel()
	for name, tt := range map[string]struct {
		namespace        string
		inPlace, refused bool
		mount            dockerengine.Mount
	}{
		"directory":          {namespace: "shop", mount: dockerengine.Mount{Type: "bind"}, refused: true},
		"another name":       {namespace: "test", mount: dockerengine.Mount{Type: "volume"}},
		"directory in place": {namespace: "shop", inPlace: true, mount: dockerengine.Mount{Type: "bind"}},
		"volume in place":    {namespace: "shop", inPlace: true, mount: dockerengine.Mount{Type: "volume"}, refused: true},
	} {
		c := enginetest.Compose("shop", "db")
		c.Mounts = []dockerengine.Mount{tt.mount}

		err := refuseInDocker(&options.Options{InPlace: tt.inPlace}, tt.namespace, []dockerengine.Container{c})
		if refused := err != nil; refused != tt.refused {
			t.Errorf("%s: got %v", name, err)
		}
	}
}

func TestProjectThatIsDownInDockerIsRefused(t *testing.T) {
	empty := t.TempDir()
	withData := filepath.Dir(empty)
	labels := map[string]string{dockerengine.LabelProject: "my_shop"}
	for name, tt := range map[string]struct {
		volume  dockerengine.Volume
		refused bool
	}{
		"with data":       {volume: dockerengine.Volume{Labels: labels, Mountpoint: withData}, refused: true},
		"unreadable":      {volume: dockerengine.Volume{Labels: labels, Mountpoint: filepath.Join(empty, "missing")}, refused: true},
		"empty":           {volume: dockerengine.Volume{Labels: labels, Mountpoint: empty}},
		"of a host path":  {volume: dockerengine.Volume{Labels: labels, Mountpoint: withData, Options: map[string]string{"type": "none"}}},
		"without a label": {volume: dockerengine.Volume{Mountpoint: withData}},
	} {
		if err := refuseVolumes("my-shop", []dockerengine.Volume{tt.volume}); (err != nil) != tt.refused {
			t.Errorf("%s: got %v", name, err)
		}
	}
}
