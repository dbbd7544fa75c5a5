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
	"github.com/skein-dev/skein/internal/dockerproject"
)

// noticeTimeout keeps an engine that hangs from delaying an apply.
const noticeTimeout = 3 * time.Second

// WarnIfInDocker warns before the first apply of a project that Docker has on this node, or that has moved
// from there under another name. It ignores errors, because the apply does not depend on Docker.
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

	records, _ := dockerjournal.List(ctx, cluster)
	if warnIfMoved(opt, namespace, records) {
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
	fmt.Fprintf(opt.Session.Stderr, "warning: Docker on this server has the project %s; an ordinary apply starts a second copy, without the data of Docker's volumes\n", name)
	fmt.Fprintf(opt.Session.Stderr, "hint: to move it with its data instead, run \"%s\"\n", projectCommand(name))
}

// warnIfMoved warns if the command selects no name, but a file that Compose had started with "-p".
func warnIfMoved(opt *options.Options, namespace string, records []*dockerproject.Project) (warned bool) {
	files := opt.Files
	if len(files) == 0 {
		files = opt.Compose.Find()
	}
	if opt.ProjectName != "" || len(files) == 0 {
		return false
	}
	file, err := os.Stat(files[0])
	if err != nil {
		return false
	}

	for _, r := range records {
		s := &plan.Source{Name: r.Name, Namespace: r.Namespace, Directory: r.Directory, Files: r.Files, EnvFiles: r.EnvFiles, Profiles: r.Profiles}
		if r.Phase == dockerproject.Moved && r.Namespace != namespace && usesFile(s, file) {
			opt.Session.Warn([]string{"this file has moved from Docker as the project " + r.Name + "; this command starts a second copy, named " + namespace})
			fmt.Fprintf(opt.Session.Stderr, "hint: to change that project instead, run \"%s\"\n", textutil.Sanitize(applyCommand(s)))
			return true
		}
	}
	return false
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
