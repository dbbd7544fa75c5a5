// Package inplaceguard keeps Docker and skein from running a project on the same directories after
// "apply --in-place". Only a command on the project's node can see its Docker engine.
package inplaceguard

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"time"

	"github.com/skein-dev/skein/cli/compose"
	"github.com/skein-dev/skein/cli/internal/client"
	"github.com/skein-dev/skein/cli/internal/clierr"
	"github.com/skein-dev/skein/cli/internal/cmdutil"
	"github.com/skein-dev/skein/cli/internal/dockerjournal"
	"github.com/skein-dev/skein/cli/internal/project/placement"
	"github.com/skein-dev/skein/cli/internal/textutil"
	"github.com/skein-dev/skein/internal/dockerengine"
	"github.com/skein-dev/skein/internal/dockerproject"
	"github.com/skein-dev/skein/internal/inplace"
)

// timeout limits the work before and after an apply, so that an engine that hangs cannot block it.
const timeout = 10 * time.Second

// Check refuses the apply of a project in place whose directories a container of Docker writes to. It returns
// the record that makes the node guard the project, or nil if none is needed or possible.
func Check(ctx context.Context, s *cmdutil.Session, cluster *client.Cluster, project *compose.Manifest) (*dockerproject.Project, error) {
	if project.Placement == nil || s.InLab() {
		return nil, nil
	}
	socket, err := dockerengine.Socket(os.Getenv, s.DockerSocket)
	hasDocker := err == nil && dockerengine.Running(socket)
	if !hasDocker {
		return nil, nil
	}

	engine := dockerengine.New(socket)
	defer engine.Close()
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()

	record, containers, err := inspect(ctx, engine, cluster, project)
	if err != nil && project.PlacementChanged {
		s.Warn([]string{"cannot check whether Docker uses the project's directories: " + clierr.From(err).Message})
	}
	if record == nil {
		return nil, nil
	}
	return decide(project, record, containers)
}

// inspect returns no record if the project has one already, or if the engine is not that of its node.
func inspect(ctx context.Context, engine *dockerengine.Client, cluster *client.Cluster, project *compose.Manifest) (*dockerproject.Project, []dockerengine.Container, error) {
	existing, err := dockerjournal.Get(ctx, cluster, project.Project)
	if existing != nil || err != nil {
		return nil, nil, err
	}
	info, err := engine.Info(ctx)
	if err != nil {
		return nil, nil, err
	}
	node, err := dockerjournal.Locate(ctx, cluster, info)
	if err != nil || node != project.Placement.Spec.Node {
		return nil, nil, err
	}
	containers, err := engine.Containers(ctx)
	if err != nil {
		return nil, nil, err
	}

	return &dockerproject.Project{Namespace: project.Project, Spec: dockerproject.Spec{
		Phase: dockerproject.Moved, Node: node, Name: project.Name, EngineRoot: info.DockerRootDir, Directory: project.Placement.Spec.Directory,
	}}, containers, nil
}

// decide returns the record, or nil if the guard would stop the containers of an unrelated project.
func decide(project *compose.Manifest, record *dockerproject.Project, containers []dockerengine.Container) (*dockerproject.Project, error) {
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
			return nil, clierr.Failed(hintForCopy(project, name),
				"Docker runs project %s from the same directory, and two copies would damage its files; nothing was changed", name)
		case path != "" && project.PlacementChanged:
			return nil, clierr.Failed(`run "docker stop `+textutil.ShellQuote(c.Name)+`" first; if both may write there, start it again afterwards`,
				"Docker's container %s can also write to %s; nothing was changed", c.Name, path)
		}
	}

	if nameIsTaken {
		return nil, nil
	}
	return record, nil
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

// Store stores the result of Check, which may be nil, if the apply has placed the project. That includes an
// apply that has failed or was interrupted, because its Pods may run.
func Store(ctx context.Context, s *cmdutil.Session, cluster *client.Cluster, record *dockerproject.Project) {
	if record == nil {
		return
	}
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), timeout)
	defer cancel()

	placed, err := placement.Read(ctx, cluster, record.Namespace)
	if placed != nil {
		err = dockerjournal.Put(ctx, cluster, record)
	}

	switch {
	case errors.Is(err, dockerjournal.ErrConflict): // another command has stored one
	case err != nil:
		s.Warn([]string{"Docker may still be able to start a second copy of the project, until the next apply on this node: " + clierr.From(err).Message})
	case placed != nil:
		fmt.Fprintf(s.Stderr, "note: node %s now stops project %s if Docker starts it; remove any job that runs \"docker compose up\" for it\n",
			textutil.Sanitize(record.Node), textutil.Sanitize(record.Name))
	}
}
