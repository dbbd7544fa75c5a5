package movein

import (
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"reflect"
	"slices"
	"strings"

	"github.com/skein-dev/skein/cli/compose"
	"github.com/skein-dev/skein/cli/internal/client"
	"github.com/skein-dev/skein/cli/internal/clierr"
	"github.com/skein-dev/skein/cli/internal/handover"
	"github.com/skein-dev/skein/cli/internal/manifest"
	"github.com/skein-dev/skein/cli/internal/project/adapt"
	"github.com/skein-dev/skein/cli/internal/project/convert"
	"github.com/skein-dev/skein/cli/internal/project/movein/plan"
	"github.com/skein-dev/skein/cli/internal/project/network"
	"github.com/skein-dev/skein/cli/internal/project/options"
	"github.com/skein-dev/skein/cli/internal/project/preflight"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

// A host is this machine, which is a node and has a Docker engine.
type host struct {
	*handover.Host
	opt     *options.Options
	cluster *client.Cluster
}

func (h *host) in(namespace string) *client.Cluster { return handover.In(h.cluster, namespace) }

// composeOptions loads a project as Compose did. environ is this command's environment.
func composeOptions(s *plan.Source, environ []string) compose.Options {
	environ = slices.DeleteFunc(slices.Clone(environ), func(variable string) bool {
		return strings.HasPrefix(variable, "COMPOSE_") || strings.HasPrefix(variable, "PWD=")
	})
	input := compose.Options{Files: s.Files, Name: s.Name, Profiles: s.Profiles, EnvFiles: s.EnvFiles, Environ: append(environ, "PWD="+s.Directory), Root: "/"}

	elsewhere := len(s.Files) > 0 && filepath.Dir(s.Files[0]) != s.Directory
	dotEnv := filepath.Join(s.Directory, ".env")
	if _, err := os.Stat(dotEnv); err == nil && elsewhere && len(s.EnvFiles) == 0 {
		input.EnvFiles = []string{dotEnv}
	}
	return input
}

// describe loads the files of a project, with the profiles of the services that run.
func describe(ctx context.Context, s *plan.Source, environ []string) (*compose.Description, error) {
	hint := `restore it, or name its new place with "` + projectCommand(s.Name) + ` -f FILE"`
	if len(s.Files) == 0 {
		return nil, clierr.Failed(hint, "Docker has not recorded the Compose file")
	}
	for _, file := range s.Files {
		if _, err := os.Stat(file); errors.Is(err, fs.ErrNotExist) {
			return nil, clierr.Failed(hint, "the Compose file %s no longer exists", file)
		}
	}

	d, err := compose.Describe(ctx, composeOptions(s, environ))
	if err == nil && len(s.MissingProfiles(d)) > 0 {
		s.Profiles = slices.Concat(s.Profiles, activeProfiles(d), s.MissingProfiles(d))
		s.Profiles = slices.Compact(slices.Sorted(slices.Values(s.Profiles)))
		d, err = compose.Describe(ctx, composeOptions(s, environ))
	}
	if refusals, ok := errors.AsType[compose.Refusals](err); ok {
		return nil, manifest.ValidationError(refusals)
	}
	if err != nil {
		return nil, err
	}

	home, _ := os.UserHomeDir() // without one, the loader leaves ~ alone
	s.ResolvePaths(d, home)
	return d, nil
}

// activeProfiles returns profiles that keep the active services active, since a flag overrides .env.
func activeProfiles(d *compose.Description) (profiles []string) {
	for _, service := range d.Services {
		isOn := func(profile string) bool {
			return !slices.ContainsFunc(d.Services, func(other compose.DescribedService) bool {
				return other.Inactive && slices.Contains(other.Profiles, profile)
			})
		}
		if i := slices.IndexFunc(service.Profiles, isOn); i >= 0 {
			profiles = append(profiles, service.Profiles[i])
		}
	}
	return profiles
}

// A conversion is a project's manifest, and what is needed to apply it.
type conversion struct {
	opt      *options.Options
	cluster  *client.Cluster
	manifest *manifest.Manifest
}

// newConversion returns a conversion without a manifest. It has a session of its own that prints nothing,
// because projects are applied concurrently.
func (h *host) newConversion(s *plan.Source, scale map[string]int, discovery compose.Discovery, moved *compose.MovedNetwork) *conversion {
	session := *h.opt.Session
	for _, w := range []*io.Writer{&session.Stdout, &session.Stderr, &session.Redraw, &session.RawStdout, &session.RawStderr} {
		*w = io.Discard
	}
	session.OutTTY = false
	session.ErrTTY = false
	session.Cluster = h.in(s.Namespace)

	opt := &options.Options{
		Session: &session, Connect: func() (*client.Cluster, error) { return h.in(s.Namespace), nil },
		Files: s.Files, FilesSet: true, Compose: composeOptions(s, h.opt.Compose.Environ), ProjectName: s.Name,
		Allow: true, AllowUnsupported: h.opt.AllowUnsupported, GraceSeconds: -1, TimeoutSet: h.opt.TimeoutSet,
	}
	opt.Results.Wait.Timeout = h.opt.Results.Wait.Timeout
	opt.Compose.InPlace = &compose.InPlace{Node: h.Node, Directory: s.Directory, Home: s.Home, Replace: true}
	opt.Compose.Discovery = discovery
	opt.Compose.Moved = moved
	for service, replicas := range scale {
		opt.Scale = append(opt.Scale, fmt.Sprintf("%s=%d", service, replicas))
	}
	return &conversion{opt: opt, cluster: session.Cluster}
}

// convert sets the manifest. It changes nothing, unless inspect does.
func (c *conversion) convert(ctx context.Context, inspect compose.Inspector) error {
	texts := map[string][]byte{}
	for _, file := range c.opt.Files {
		text, err := manifest.ReadFile(ctx, c.opt.Session, file)
		if err != nil {
			return err
		}
		texts[file] = text
	}

	m, err := convert.Files(ctx, c.opt, c.opt.Files, texts, inspect)
	if err != nil {
		return err
	}
	if m == nil {
		return clierr.Failed("", "%s is not a Compose file", c.opt.Files[0])
	}
	c.manifest, err = adapt.ToCluster(ctx, c.opt, c.cluster, m)
	return err
}

func (c *conversion) request() *skeinv1.ApplyRequest {
	return manifest.NewRequest(c.manifest, &skeinv1.ApplyRequest{Namespace: c.cluster.Namespace, Allow: true, AllowUnsupported: c.opt.AllowUnsupported})
}

// dryRun passes the project through admission, and returns the warnings. It omits the Services of
// published ports, which Docker still has; the plan checks those.
func (c *conversion) dryRun(ctx context.Context) (warnings []string, _ error) {
	project := *c.manifest.Project
	project.Objects = slices.DeleteFunc(slices.Clone(project.Objects), func(o compose.Object) bool {
		spec, _ := o.Fields["spec"].(map[string]any)
		return o.Fields["kind"] == "Service" && spec["type"] == "LoadBalancer"
	})
	m, err := manifest.FromProject(&project)
	if err != nil {
		return nil, err
	}

	if _, err := network.DryRun(ctx, c.cluster, m); err != nil {
		return nil, err
	}
	checked, err := preflight.DryRun(ctx, c.opt, c.cluster, m, c.request(), nil)
	if err != nil {
		return nil, err
	}
	return m.LocateAll(checked.Response.GetWarnings()), nil
}

// applyCommand returns the command that applies a project after its move, if "skein apply" in its
// directory would select something else.
func applyCommand(s *plan.Source) string {
	plain := compose.Options{Dir: s.Directory, Environ: []string{"PWD=" + s.Directory}}
	plain.Files = plain.Find()
	name, _ := compose.ProjectName(plain) // after an error, the name differs

	files := slices.DeleteFunc(slices.Clone(s.Files), func(file string) bool {
		return len(s.Files) == 2 && len(plain.Files) == 1 && strings.Contains(filepath.Base(file), "compose.override.")
	})
	input := composeOptions(s, nil)
	if name == s.Namespace && slices.Equal(files, plain.Files) && len(input.Profiles)+len(input.EnvFiles) == 0 {
		return ""
	}
	return (&options.Options{Files: s.Files, Compose: input, ProjectName: s.Name}).ApplyCommand()
}

// checkUnedited fails if the files differ from those of the plan, which may have waited long for an answer.
func checkUnedited(ctx context.Context, p *plan.Project, environ []string) error {
	source := *p.Source
	current, err := describe(ctx, &source, environ)
	if err != nil || reflect.DeepEqual(current, p.Description) {
		return err
	}
	return clierr.Failed("run the command again", "the Compose file has changed since the plan")
}
