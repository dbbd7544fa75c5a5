package movein

import (
	"context"
	"fmt"
	"os"
	"slices"
	"time"

	"github.com/skein-dev/skein/cli/compose"
	"github.com/skein-dev/skein/cli/internal/dockerjournal"
	"github.com/skein-dev/skein/cli/internal/handover"
	"github.com/skein-dev/skein/cli/internal/project/convert"
	"github.com/skein-dev/skein/cli/internal/project/live"
	"github.com/skein-dev/skein/cli/internal/project/movein/plan"
	"github.com/skein-dev/skein/cli/internal/project/options"
	"github.com/skein-dev/skein/cli/internal/textutil"
	"github.com/skein-dev/skein/internal/dockerengine"
)

// noticeTimeout keeps an engine that hangs from delaying an apply.
const noticeTimeout = 3 * time.Second

// WarnIfInDocker warns before the first apply of a project that Docker has on this node. It ignores
// errors, because the apply does not depend on Docker.
func WarnIfInDocker(ctx context.Context, opt *options.Options) {
	socket, err := dockerengine.Socket(os.Getenv, opt.Session.DockerSocket)
	if err != nil || opt.Preview.SourceSet || !dockerengine.Running(socket) || !selectsLocalProject(opt) {
		return
	}
	ctx, cancel := context.WithTimeout(ctx, noticeTimeout)
	defer cancel()

	namespace, err := convert.ProjectName(ctx, opt)
	if err != nil || namespace == "" {
		return
	}
	cluster, err := opt.Connect()
	if err != nil || opt.Session.InLab() || live.Exists(ctx, handover.In(cluster, namespace)) {
		return
	}

	engine := dockerengine.New(socket)
	defer engine.Close()
	containers, _ := engine.Containers(ctx, dockerengine.LabelProject)
	sources := plan.Sources("", containers, nil)
	i := slices.IndexFunc(sources, func(s *plan.Source) bool { return s.Namespace == namespace })
	if i < 0 {
		return
	}

	info, err := engine.Info(ctx)
	if err != nil {
		return
	}
	if _, err := dockerjournal.Locate(ctx, cluster, info); err != nil {
		return // such as a laptop that runs the project for development
	}

	name := textutil.Sanitize(sources[i].Name)
	fmt.Fprintf(opt.Session.Stderr, "warning: Docker on this server has the project %s; this command starts a second copy, without the data of Docker's volumes\n", name)
	fmt.Fprintf(opt.Session.Stderr, "hint: to move it with its data instead, run \"%s\"\n", projectCommand(name))
}

// selectsLocalProject reports whether the command names a Compose file that can be read twice.
func selectsLocalProject(opt *options.Options) bool {
	if len(opt.Compose.Find()) > 0 && opt.Compose.Dir != "" {
		return true
	}

	found := false
	for _, name := range opt.Files {
		if info, err := os.Stat(name); err != nil || !info.Mode().IsRegular() {
			return false
		}
		text, _ := os.ReadFile(name) // the apply reports errors
		isCompose, _ := compose.Classify(name, text)
		found = found || isCompose
	}
	return found
}
