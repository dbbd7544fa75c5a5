package cli

import (
	"context"
	"fmt"
	"slices"
	"strings"

	"github.com/urfave/cli/v2"

	"github.com/skein-dev/skein/cli/compose"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

// enterProject has names mean services of the project in this folder, as for docker compose, unless
// -n is given or the project lacks one of them. KIND/NAME is an object of the namespace that is looked
// in otherwise, if that has it. Where both have one, it tells which is meant.
func (s *session) enterProject(c *cli.Context, cluster *cluster, names ...string) {
	project, err := s.projectName(c) // a file that is wrong is told by those who need it
	if err != nil || project == "" || project == cluster.namespace || !cluster.hasAll(c.Context, project, names) {
		return
	}
	usual := cluster.namespace
	also := slices.DeleteFunc(slices.Clone(names), func(name string) bool { return !cluster.hasAll(c.Context, usual, []string{name}) })
	if len(also) == 0 || !slices.ContainsFunc(names, func(name string) bool { return strings.Contains(name, "/") }) {
		cluster.namespace = project
	}
	if len(also) > 0 {
		s.tellNamespace(also, cluster.namespace, project, usual)
	}
}

// connectFor connects for a verb whose arguments name objects. Those that the usual namespace lacks
// and the project in this folder has are the project's.
func (s *session) connectFor(c *cli.Context, args []string) (*cluster, error) {
	cluster, err := s.connect(c)
	if err != nil {
		return nil, err
	}
	refs, err := parseRefs(args, cluster.namespace)
	if err != nil || len(refs) == 0 {
		return cluster, nil //nolint:nilerr // it is told by who reads them
	}
	project, err := s.projectName(c)
	if err != nil || project == "" || project == cluster.namespace {
		return cluster, nil //nolint:nilerr // a file that is wrong is told by those who need it
	}
	for _, ref := range refs {
		there := &skeinv1.ObjectRef{Kind: ref.GetKind(), Namespace: project, Name: ref.GetName()}
		if ref.GetName() == "" || kindOf(ref.GetKind()).clusterOwn || !cluster.lacks(c.Context, ref) || !cluster.has(c.Context, there) {
			return cluster, nil
		}
	}
	cluster.namespace = project
	return cluster, nil
}

// connectForClaims is connectFor of a verb that names claims alone.
func (s *session) connectForClaims(c *cli.Context, names ...string) (*cluster, error) {
	claims := make([]string, 0, len(names))
	for _, name := range names {
		claims = append(claims, "persistentvolumeclaim/"+name)
	}
	return s.connectFor(c, claims)
}

// serviceTargets are the targets of a verb that changes what has Pods, which goes by its name alone,
// too. In the folder of a Compose file that is a service.
func (s *session) serviceTargets(c *cli.Context, args []string) (*targets, error) {
	if !namesAlone(args) || chosen(c) || len(c.StringSlice("filename")) > 0 {
		return s.targets(c, args)
	}
	project, err := s.projectName(c)
	if err != nil || project == "" {
		cluster, err := s.connect(c)
		if err != nil {
			return nil, err
		}
		return s.targets(c, cluster.workloads(c.Context, args))
	}
	if err := c.Set("namespace", project); err != nil {
		return nil, err
	}
	services := make([]string, 0, len(args))
	for _, name := range args {
		services = append(services, "deployment/"+compose.Namespace(name)) // objects are called by the same rule
	}
	to, err := s.targets(c, services)
	if err == nil && project != s.usual {
		s.tellSame(c.Context, to)
	}
	return to, err
}

// workloads puts the kind before names alone, as "exec" and "logs" find what is called so. Where
// one is not found all stay as they are, and are refused by who reads them.
func (t *cluster) workloads(ctx context.Context, args []string) []string {
	if !namesAlone(args) {
		return args
	}
	found := make([]string, 0, len(args))
	for _, name := range args {
		at := slices.IndexFunc(workloadKinds, func(kind string) bool {
			return t.has(ctx, &skeinv1.ObjectRef{Kind: kind, Namespace: t.namespace, Name: name})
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

// namesAlone tells whether arguments name neither a kind nor KIND/NAME.
func namesAlone(args []string) bool {
	return len(args) > 0 && !slices.ContainsFunc(args, func(name string) bool { return strings.Contains(name, "/") || len(kindOf(name).words) > 1 })
}

// hasAll tells whether a namespace has all that has Pods and is called so.
func (t *cluster) hasAll(ctx context.Context, namespace string, names []string) bool {
	return !slices.ContainsFunc(names, func(name string) bool {
		ref, _ := t.containerRef(ctx, namespace, name)
		return !t.has(ctx, ref)
	})
}

// tellNamespace says which of two namespaces was taken, and how to mean the other.
func (s *session) tellNamespace(names []string, taken, one, two string) {
	other := one
	if taken == one {
		other = two
	}
	fmt.Fprintf(s.stderr, "note: %s of namespace %s is meant; of namespace %s with -n %s\n", clean(strings.Join(names, ", ")), clean(taken), clean(other), clean(other))
}

// tellSame says which namespace the services of a project are in, where the usual one has some
// of these names, too.
func (s *session) tellSame(ctx context.Context, to *targets) {
	var also []string
	for _, ref := range to.refs {
		if to.cluster.has(ctx, &skeinv1.ObjectRef{Kind: ref.GetKind(), Namespace: s.usual, Name: ref.GetName()}) {
			also = append(also, ref.GetName())
		}
	}
	if len(also) > 0 {
		s.tellNamespace(also, to.cluster.namespace, to.cluster.namespace, s.usual)
	}
}
