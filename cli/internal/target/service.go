package target

import (
	"context"
	"fmt"
	"slices"
	"strings"

	"github.com/urfave/cli/v2"

	"github.com/skein-dev/skein/cli/compose"
	"github.com/skein-dev/skein/cli/internal/client"
	"github.com/skein-dev/skein/cli/internal/clierr"
	"github.com/skein-dev/skein/cli/internal/cmdutil"
	"github.com/skein-dev/skein/cli/internal/project/live"
	"github.com/skein-dev/skein/cli/internal/projectflags"
	"github.com/skein-dev/skein/cli/internal/resource"
	"github.com/skein-dev/skein/cli/internal/textutil"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

// EnterProject switches to the namespace of the Compose project in the working directory, so that
// names refer to the project's services, as in docker compose. It does not switch in these cases:
//
//   - -n is given.
//   - The first name exists only in the default namespace, and is no service of the Compose file.
//   - A name has the form KIND/NAME, and one of the names also exists in the default namespace.
//
// If a name exists in both namespaces, and the default one has Pods, it prints which namespace is used.
func EnterProject(s *cmdutil.Session, c *cli.Context, cluster *client.Cluster, names ...string) {
	project, err := projectflags.ProjectName(s, c) // commands that need the Compose file report its errors
	if err != nil || project == "" || project == cluster.Namespace {
		return
	}
	if !hasAll(c.Context, cluster, project, names) {
		if meansProject(s, c, cluster, names[0]) { // a second name can be a container
			cluster.Namespace = project
		}
		return
	}

	defaultNamespace := cluster.Namespace
	hasKind := slices.ContainsFunc(names, func(name string) bool { return strings.Contains(name, "/") })
	if !hasKind && lacksPods(c.Context, cluster) { // saves a dozen lookups for each name
		cluster.Namespace = project
		return
	}

	ambiguous := slices.DeleteFunc(slices.Clone(names), func(name string) bool { return !hasAll(c.Context, cluster, defaultNamespace, []string{name}) })
	if len(ambiguous) == 0 || !hasKind {
		cluster.Namespace = project
	}
	if len(ambiguous) > 0 {
		noteNamespace(s, ambiguous, cluster.Namespace, project, defaultNamespace)
	}
}

// meansProject reports whether a name that may be missing refers to the project in the working directory. A
// service that is down must not be confused with a workload in the default namespace.
func meansProject(s *cmdutil.Session, c *cli.Context, cluster *client.Cluster, name string) bool {
	if strings.Contains(name, "/") {
		return false
	}

	services := projectflags.LocalServices(s, c)
	if slices.Contains(services, compose.Namespace(name)) {
		return true
	}
	return len(services) > 0 && !hasAll(c.Context, cluster, cluster.Namespace, []string{name}) // the error then names the project
}

// NoteProject prints how to select the Compose project in the working directory, if it is deployed
// and the user has not chosen a namespace.
func NoteProject(s *cmdutil.Session, c *cli.Context, cluster *client.Cluster) {
	name, err := projectflags.ProjectName(s, c) // commands that need the Compose file report its errors
	if err != nil || name == "" || name == cluster.Namespace {
		return
	}
	scoped := *cluster
	scoped.Namespace = name
	if live.Exists(c.Context, &scoped) {
		fmt.Fprintf(s.Stderr, "note: showing namespace %s; for the project in this directory, add -n %s\n", textutil.Sanitize(cluster.Namespace), textutil.Sanitize(name))
	}
}

// ConnectFor connects to the cluster for a command whose arguments name objects. It switches to the
// project in the working directory if all of the objects exist in the project's namespace and none
// exists in the default namespace.
func ConnectFor(s *cmdutil.Session, c *cli.Context, args []string) (*client.Cluster, error) {
	cluster, err := s.Connect(c)
	if err != nil {
		return nil, err
	}
	refs, err := resource.ParseRefs(args, cluster.Namespace)
	if err != nil || len(refs) == 0 {
		return cluster, nil //nolint:nilerr // the caller reports parse errors
	}
	project, err := projectflags.ProjectName(s, c)
	if err != nil || project == "" || project == cluster.Namespace {
		return cluster, nil //nolint:nilerr // commands that need the Compose file report its errors
	}
	for _, ref := range refs {
		inProject := &skeinv1.ObjectRef{Kind: ref.GetKind(), Namespace: project, Name: ref.GetName()}
		if ref.GetName() == "" || resource.LookupKind(ref.GetKind()).ClusterScoped || !resource.IsMissing(c.Context, cluster, ref) || !resource.Exists(c.Context, cluster, inProject) {
			return cluster, nil
		}
	}
	cluster.Namespace = project
	return cluster, nil
}

// ResolveServices is like Resolve, but also accepts bare workload names. In a directory with a
// Compose file, these are service names.
func ResolveServices(s *cmdutil.Session, c *cli.Context, args []string) (*Set, error) {
	if !BareNames(args) || SelectedByFlags(c) || len(c.StringSlice("filename")) > 0 {
		return Resolve(s, c, args)
	}
	project, err := projectflags.ProjectName(s, c)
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
	cluster, err := s.Connect(c)
	if err != nil {
		return nil, err
	}
	services := make([]string, 0, len(args))
	for _, name := range args {
		workload, err := ServiceWorkload(c.Context, cluster, project, name)
		if err != nil {
			return nil, err
		}
		services = append(services, workload)
	}

	targets, err := Resolve(s, c, services)
	if err == nil && project != s.DefaultNamespace {
		noteAmbiguous(c.Context, s, targets)
	}
	return targets, err
}

// ServiceWorkload returns the workload of a service as KIND/NAME. For an unknown service, that is a
// Deployment, which the server will report as missing. It refuses a service that runs in another's Pod.
func ServiceWorkload(ctx context.Context, cluster *client.Cluster, namespace, name string) (string, error) {
	service := compose.Namespace(name) // service names are normalized like project names
	if !resource.IsMissing(ctx, cluster, &skeinv1.ObjectRef{Kind: "deployment", Namespace: namespace, Name: service}) {
		return "deployment/" + service, nil
	}

	ref, container := live.ContainerRef(ctx, cluster, namespace, service)
	switch {
	case container != "" && ref.GetName() != service:
		return "", clierr.Failed(fmt.Sprintf("name %s instead; the command then acts on all services of that Pod", ref.GetName()),
			"service %s runs in the Pod of %s", service, ref.GetName())
	case ref.GetKind() == "daemonset":
		return "daemonset/" + service, nil
	}
	return "deployment/" + service, nil
}

// Workloads prefixes bare names with the kind of the workload that has that name, as "exec" and
// "logs" do. If any name is not found, it returns args unchanged for the caller to reject.
func Workloads(ctx context.Context, cluster *client.Cluster, args []string) []string {
	if !BareNames(args) {
		return args
	}
	found := make([]string, 0, len(args))
	for _, name := range args {
		i := slices.IndexFunc(workloadKinds, func(kind string) bool {
			return resource.Exists(ctx, cluster, &skeinv1.ObjectRef{Kind: kind, Namespace: cluster.Namespace, Name: name})
		})
		if i < 0 {
			return args
		}
		found = append(found, workloadKinds[i]+"/"+name)
	}
	return found
}

// workloadKinds are the kinds that a bare name can refer to in commands that change objects.
var workloadKinds = []string{"deployment", "statefulset", "daemonset", "cronjob"}

// BareNames reports whether args are all plain names, with no kind and no KIND/NAME.
func BareNames(args []string) bool {
	return len(args) > 0 && !slices.ContainsFunc(args, func(name string) bool { return strings.Contains(name, "/") || len(resource.LookupKind(name).Names) > 1 })
}

// hasAll reports whether a namespace has a Pod or workload for every name.
func hasAll(ctx context.Context, cluster *client.Cluster, namespace string, names []string) bool {
	return !slices.ContainsFunc(names, func(name string) bool {
		service := &skeinv1.ObjectRef{Kind: "deployment", Namespace: namespace, Name: name}
		if !strings.Contains(name, "/") && resource.Exists(ctx, cluster, service) { // the usual case
			return false
		}

		ref, _ := live.ContainerRef(ctx, cluster, namespace, name)
		return !resource.Exists(ctx, cluster, ref)
	})
}

// lacksPods reports whether the current namespace definitely has no Pod.
func lacksPods(ctx context.Context, cluster *client.Cluster) bool {
	resp, err := cluster.Get(ctx, &skeinv1.GetRequest{Kind: "pods", Namespace: cluster.Namespace})
	return err == nil && len(resp.GetTable().GetRows()) == 0
}

// noteNamespace prints which of two namespaces was used, and how to select the other.
func noteNamespace(s *cmdutil.Session, names []string, used, a, b string) {
	other := a
	if used == a {
		other = b
	}
	fmt.Fprintf(s.Stderr, "note: using %s in namespace %s; for namespace %s, add -n %s\n", textutil.Sanitize(strings.Join(names, ", ")), textutil.Sanitize(used), textutil.Sanitize(other), textutil.Sanitize(other))
}

// noteAmbiguous prints which namespace is used if a project's services also exist in the default
// namespace.
func noteAmbiguous(ctx context.Context, s *cmdutil.Session, targets *Set) {
	var ambiguous []string
	for _, ref := range targets.Refs {
		if resource.Exists(ctx, targets.Cluster, &skeinv1.ObjectRef{Kind: ref.GetKind(), Namespace: s.DefaultNamespace, Name: ref.GetName()}) {
			ambiguous = append(ambiguous, ref.GetName())
		}
	}
	if len(ambiguous) > 0 {
		noteNamespace(s, ambiguous, targets.Cluster.Namespace, targets.Cluster.Namespace, s.DefaultNamespace)
	}
}
