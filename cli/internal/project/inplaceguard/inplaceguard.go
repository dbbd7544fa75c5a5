// Package inplaceguard keeps Docker and skein from running a project on the same directories after
// an apply in place. Only a command on the project's node can see its Docker engine.
package inplaceguard

import (
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"time"

	"github.com/skein-dev/skein/cli/compose"
	"github.com/skein-dev/skein/cli/internal/client"
	"github.com/skein-dev/skein/cli/internal/clierr"
	"github.com/skein-dev/skein/cli/internal/cmdutil"
	"github.com/skein-dev/skein/cli/internal/dockerjournal"
	"github.com/skein-dev/skein/cli/internal/project/live"
	"github.com/skein-dev/skein/cli/internal/textutil"
	"github.com/skein-dev/skein/internal/docker/dockerengine"
	"github.com/skein-dev/skein/internal/docker/dockerproject"
	"github.com/skein-dev/skein/internal/project/inplace"
	"github.com/skein-dev/skein/internal/signals/interrupt"
)

// timeout limits the work before and after an apply, so that an engine that hangs cannot block it.
const timeout = 10 * time.Second

// A Guard is the result of Check. The zero value means that there is nothing to store or report.
type Guard struct {
	namespace string
	record    *dockerproject.Project // makes the node guard the project
	warning   string                 // why there is no record, and what to do
}

// Check refuses the apply of a project in place whose directories a container of Docker writes to.
func Check(ctx context.Context, s *cmdutil.Session, cluster *client.Cluster, project *compose.Manifest) (Guard, error) {
	if project.Placement == nil || s.InLab() {
		return Guard{}, nil
	}
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()

	existing, err := dockerjournal.Get(ctx, cluster, project.Project)
	if existing != nil {
		return Guard{}, nil
	}
	if err != nil {
		return unchecked(project, clierr.From(err).Message), nil
	}

	socket, err := dockerengine.Socket(os.Getenv, s.DockerSocket)
	hasDocker := err == nil && dockerengine.Running(socket)
	if !hasDocker {
		return unchecked(project, "Docker is not running on this computer"), nil
	}
	engine := dockerengine.New(socket)
	defer engine.Close()

	record, containers, err := inspect(ctx, engine, cluster, project)
	if err != nil {
		return unchecked(project, clierr.From(err).Message), nil
	}
	return decide(project, record, containers)
}

// HasDocker reports whether this computer has a Docker engine, which need not be running.
func HasDocker(s *cmdutil.Session) bool {
	_, programErr := exec.LookPath("dockerd")
	_, socketErr := os.Stat(s.DockerSocket)
	return programErr == nil || socketErr == nil
}

// unchecked returns the result for a node whose Docker engine, if it has one, cannot be read.
func unchecked(project *compose.Manifest, reason string) Guard {
	advice := "if node " + project.Placement.Spec.Node + " has Docker, make sure that it does not run the project, and apply again there while Docker is running"
	return missing(project, reason, advice)
}

// missing returns a Guard that warns, unless an earlier apply with the same paths has done so.
func missing(project *compose.Manifest, reason, advice string) Guard {
	if !project.PlacementChanged {
		return Guard{}
	}
	return Guard{
		namespace: project.Project,
		warning:   "skein cannot keep Docker from starting a second copy of the project on the same files: " + reason + "; " + advice,
	}
}

// inspect returns the record for a project, and the containers of its node's engine.
func inspect(ctx context.Context, engine *dockerengine.Client, cluster *client.Cluster, project *compose.Manifest) (*dockerproject.Project, []dockerengine.Container, error) {
	info, err := engine.Info(ctx)
	if err != nil {
		return nil, nil, err
	}
	node, err := dockerjournal.Locate(ctx, cluster, info)
	if err != nil {
		return nil, nil, err
	}
	if node != project.Placement.Spec.Node {
		return nil, nil, errors.New("this computer is not the project's node")
	}
	containers, err := engine.Containers(ctx)
	if err != nil {
		return nil, nil, err
	}

	return &dockerproject.Project{Namespace: project.Project, Spec: dockerproject.Spec{
		Phase: dockerproject.Moved, Node: node, Name: project.Name, EngineRoot: info.DockerRootDir, Directory: project.Placement.Spec.Directory,
	}}, containers, nil
}

// decide omits the record if the guard would stop the containers of an unrelated project.
func decide(project *compose.Manifest, record *dockerproject.Project, containers []dockerengine.Container) (Guard, error) {
	spec := &project.Placement.Spec
	nameIsTaken := false
	for _, c := range containers {
		name := dockerengine.Project(c)
		dir := c.Config.Labels[dockerengine.LabelWorkingDir]
		isFromHere := name != "" && dir != "" && resolve(dir) == resolve(spec.Directory)
		if name == record.Name && !isFromHere {
			nameIsTaken = true
		}

		path := sharedPath(spec, c)
		switch {
		case !c.State.Running:
		case isFromHere && (name == record.Name || path != ""):
			return Guard{}, clierr.Failed(hintForCopy(project, name),
				"Docker runs project %s from the same directory, and two copies would damage its files; nothing was changed", name)
		case path != "" && project.PlacementChanged:
			return Guard{}, clierr.Failed(`run "docker stop `+textutil.ShellQuote(c.Name)+`" first; if both may write there, start it again afterwards`,
				"Docker's container %s can also write to %s; nothing was changed", c.Name, path)
		}
	}

	if nameIsTaken {
		reason := "Docker has a project named " + record.Name + " from another directory"
		return missing(project, reason, `never run "docker compose up" in this one`), nil
	}
	return Guard{namespace: project.Project, record: record}, nil
}

func hintForCopy(project *compose.Manifest, name string) string {
	if project.PlacementChanged {
		return `to move it with its data, run "skein apply --from-docker -p ` + textutil.ShellQuote(name) + `"`
	}
	return `skein has the project too; run "docker compose -p ` + textutil.ShellQuote(name) + ` stop", and check its data`
}

// sharedPath returns a path in the project's directory that both it and a container can write to, or "". Projects
// commonly share the paths outside their directories, and backup jobs mount those above them.
func sharedPath(spec *inplace.Spec, c dockerengine.Container) string {
	for _, p := range spec.Paths {
		if p.ReadOnly || !inplace.Within(p.Path, spec.Directory) {
			continue
		}
		writes := func(m dockerengine.Mount) bool {
			return m.Type == "bind" && m.RW && inplace.Within(resolve(m.Source), resolve(p.Path))
		}
		if slices.ContainsFunc(c.Mounts, writes) {
			return p.Path
		}
	}
	return ""
}

func resolve(path string) string {
	if resolved, err := filepath.EvalSymlinks(path); err == nil {
		return resolved
	}
	return path
}

// Store stores or reports the result of Check, if the apply has placed the project. That includes an
// apply that has failed or was interrupted, because its Pods may run.
func Store(ctx context.Context, s *cmdutil.Session, cluster *client.Cluster, guard Guard) {
	if guard == (Guard{}) {
		return
	}
	ctx, cancel := interrupt.Cleanup(ctx, timeout)
	defer cancel()

	placed, err := live.PlacementOf(ctx, cluster, guard.namespace)
	if placed == nil && err == nil {
		return
	}
	if guard.record == nil {
		s.Warn([]string{guard.warning})
		return
	}
	if err == nil {
		err = dockerjournal.Put(ctx, cluster, guard.record)
	}

	switch {
	case errors.Is(err, dockerjournal.ErrConflict): // another command has stored one
	case err != nil:
		s.Warn([]string{"Docker may still be able to start a second copy of the project, until the next apply on this node: " + clierr.From(err).Message})
	default:
		fmt.Fprintf(s.Stderr, "note: node %s now stops project %s if Docker starts it; remove any job that runs \"docker compose up\" for it\n",
			textutil.Sanitize(guard.record.Node), textutil.Sanitize(guard.record.Name))
	}
}
