package create

import (
	"strings"

	"github.com/urfave/cli/v2"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/skein-dev/skein/cli/internal/clierr"
	"github.com/skein-dev/skein/cli/internal/cmdutil"
	"github.com/skein-dev/skein/cli/internal/resource"
)

func createServiceAccountCommand(s *cmdutil.Session) *cli.Command {
	return &cli.Command{
		Name: "serviceaccount", Aliases: []string{"sa"}, ArgsUsage: "NAME",
		Usage:     "create a ServiceAccount",
		UsageText: "skein create serviceaccount robot",
		Flags:     createFlags(),
		Action: func(c *cli.Context) error {
			name, err := nameToCreate(c)
			if err != nil {
				return err
			}
			return createObject(s, c, "serviceaccount", map[string]any{
				"apiVersion": "v1", "kind": "ServiceAccount", "metadata": metav1.ObjectMeta{Name: name, Namespace: c.String("namespace")},
			})
		},
	}
}

// accessMeta returns the metadata for an object, with a namespace unless kind is cluster-scoped.
func accessMeta(c *cli.Context, name, kind string) metav1.ObjectMeta {
	if resource.LookupKind(kind).ClusterScoped {
		return metav1.ObjectMeta{Name: name}
	}
	return metav1.ObjectMeta{Name: name, Namespace: c.String("namespace")}
}

func createRoleCommand(s *cmdutil.Session, command, kind string) *cli.Command {
	return &cli.Command{
		Name: command, ArgsUsage: "NAME --verb VERB,… --resource KIND,…",
		Usage:     "create a " + kind + " with a set of permissions",
		UsageText: "skein create " + command + " reader --verb get,list --resource pods,deployments",
		Flags: append([]cli.Flag{
			&cli.StringSliceFlag{Name: "verb", Usage: "allowed verbs, as `VERB,…`: get, list, watch, create, update, patch, delete"},
			&cli.StringSliceFlag{Name: "resource", Usage: "resources in plural form, as `KIND,…`; use KIND.GROUP for other API groups"},
			&cli.StringSliceFlag{Name: "resource-name", Usage: "limit the rule to the objects `NAME,…`"},
		}, createFlags()...),
		Action: func(c *cli.Context) error {
			name, err := nameToCreate(c)
			if err != nil {
				return err
			}
			verbs, resources := cmdutil.SplitList(c.StringSlice("verb")), cmdutil.SplitList(c.StringSlice("resource"))
			if len(verbs) == 0 || len(resources) == 0 {
				return clierr.MissingArg(c, "the --verb and --resource flags")
			}
			return createObject(s, c, command, map[string]any{
				"apiVersion": "rbac.authorization.k8s.io/v1", "kind": kind, "metadata": accessMeta(c, name, kind),
				"rules": rulesFor(verbs, resources, cmdutil.SplitList(c.StringSlice("resource-name"))),
			})
		},
	}
}

// apiGroups maps plural resource names to their API group, for resources outside the core group.
var apiGroups = map[string]string{
	"deployments": "apps", "statefulsets": "apps", "daemonsets": "apps", "replicasets": "apps",
	"jobs": "batch", "cronjobs": "batch", "horizontalpodautoscalers": "autoscaling", "poddisruptionbudgets": "policy",
	"networkpolicies": "networking.k8s.io", "ingresses": "networking.k8s.io", "endpointslices": "discovery.k8s.io",
	"roles": "rbac.authorization.k8s.io", "rolebindings": "rbac.authorization.k8s.io",
	"clusterroles": "rbac.authorization.k8s.io", "clusterrolebindings": "rbac.authorization.k8s.io",
	"storageclasses": "storage.k8s.io", "priorityclasses": "scheduling.k8s.io",
}

// rulesFor returns one rule per API group, in the order in which the resources were given.
func rulesFor(verbs, resources, names []string) []map[string]any {
	var groups []string
	byGroup := map[string][]string{}
	for _, text := range resources {
		plural, sub, _ := strings.Cut(text, "/") // pods/log
		plural, group, hasGroup := strings.Cut(plural, ".")
		if words := resource.LookupKind(plural).Names; len(words) > 1 {
			plural = words[1]
		}
		if !hasGroup {
			group = apiGroups[plural]
		}
		if sub != "" {
			plural += "/" + sub
		}
		if _, known := byGroup[group]; !known {
			groups = append(groups, group)
		}
		byGroup[group] = append(byGroup[group], plural)
	}
	var rules []map[string]any
	for _, group := range groups {
		rule := map[string]any{"verbs": verbs, "apiGroups": []string{group}, "resources": byGroup[group]}
		if len(names) > 0 {
			rule["resourceNames"] = names
		}
		rules = append(rules, rule)
	}
	return rules
}

func createBindingCommand(s *cmdutil.Session, command, kind string) *cli.Command {
	role := "--clusterrole NAME"
	flags := []cli.Flag{&cli.StringFlag{Name: "clusterrole", Usage: "`NAME` of the ClusterRole"}}
	if kind == "RoleBinding" {
		role = "(--role NAME | --clusterrole NAME)"
		flags = append(flags, &cli.StringFlag{Name: "role", Usage: "`NAME` of the Role"})
	}
	return &cli.Command{
		Name: command, ArgsUsage: "NAME " + role + " --serviceaccount NAMESPACE:NAME",
		Usage:     "create a " + kind + " to grant a role",
		UsageText: "skein create " + command + " ci --clusterrole view --serviceaccount dev:ci",
		Flags: append(append(flags,
			&cli.StringSliceFlag{Name: "serviceaccount", Usage: "bind the ServiceAccount `NAMESPACE:NAME`; may be repeated"},
			&cli.StringSliceFlag{Name: "user", Usage: "bind the user `NAME`; may be repeated"},
			&cli.StringSliceFlag{Name: "group", Usage: "bind the group `NAME`; may be repeated"},
		), createFlags()...),
		Action: func(c *cli.Context) error { return createBinding(s, c, command, kind) },
	}
}

func createBinding(s *cmdutil.Session, c *cli.Context, command, kind string) error {
	name, err := nameToCreate(c)
	if err != nil {
		return err
	}
	role := map[string]any{"apiGroup": "rbac.authorization.k8s.io", "kind": "ClusterRole", "name": c.String("clusterrole")}
	if c.String("role") != "" {
		role["kind"] = "Role"
		role["name"] = c.String("role")
	}
	var subjects []map[string]any
	for _, text := range cmdutil.SplitList(c.StringSlice("serviceaccount")) {
		namespace, account, ok := strings.Cut(text, ":")
		if !ok || namespace == "" || account == "" {
			return clierr.Usage("", "--serviceaccount %q: expected NAMESPACE:NAME", text)
		}
		subjects = append(subjects, map[string]any{"kind": "ServiceAccount", "namespace": namespace, "name": account})
	}
	for _, subject := range []struct{ flag, kind string }{{"user", "User"}, {"group", "Group"}} {
		for _, subjectName := range c.StringSlice(subject.flag) {
			subjects = append(subjects, map[string]any{"apiGroup": "rbac.authorization.k8s.io", "kind": subject.kind, "name": subjectName})
		}
	}
	switch {
	case role["name"] == "" || c.String("role") != "" && c.String("clusterrole") != "":
		return clierr.MissingArg(c, "exactly one role")
	case len(subjects) == 0:
		return clierr.MissingArg(c, "the --serviceaccount, --user or --group flag")
	}
	return createObject(s, c, command, map[string]any{
		"apiVersion": "rbac.authorization.k8s.io/v1", "kind": kind, "metadata": accessMeta(c, name, kind), "roleRef": role, "subjects": subjects,
	})
}
