package movein

import (
	"cmp"
	"context"
	"os"
	"slices"
	"time"

	"github.com/skein-dev/skein/cli/compose"
	"github.com/skein-dev/skein/cli/internal/client"
	"github.com/skein-dev/skein/cli/internal/clierr"
	"github.com/skein-dev/skein/cli/internal/dockerjournal"
	"github.com/skein-dev/skein/cli/internal/handover"
	"github.com/skein-dev/skein/cli/internal/project/convert"
	"github.com/skein-dev/skein/cli/internal/project/live"
	"github.com/skein-dev/skein/cli/internal/project/movein/plan"
	"github.com/skein-dev/skein/cli/internal/project/options"
	"github.com/skein-dev/skein/internal/docker/dockerengine"
	"github.com/skein-dev/skein/internal/docker/dockerproject"
)

// copyCheckTimeout keeps an engine that hangs from delaying an apply.
const copyCheckTimeout = 3 * time.Second

// RefuseSecondCopy refuses the first apply of a project that Docker has on this node, or that has moved from
// there under another name. It ignores errors, because the apply does not depend on Docker.
func RefuseSecondCopy(ctx context.Context, opt *options.Options) error {
	socket, err := dockerengine.Socket(os.Getenv, opt.Session.DockerSocket)
	if err != nil || opt.Preview.SourceSet || !dockerengine.Running(socket) || !selectsLocalProject(opt) {
		return nil // see above
	}
	ctx, cancel := context.WithTimeout(ctx, copyCheckTimeout)
	defer cancel()

	namespace, _ := convert.ProjectName(ctx, opt)
	cluster, _ := opt.Connect()
	if namespace == "" || cluster == nil || opt.Session.InLab() || live.Exists(ctx, handover.In(cluster, namespace)) {
		return nil
	}

	records, _ := dockerjournal.List(ctx, cluster)
	if slices.ContainsFunc(records, func(r *dockerproject.Project) bool { return r.Namespace == namespace }) {
		return nil // the record decides which side may run it
	}
	if err := refuseMoved(opt, namespace, records); err != nil {
		return err
	}

	engine := dockerengine.New(socket)
	defer engine.Close()
	containers, _ := engine.Containers(ctx, dockerengine.LabelProject)
	volumes, _ := engine.Volumes(ctx)
	refusal := cmp.Or(refuseInDocker(opt, namespace, containers), refuseVolumes(namespace, volumes))
	if refusal == nil || !isOnNode(ctx, cluster, engine) { // a laptop may run the project for development
		return nil
	}
	return refusal
}

func isOnNode(ctx context.Context, cluster *client.Cluster, engine *dockerengine.Client) bool {
	info, err := engine.Info(ctx)
	if err == nil {
		_, err = dockerjournal.Locate(ctx, cluster, info)
	}
	return err == nil
}

// refuseInDocker refuses a project that has containers, unless it is applied in place and Docker has no
// volume of it. Package inplaceguard checks that such containers do not run.
func refuseInDocker(opt *options.Options, namespace string, containers []dockerengine.Container) error {
	sources := plan.Sources("", containers, nil)
	i := slices.IndexFunc(sources, func(s *plan.Source) bool { return s.Namespace == namespace })
	if i < 0 {
		return nil
	}

	hasVolume := slices.ContainsFunc(sources[i].Containers, func(c dockerengine.Container) bool {
		return slices.ContainsFunc(c.Mounts, func(m dockerengine.Mount) bool { return m.Type == "volume" })
	})
	if opt.InPlace && !hasVolume {
		return nil
	}

	name := sources[i].Name
	return clierr.Failed(`to move it with its data, run "`+projectCommand(name)+`"; to start without that data, choose another name with -p`,
		"Docker on this server has the project %s, and this command would start a second copy without its data; nothing was changed", name)
}

// refuseVolumes refuses a project that has data in Docker's volumes, as after "docker compose down".
func refuseVolumes(namespace string, volumes []dockerengine.Volume) error {
	for _, v := range volumes {
		project := v.Labels[dockerengine.LabelProject]
		isAttached := len(v.Options) > 0 // skein mounts the same directory or export
		if project == "" || compose.Namespace(project) != namespace || isAttached {
			continue
		}
		if files, err := os.ReadDir(v.Mountpoint); err == nil && len(files) == 0 {
			continue
		}

		hint := `to move it with its data, run "docker compose up -d" and "` + projectCommand(project) +
			`"; to start without that data, delete the volume, or choose another name with -p`
		return clierr.Failed(hint, "Docker on this server has the volume %s of the project %s, which would start without that data; nothing was changed", v.Name, project)
	}
	return nil
}

// refuseMoved refuses a command that selects no name, but a file that Compose had started with "-p".
func refuseMoved(opt *options.Options, namespace string, records []*dockerproject.Project) error {
	files := opt.Files
	if len(files) == 0 {
		files = opt.Compose.Find()
	}
	if opt.ProjectName != "" || len(files) == 0 {
		return nil
	}
	file, err := os.Stat(files[0])
	if err != nil {
		return nil //nolint:nilerr // the apply reports it
	}

	for _, r := range records {
		s := &plan.Source{Name: r.Name, Namespace: r.Namespace, Directory: r.Directory, Files: r.Files, EnvFiles: r.EnvFiles, Profiles: r.Profiles}
		if r.Phase == dockerproject.Moved && usesFile(s, file) {
			return clierr.Failed(`to change that project, run "`+applyCommand(s)+`"; for a separate copy, add "-p `+namespace+`"`,
				"this file has moved from Docker as the project %s, and this command would start a second copy; nothing was changed", r.Name)
		}
	}
	return nil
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
