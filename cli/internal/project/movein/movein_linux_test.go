package movein

import (
	"io"
	"strings"
	"testing"

	"github.com/skein-dev/skein/cli/internal/client"
	"github.com/skein-dev/skein/cli/internal/clierr"
	"github.com/skein-dev/skein/cli/internal/cmdutil"
	"github.com/skein-dev/skein/cli/internal/project/options"
	"github.com/skein-dev/skein/internal/docker/dockerengine"
	"github.com/skein-dev/skein/internal/docker/dockerengine/enginetest"
)

func TestRootlessDockerIsRefused(t *testing.T) {
	t.Setenv("DOCKER_HOST", "")
	engine := enginetest.New(t)
	engine.EditInfo(func(info *dockerengine.Info) { info.SecurityOptions = []string{"name=rootless"} })
	id := engine.Add(enginetest.Compose("shop", "web"))

	opt := &options.Options{
		Session: &cmdutil.Session{Stderr: io.Discard, DockerSocket: engine.Listen()},
		Connect: func() (*client.Cluster, error) { return &client.Cluster{}, nil }, // any request would panic
	}
	expectFailure(t, Run(t.Context(), Options{Options: opt}), clierr.ExitFailed, "rootless Docker is not supported")
	if !engine.Get(id).State.Running {
		t.Error("the container was stopped")
	}
}

func TestRootlessDockerOfAUserIsNamed(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	writeFile(t, dir+"/1000/docker.sock", "")

	var out strings.Builder
	noteRootless(&out, dir)
	if !strings.Contains(out.String(), "rootless Docker at "+dir+"/1000/docker.sock cannot move") {
		t.Errorf("got %q", out.String())
	}
}
