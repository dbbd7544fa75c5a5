package moveout

import (
	"cmp"
	"context"
	"errors"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"

	"github.com/skein-dev/skein/cli/compose"
	"github.com/skein-dev/skein/cli/internal/client"
	"github.com/skein-dev/skein/cli/internal/clierr"
	"github.com/skein-dev/skein/cli/internal/handover"
	"github.com/skein-dev/skein/cli/internal/manifest"
	"github.com/skein-dev/skein/cli/internal/project/adapt"
	"github.com/skein-dev/skein/cli/internal/project/convert"
	"github.com/skein-dev/skein/cli/internal/project/images"
	"github.com/skein-dev/skein/cli/internal/project/options"
	"github.com/skein-dev/skein/cli/internal/project/variables"
	"github.com/skein-dev/skein/cli/internal/resource"
	"github.com/skein-dev/skein/internal/docker/dockerengine"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

func isMissing(path string) bool {
	_, err := os.Stat(path)
	return errors.Is(err, fs.ErrNotExist)
}

// locateFiles returns the options that select a project's files: those of the command line or the working
// directory, those with which Docker ran it, or that of the last apply. It sets p.place.
func (c *command) locateFiles(p *plan) compose.Options {
	input := compose.Options{Environ: c.opt.Compose.Environ, Root: c.opt.Compose.Root, Name: p.record.Name}
	if p.placement != nil {
		p.place.Home = p.placement.Spec.Home
	}

	var given compose.Options
	if p.namespace == c.Project {
		given = c.opt.Compose
		given.Files = c.opt.Files
		if found := given.Find(); len(found) > 0 {
			given.Files = found
		}
		input.Name = cmp.Or(input.Name, c.opt.ProjectName)
	}

	recorded := len(p.record.Files) > 0 && !slices.ContainsFunc(p.record.Files, isMissing)
	switch name, _ := compose.ProjectName(given); { // with -p, the working directory may be another project's
	case c.opt.FilesSet && p.namespace == c.Project, !recorded && name == p.namespace:
		input.Dir = given.Dir
		input.Files = given.Files
	case len(p.record.Files) > 0:
		input.Files = p.record.Files
		p.place.Directory = p.record.Directory
	case p.file != "":
		input.Files = []string{p.file}
	}

	input.Profiles = slices.Concat(p.record.Profiles, given.Profiles)
	input.EnvFiles = given.EnvFiles
	if len(input.EnvFiles) == 0 { // the cluster has the variables of a missing one
		input.EnvFiles = slices.DeleteFunc(slices.Clone(p.record.EnvFiles), isMissing)
	}
	if name, _ := compose.ProjectName(input); name != p.namespace { // it was applied with -p
		input.Name = p.namespace
	}
	return input
}

// describe sets p.project from the Compose files. If Docker cannot use them, the containers that it still
// has take their place.
func (c *command) describe(ctx context.Context, p *plan) error {
	p.input = c.locateFiles(p)
	var obstacle *clierr.Failure
	switch i := slices.IndexFunc(p.input.Files, isMissing); {
	case len(p.input.Files) == 0 || i >= 0:
		name := "of project " + p.namespace
		if i >= 0 {
			name = p.input.Files[i]
		}
		obstacle = clierr.Failed("copy the project's directory to this server, and run the command in it", "the Compose file %s does not exist here", name)
	case c.compose == nil:
		obstacle = clierr.Failed("install Docker Compose 2.17 or later", `this host has no "docker compose"`)
	default:
		return c.load(ctx, p)
	}

	containers, err := c.ContainersOf(ctx, cmp.Or(p.record.Name, p.namespace), p.namespace)
	if err != nil {
		return err
	}
	if p.record.Name == "" || len(containers) == 0 {
		return obstacle
	}
	p.obstacle = obstacle
	p.project = &compose.DockerProject{Name: p.record.Name, Directory: p.record.Directory, Files: p.record.Files, Description: describeContainers(containers)}
	p.place.Directory = p.record.Directory
	p.warn("%s, so Docker starts its old containers, without any settings that were applied since", obstacle.Message)
	return nil
}

func (c *command) load(ctx context.Context, p *plan) (err error) {
	input := p.input
	variables.UseStore(c.opt, &input)
	p.project, err = compose.LoadForDocker(ctx, input, p.namespace, p.place)
	if refusals, ok := errors.AsType[compose.Refusals](err); ok {
		return manifest.ValidationError(refusals)
	}
	if err != nil {
		return err
	}

	p.place.Directory = p.project.Directory
	return nil
}

var anonymousName = regexp.MustCompile(`^[0-9a-f]{64}$`)

func describeContainers(containers []dockerengine.Container) (d compose.Description) {
	for _, c := range containers {
		name := dockerengine.Service(c)
		if dockerengine.IsOneOff(c) {
			continue
		}
		if known := d.Service(name); known != nil {
			known.Replicas++
			continue
		}

		s := compose.DescribedService{Name: name, Image: c.Config.Image, Replicas: 1}
		for _, m := range c.Mounts {
			mount := compose.DescribedMount{Kind: compose.MountVolume, Target: m.Destination, ReadOnly: !m.RW}
			switch {
			case m.Type == "bind":
				mount.Kind = compose.MountBind
				mount.Path = m.Source
			case m.Type != "volume":
				mount.Kind = compose.MountMemory
			case anonymousName.MatchString(m.Name):
				mount.Source = compose.AnonymousSource(name, m.Destination)
			default:
				mount.Volume = m.Name
				mount.ExternalClaim = compose.Namespace(m.Name)
			}
			s.Mounts = append(s.Mounts, mount)
		}
		d.Services = append(d.Services, s)
	}
	return d
}

// edits returns the objects that an apply of the files would change. It returns none if it cannot tell.
func (c *command) edits(ctx context.Context, p *plan) (changed []string) {
	session := *c.Session
	session.Stderr = io.Discard
	session.NamespaceSet = false
	cluster := handover.In(c.cluster, p.namespace)
	opt := &options.Options{
		Session: &session, Connect: func() (*client.Cluster, error) { return handover.In(cluster, p.namespace), nil },
		Compose: p.input, ProjectName: p.project.Name, EnvFromCluster: true,
	}
	for name, value := range p.project.Variables {
		opt.Compose.Environ = append(slices.Clip(opt.Compose.Environ), name+"="+value)
	}

	texts := map[string][]byte{}
	for _, name := range p.project.Files {
		texts[name], _ = os.ReadFile(name) // the loader reports the error
	}
	inspect := func(ctx context.Context, requests []compose.ImageRequest) (map[string]*compose.Image, error) {
		for i := range requests {
			requests[i].Always = false
		}
		return images.Inspector(opt, true)(ctx, requests)
	}
	m, err := convert.Files(ctx, opt, p.project.Files, texts, inspect)
	if err == nil && m != nil {
		m, err = adapt.ToCluster(ctx, opt, cluster, m)
	}
	if err != nil || m == nil {
		return nil
	}

	resp, _ := cluster.Apply(ctx, &skeinv1.ApplyRequest{Manifest: m.Data, Filename: m.Name, Namespace: p.namespace, DryRun: true, Diff: true, Force: true})
	for _, applied := range variables.WithoutRecord(resp.GetApplied()) {
		name := resource.FormatRef(applied.GetObject())
		kind, _, _ := strings.Cut(name, "/")
		if applied.GetDiff() != "" && !slices.Contains([]string{"namespace", "persistentvolumeclaim", "projectplacement"}, kind) {
			changed = append(changed, name)
		}
	}
	return changed
}

// variablesFile returns the env file to which the variables that only the cluster has are added.
func (p *plan) variablesFile() string {
	if files := p.input.EnvFiles; len(files) > 0 {
		return absolute(files[len(files)-1])
	}
	return filepath.Join(p.project.Directory, ".env")
}

func absolute(path string) string {
	if abs, err := filepath.Abs(path); err == nil {
		return abs
	}
	return path
}
