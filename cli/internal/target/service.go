package target

import (
	"context"
	"fmt"
	"slices"
	"strings"

	"github.com/urfave/cli/v2"

	"github.com/skein-dev/skein/cli/compose"
	"github.com/skein-dev/skein/cli/internal/client"
	"github.com/skein-dev/skein/cli/internal/cmdutil"
	"github.com/skein-dev/skein/cli/internal/project"
	"github.com/skein-dev/skein/cli/internal/resource"
	"github.com/skein-dev/skein/cli/internal/textutil"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

// EnterProject has names mean services of the project in this folder, as for docker compose, unless
// -n is given or the project lacks one of them. KIND/NAME is an object of the namespace that is looked
// in otherwise, if that has it. Where both have one, it tells which is meant.
func EnterProject(s *cmdutil.Session, c *cli.Context, cluster *client.Cluster, names ...string) {
	project, err := project.Name(s, c) // a file that is wrong is told by those who need it
	if err != nil || project == "" || project == cluster.Namespace || !hasAll(c.Context, cluster, project, names) {
		return
	}
	usual := cluster.Namespace
	also := slices.DeleteFunc(slices.Clone(names), func(name string) bool { return !hasAll(c.Context, cluster, usual, []string{name}) })
	if len(also) == 0 || !slices.ContainsFunc(names, func(name string) bool { return strings.Contains(name, "/") }) {
		cluster.Namespace = project
	}
	if len(also) > 0 {
		tellNamespace(s, also, cluster.Namespace, project, usual)
	}
}

// ConnectFor connects for a verb whose arguments name objects. Those that the usual namespace lacks
// and the project in this folder has are the project's.
func ConnectFor(s *cmdutil.Session, c *cli.Context, args []string) (*client.Cluster, error) {
	cluster, err := s.Connect(c)
	if err != nil {
		return nil, err
	}
	refs, err := resource.ParseRefs(args, cluster.Namespace)
	if err != nil || len(refs) == 0 {
		return cluster, nil //nolint:nilerr // it is told by who reads them
	}
	project, err := project.Name(s, c)
	if err != nil || project == "" || project == cluster.Namespace {
		return cluster, nil //nolint:nilerr // a file that is wrong is told by those who need it
	}
	for _, ref := range refs {
		there := &skeinv1.ObjectRef{Kind: ref.GetKind(), Namespace: project, Name: ref.GetName()}
		if ref.GetName() == "" || resource.LookupKind(ref.GetKind()).ClusterScoped || !resource.IsMissing(c.Context, cluster, ref) || !resource.Exists(c.Context, cluster, there) {
			return cluster, nil
		}
	}
	cluster.Namespace = project
	return cluster, nil
}

// ConnectForClaims is ConnectFor of a verb that names claims alone.
func ConnectForClaims(s *cmdutil.Session, c *cli.Context, names ...string) (*client.Cluster, error) {
	claims := make([]string, 0, len(names))
	for _, name := range names {
		claims = append(claims, "persistentvolumeclaim/"+name)
	}
	return ConnectFor(s, c, claims)
}

// ResolveServices are the targets of a verb that changes what has Pods, which goes by its name alone,
// too. In the folder of a Compose file that is a service.
func ResolveServices(s *cmdutil.Session, c *cli.Context, args []string) (*Set, error) {
	if !BareNames(args) || SelectedByFlags(c) || len(c.StringSlice("filename")) > 0 {
		return Resolve(s, c, args)
	}
	project, err := project.Name(s, c)
	if err != nil || project == "" {
		cluster, err := s.Connect(c)
		if err != nil {
			return nil, err
		}
		return Resolve(s, c, Workloads(c.Context, cluster, args))
	}
	if err := c.Set("namespace", project); err != nil {
		return nil, err
	}
	services := make([]string, 0, len(args))
	for _, name := range args {
		services = append(services, "deployment/"+compose.Namespace(name)) // objects are called by the same rule
	}
	to, err := Resolve(s, c, services)
	if err == nil && project != s.DefaultNamespace {
		tellSame(c.Context, s, to)
	}
	return to, err
}

// Workloads puts the kind before names alone, as "exec" and "logs" find what is called so. Where
// one is not found all stay as they are, and are refused by who reads them.
func Workloads(ctx context.Context, t *client.Cluster, args []string) []string {
	if !BareNames(args) {
		return args
	}
	found := make([]string, 0, len(args))
	for _, name := range args {
		at := slices.IndexFunc(workloadKinds, func(kind string) bool {
			return resource.Exists(ctx, t, &skeinv1.ObjectRef{Kind: kind, Namespace: t.Namespace, Name: name})
		})
		if at < 0 {
			return args
		}
		found = append(found, workloadKinds[at]+"/"+name)
	}
	return found
}

// workloadKinds are those whose objects go by their names alone where they are changed.
var workloadKinds = []string{"deployment", "statefulset", "daemonset", "cronjob"}

// BareNames tells whether arguments name neither a kind nor KIND/NAME.
func BareNames(args []string) bool {
	return len(args) > 0 && !slices.ContainsFunc(args, func(name string) bool { return strings.Contains(name, "/") || len(resource.LookupKind(name).Names) > 1 })
}

// hasAll tells whether a namespace has all that has Pods and is called so.
func hasAll(ctx context.Context, t *client.Cluster, namespace string, names []string) bool {
	return !slices.ContainsFunc(names, func(name string) bool {
		ref, _ := project.ContainerRef(ctx, t, namespace, name)
		return !resource.Exists(ctx, t, ref)
	})
}

// tellNamespace says which of two namespaces was taken, and how to mean the other.
func tellNamespace(s *cmdutil.Session, names []string, taken, one, two string) {
	other := one
	if taken == one {
		other = two
	}
	fmt.Fprintf(s.Stderr, "note: %s of namespace %s is meant; of namespace %s with -n %s\n", textutil.Sanitize(strings.Join(names, ", ")), textutil.Sanitize(taken), textutil.Sanitize(other), textutil.Sanitize(other))
}

// tellSame says which namespace the services of a project are in, where the usual one has some
// of these names, too.
func tellSame(ctx context.Context, s *cmdutil.Session, to *Set) {
	var also []string
	for _, ref := range to.Refs {
		if resource.Exists(ctx, to.Cluster, &skeinv1.ObjectRef{Kind: ref.GetKind(), Namespace: s.DefaultNamespace, Name: ref.GetName()}) {
			also = append(also, ref.GetName())
		}
	}
	if len(also) > 0 {
		tellNamespace(s, also, to.Cluster.Namespace, to.Cluster.Namespace, s.DefaultNamespace)
	}
}
