package cli

import (
	"cmp"
	"context"
	"os"
	"slices"
	"strings"

	"github.com/urfave/cli/v2"

	"github.com/skein-dev/skein/cli/compose"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

// composeRunFlags are the flags of "docker compose run" that apply only to an existing template.
func composeRunFlags() []cli.Flag {
	return []cli.Flag{
		&cli.BoolFlag{Name: "no-tty", Aliases: []string{"T", "no-TTY"}, Usage: "of a service: do not allocate a terminal"},
		&cli.BoolFlag{Name: "no-deps", Usage: "of a service: do not start its dependencies"},
		&cli.StringFlag{Name: "user", Aliases: []string{"u"}, Usage: "of a service: run as `USER[:GROUP]`"},
		&cli.StringFlag{Name: "workdir", Aliases: []string{"w"}, Usage: "of a service: run in the directory `DIR`"},
		&cli.StringFlag{Name: "entrypoint", Usage: "of a service: `COMMAND` that replaces its entrypoint"},
		&cli.StringSliceFlag{Name: "filename", Aliases: []string{"f"}, Usage: "of a service: its Compose `FILE`; may be repeated"},
		&cli.StringSliceFlag{Name: "profile", Usage: "of a service: also activate the profile `NAME`; may be repeated"},
		&cli.StringSliceFlag{Name: "env-file", Usage: "of a service: `FILE` with the variables of the Compose file, in place of .env; may be repeated"},
	}
}

// refuseComposeFlags refuses the flags of composeRunFlags if run has no service.
func (s *session) refuseComposeFlags(c *cli.Context) error {
	for _, flag := range composeRunFlags() {
		if name := flag.Names()[0]; c.IsSet(name) {
			return usageError(fromDocker(s.typed), "--%s applies only to a service of a Compose file", name)
		}
	}
	return nil
}

// projectOfRun returns the project that "run SERVICE" refers to, or "": the one that -p or -n names,
// or else that of the Compose file.
func (s *session) projectOfRun(c *cli.Context) string {
	if s.project = cmp.Or(s.project, projectInPortFlag(c)); s.project == "" && s.inOne {
		s.project = c.String("namespace")
		if cluster, err := s.connect(c); err != nil || !c.IsSet("filename") && !cluster.isProject(c.Context) {
			return ""
		}
	}
	project, err := s.projectName(c)
	if usual := c.String("namespace"); err != nil || usual != "" && usual != project {
		return "" // the commands that need the file report its errors
	}
	return project
}

// projectInPortFlag returns the value of -p if it is a project's name. For run, -p is also --port.
func projectInPortFlag(c *cli.Context) string {
	values := c.StringSlice("port")
	if _, err := parsePorts(values); err == nil || len(values) > 1 || strings.ContainsAny(values[0], ":/") {
		return ""
	}
	return values[0]
}

// serviceInFile converts the Compose file of the current directory, or of -f, with the profiles of
// a service activated. It returns nil if there is no such file, project or service.
func (s *session) serviceInFile(c *cli.Context, project, service string) (*manifest, error) {
	options := projectOptions(c, namedFolder(c))
	if options.Files = options.Find(); len(options.Files) == 0 {
		options.Files = c.StringSlice("filename")
	}
	if len(options.Files) == 0 {
		return nil, nil
	}
	if !c.IsSet("filename") && s.project != "" && !s.appliedFrom(c, project, options) {
		return nil, nil // -p names another project than the one in this directory
	}
	options.Name, options.Service, options.Inspect = project, service, s.inspector(c, false)
	options.Stored = s.storedFunc(c)
	m, err := s.convert(c.Context, options)
	if err != nil || m.project.Workload(service) == nil {
		return nil, err
	}
	return m, nil
}

// appliedFrom reports whether a project is new or was applied from the files in options.
func (s *session) appliedFrom(c *cli.Context, project string, options compose.Options) bool {
	cluster, err := s.connect(c)
	if err != nil {
		return false
	}
	namespace, _, err := cluster.read(c.Context, &skeinv1.ObjectRef{Kind: "namespace", Name: project})
	file, _ := field(namespace, "metadata", "annotations", compose.FileAnnotation).(string)
	return err != nil || file == "" || sameFile(file, options.Files[0])
}

// prepareRun creates what a one-off Pod of a service needs, starts the service's dependencies and
// returns its workload. Services that exist are not updated; that is left to apply.
func (s *session) prepareRun(c *cli.Context, cluster *cluster, m *manifest, service string) (map[string]any, error) {
	stdout := s.stdout
	s.stdout = s.stderr // standard output is reserved for the program
	defer func() { s.stdout = stdout }()

	workload := *m.project.Workload(service) // before adaptProject replaces it with a completed Job
	if workload.Service != service {
		return nil, usageError("skein exec "+quoted(service), "%s shares the network of %s, which a separate Pod cannot", service, workload.Service)
	}
	m, err := s.adaptProject(c, cluster, m)
	if err != nil {
		return nil, err
	}
	var missing []compose.Object
	existing := map[string]*skeinv1.Applied{}
	for _, name := range m.project.Closure(service) {
		o := *m.project.Workload(name)
		switch ref := refOfObject(cluster, o); {
		case c.Bool("no-deps"):
		case cluster.lacks(c.Context, ref):
			missing = append(missing, o)
		default:
			existing[name] = &skeinv1.Applied{Object: ref, Awaitable: true}
		}
	}
	m = cluster.neededToRun(c.Context, m, workload, missing)
	request := m.request(&skeinv1.ApplyRequest{Namespace: cluster.namespace})
	actions, err := s.prepareObjects(c, cluster, m, request)
	if err != nil {
		return nil, err
	}
	l, err := s.newLaunch(c, cluster, m, request, actions)
	if err != nil {
		return nil, err
	}
	l.applied, l.wait.off = existing, c.Bool("no-deps")
	return workload.Fields, l.run(c, append(m.services(), service))
}

// prepareObjects checks a part of a project and copies its directories. It returns the actions that
// applying it would take.
func (s *session) prepareObjects(c *cli.Context, cluster *cluster, m *manifest, request *skeinv1.ApplyRequest) (map[string]string, error) {
	if err := cluster.checkExternal(c, m.project); err != nil {
		return nil, err
	}
	check := m.request(request)
	check.DryRun = true
	answer, err := cluster.Apply(c.Context, check)
	if err != nil {
		return nil, m.locate(err)
	}
	actions := actionsOf(answer)
	m.told = map[string]bool{}
	for name, action := range actions {
		m.told[name] = action == "unchanged"
	}
	return actions, s.prepareRunVolumes(c, cluster, m, request)
}

func refOfObject(cluster *cluster, o compose.Object) *skeinv1.ObjectRef {
	kind, _ := o.Fields["kind"].(string)
	return &skeinv1.ObjectRef{Kind: strings.ToLower(kind), Namespace: cluster.namespace, Name: o.Named()}
}

// neededToRun returns the part of a project that a one-off Pod of workload needs: the namespace, the
// missing dependencies, the files that they all mount, and the claims and policies that are missing.
func (t *cluster) neededToRun(ctx context.Context, m *manifest, workload compose.Object, missing []compose.Object) *manifest {
	mounts, apps := workload.Mounts(), []string{}
	for _, o := range missing {
		mounts, apps = append(mounts, o.Mounts()...), append(apps, o.App())
	}
	documents := []compose.Document{m.documents[0]}
	for i, o := range m.project.Objects[1:] {
		d := m.documents[i+1]
		mounted := slices.Contains(mounts, d.Object)
		if mounted && isFiles(d) || slices.Contains(apps, o.App()) || (mounted || o.Fields["kind"] == "NetworkPolicy") && t.lacks(ctx, refOfObject(t, o)) {
			documents = append(documents, d)
		}
	}
	project := *m.project
	project.Folders = slices.DeleteFunc(slices.Clone(project.Folders), func(f compose.Folder) bool {
		return !slices.Contains(mounts, "persistentvolumeclaim/"+f.Claim)
	})
	project.External = slices.DeleteFunc(slices.Clone(project.External), func(e compose.External) bool {
		return !slices.Contains(mounts, kindOf(e.Kind).words[0]+"/"+e.Name)
	})
	return joined(&project, documents)
}

// sameFile reports whether two paths name the same file.
func sameFile(a, b string) bool {
	one, errOne := os.Stat(a)
	two, errTwo := os.Stat(b)
	return errOne == nil && errTwo == nil && os.SameFile(one, two)
}
