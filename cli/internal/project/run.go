package project

import (
	"cmp"
	"context"
	"os"
	"slices"
	"strings"

	"github.com/urfave/cli/v2"

	"github.com/skein-dev/skein/cli/compose"
	"github.com/skein-dev/skein/cli/internal/client"
	"github.com/skein-dev/skein/cli/internal/clierr"
	"github.com/skein-dev/skein/cli/internal/cmdline"
	"github.com/skein-dev/skein/cli/internal/cmdutil"
	"github.com/skein-dev/skein/cli/internal/manifest"
	"github.com/skein-dev/skein/cli/internal/output"
	"github.com/skein-dev/skein/cli/internal/resource"
	"github.com/skein-dev/skein/cli/internal/spec"
	"github.com/skein-dev/skein/cli/internal/textutil"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

// RunFlags returns the "docker compose run" flags, which only apply when running from an existing
// template.
func RunFlags() []cli.Flag {
	return []cli.Flag{
		&cli.BoolFlag{Name: "no-tty", Aliases: []string{"T", "no-TTY"}, Usage: "do not allocate a terminal for a Compose service"},
		&cli.BoolFlag{Name: "no-deps", Usage: "do not start the dependencies of a Compose service"},
		&cli.StringFlag{Name: "user", Aliases: []string{"u"}, Usage: "run a Compose service as `USER[:GROUP]`"},
		&cli.StringFlag{Name: "workdir", Aliases: []string{"w"}, Usage: "working directory `DIR` for a Compose service"},
		&cli.StringFlag{Name: "entrypoint", Usage: "replace the entrypoint of a Compose service with `COMMAND`"},
		&cli.StringSliceFlag{Name: "filename", Aliases: []string{"f"}, Usage: "Compose `FILE` that defines the service; may be repeated"},
		&cli.StringSliceFlag{Name: "profile", Usage: "also enable the Compose profile `NAME`; may be repeated"},
		&cli.StringSliceFlag{Name: "env-file", Usage: "read Compose variables from `FILE` instead of .env; may be repeated"},
		EnvFromClusterFlag(),
	}
}

// RejectRunFlags returns an error if any of RunFlags is set. It is called when "skein run" does not
// refer to a Compose service.
func RejectRunFlags(s *cmdutil.Session, c *cli.Context) error {
	for _, flag := range RunFlags() {
		if name := flag.Names()[0]; c.IsSet(name) {
			return clierr.Usage(cmdline.FromDocker(s.Args), "--%s only applies to a Compose service", name)
		}
	}
	return nil
}

// NameForRun returns the project that "run SERVICE" refers to. That is the project given with -p or
// -n, or else the project of the Compose file. It returns "" if there is none.
func NameForRun(s *cmdutil.Session, c *cli.Context) string {
	s.Project = cmp.Or(s.Project, NameInPortFlag(c))
	if s.Project == "" && s.NamespaceSet {
		s.Project = c.String("namespace")
		if cluster, err := s.Connect(c); err != nil || !c.IsSet("filename") && !Exists(c.Context, cluster) {
			return ""
		}
	}
	project, err := Name(s, c)
	if namespace := c.String("namespace"); err != nil || namespace != "" && namespace != project {
		return "" // the commands that need the file report its errors
	}
	return project
}

// NameInPortFlag returns the value of -p if it is a project name and not a port. In "skein run", -p
// is short for both --project-name and --port.
func NameInPortFlag(c *cli.Context) string {
	values := c.StringSlice("port")
	if _, err := spec.ParsePorts(values); err == nil || len(values) > 1 || strings.ContainsAny(values[0], ":/") {
		return ""
	}
	return values[0]
}

// ServiceInFile converts the Compose file that is given with -f or found in the current directory,
// and enables the profiles of the named service. It returns nil if there is no such file, project
// or service.
func ServiceInFile(s *cmdutil.Session, c *cli.Context, project, service string) (*manifest.Manifest, error) {
	options := manifest.ComposeOptions(c, Dir(c))
	options.Files = options.Find()
	if len(options.Files) == 0 {
		options.Files = c.StringSlice("filename")
	}
	if len(options.Files) == 0 {
		return nil, nil
	}
	if !c.IsSet("filename") && s.Project != "" && !appliedFrom(s, c, project, options) {
		return nil, nil // -p names a different project than the one in this directory
	}
	options.Name = project
	options.Service = service
	options.Inspect = Inspector(s, c, false)
	options.Stored = storedFunc(s, c)
	useEnvStore(s, c, &options)
	m, err := convert(c.Context, s, options)
	if err != nil || m.Project.Workload(service) == nil {
		return nil, err
	}
	return m, nil
}

// appliedFrom reports whether a project is new or was applied from the files in options.
func appliedFrom(s *cmdutil.Session, c *cli.Context, project string, options compose.Options) bool {
	cluster, err := s.Connect(c)
	if err != nil {
		return false
	}
	namespace, _, err := resource.Read(c.Context, cluster, &skeinv1.ObjectRef{Kind: "namespace", Name: project})
	file, _ := output.Field(namespace, "metadata", "annotations", compose.FileAnnotation).(string)
	return err != nil || file == "" || sameFile(file, options.Files[0])
}

// PrepareRun creates the objects that a one-off Pod of a service needs, starts the service's
// dependencies and returns the service's workload. It does not update existing services; only apply
// does that.
func PrepareRun(s *cmdutil.Session, c *cli.Context, cluster *client.Cluster, m *manifest.Manifest, service string) (map[string]any, error) {
	stdout := s.Stdout
	s.Stdout = s.Stderr // standard output is reserved for the program
	defer func() { s.Stdout = stdout }()

	workload := *m.Project.Workload(service) // before Adapt replaces it with a completed Job
	if workload.Service != service {
		return nil, clierr.Usage("skein exec "+textutil.ShellQuote(service), "%s shares the network of %s and cannot run in a separate Pod", service, workload.Service)
	}
	m, err := Adapt(s, c, cluster, m)
	if err != nil {
		return nil, err
	}
	var missing []compose.Object
	existing := map[string]*skeinv1.Applied{}
	for _, name := range m.Project.Closure(service) {
		o := *m.Project.Workload(name)
		switch ref := objectRef(cluster, o); {
		case c.Bool("no-deps"):
		case resource.IsMissing(c.Context, cluster, ref):
			missing = append(missing, o)
		default:
			existing[name] = &skeinv1.Applied{Object: ref, Awaitable: true}
		}
	}
	m = neededToRun(c.Context, cluster, m, workload, missing)
	request := newApplyRequest(m, &skeinv1.ApplyRequest{Namespace: cluster.Namespace})
	actions, err := prepareObjects(s, c, cluster, m, request)
	if err != nil {
		return nil, err
	}
	l, err := newLaunch(s, c, cluster, m, request, actions)
	if err != nil {
		return nil, err
	}
	l.applied = existing
	l.wait.Disabled = c.Bool("no-deps")
	return workload.Fields, l.run(c, append(manifestServices(m), service))
}

// prepareObjects validates part of a project and copies its directories. It returns the actions
// that applying it would take.
func prepareObjects(s *cmdutil.Session, c *cli.Context, cluster *client.Cluster, m *manifest.Manifest, request *skeinv1.ApplyRequest) (map[string]string, error) {
	if err := checkExternal(cluster, c, m.Project); err != nil {
		return nil, err
	}
	check := newApplyRequest(m, request)
	check.DryRun = true
	resp, err := cluster.Apply(c.Context, check)
	if err != nil {
		return nil, m.Locate(err)
	}
	actions := actionsByObject(resp)
	m.Warned = map[string]bool{}
	for name, action := range actions {
		m.Warned[name] = action == "unchanged"
	}
	return actions, prepareRunVolumes(s, c, cluster, m, request)
}

func objectRef(cluster *client.Cluster, o compose.Object) *skeinv1.ObjectRef {
	kind, _ := o.Fields["kind"].(string)
	return &skeinv1.ObjectRef{Kind: strings.ToLower(kind), Namespace: cluster.Namespace, Name: o.Name()}
}

// neededToRun returns the part of a project that a one-off Pod of workload needs. That part has the
// namespace, the missing dependencies, the files and variables of the workload and those
// dependencies, and any missing claims, NetworkPolicies and record of the project's variables.
func neededToRun(ctx context.Context, cluster *client.Cluster, m *manifest.Manifest, workload compose.Object, missing []compose.Object) *manifest.Manifest {
	mounts := append(workload.Mounts(), workload.EnvSecrets()...)
	apps := []string{}
	for _, o := range missing {
		mounts = slices.Concat(mounts, o.Mounts(), o.EnvSecrets())
		apps = append(apps, o.App())
	}
	documents := []compose.Document{m.Documents[0]}
	for i, o := range m.Project.Objects[1:] {
		d := m.Documents[i+1]
		mounted := slices.Contains(mounts, d.Object)
		shared := o.Fields["kind"] == "NetworkPolicy" || d.Object == "secret/"+compose.RecordName
		if mounted && isFiles(d) || slices.Contains(apps, o.App()) || (mounted || shared) && resource.IsMissing(ctx, cluster, objectRef(cluster, o)) {
			documents = append(documents, d)
		}
	}
	project := *m.Project
	project.LocalCopies = slices.DeleteFunc(slices.Clone(project.LocalCopies), func(f compose.LocalCopy) bool {
		return !slices.Contains(mounts, "persistentvolumeclaim/"+f.Claim)
	})
	project.External = slices.DeleteFunc(slices.Clone(project.External), func(e compose.External) bool {
		return !slices.Contains(mounts, resource.LookupKind(e.Kind).Names[0]+"/"+e.Name)
	})
	return buildManifest(&project, documents)
}

// sameFile reports whether two paths name the same file.
func sameFile(a, b string) bool {
	infoA, errA := os.Stat(a)
	infoB, errB := os.Stat(b)
	return errA == nil && errB == nil && os.SameFile(infoA, infoB)
}
