package create

import (
	"strings"

	"github.com/urfave/cli/v2"

	"github.com/skein-dev/skein/cli/internal/clierr"
	"github.com/skein-dev/skein/cli/internal/cmdutil"
	"github.com/skein-dev/skein/cli/internal/resource"
	"github.com/skein-dev/skein/cli/internal/spec"
)

func createServiceAccountCommand(s *cmdutil.Session) *cli.Command {
	return &cli.Command{
		Name: "serviceaccount", Aliases: []string{"sa"}, ArgsUsage: "NAME",
		Usage:     "create a ServiceAccount, which Pods and bindings name",
		UsageText: "skein create serviceaccount robot",
		Flags:     createFlags(),
		Action: func(c *cli.Context) error {
			name, err := nameToCreate(c)
			if err != nil {
				return err
			}
			return createObject(s, c, "serviceaccount", map[string]any{
				"apiVersion": "v1", "kind": "ServiceAccount", "metadata": spec.Meta{Name: name, Namespace: c.String("namespace")},
			})
		},
	}
}

// accessMeta names an object, which is in a namespace unless its kind is in none.
func accessMeta(c *cli.Context, name, kind string) spec.Meta {
	if resource.LookupKind(kind).ClusterScoped {
		return spec.Meta{Name: name}
	}
	return spec.Meta{Name: name, Namespace: c.String("namespace")}
}

func createRoleCommand(s *cmdutil.Session, verb, kind string) *cli.Command {
	return &cli.Command{
		Name: verb, ArgsUsage: "NAME --verb VERB,… --resource KIND,…",
		Usage:     "create a " + kind + ": what those who are bound to it may do",
		UsageText: "skein create " + verb + " reader --verb get,list,watch --resource pods,deployments",
		Flags: append([]cli.Flag{
			&cli.StringSliceFlag{Name: "verb", Usage: "`VERB,…` such as get, list, watch, create, update, patch, delete"},
			&cli.StringSliceFlag{Name: "resource", Usage: "`KIND,…` by their plural; of a group that is not known here as KIND.GROUP"},
			&cli.StringSliceFlag{Name: "resource-name", Usage: "`NAME,…` of the objects, if not all"},
		}, createFlags()...),
		Action: func(c *cli.Context) error {
			name, err := nameToCreate(c)
			if err != nil {
				return err
			}
			verbs, resources := cmdutil.SplitList(c.StringSlice("verb")), cmdutil.SplitList(c.StringSlice("resource"))
			if len(verbs) == 0 || len(resources) == 0 {
				return clierr.MissingArg(c, "a --verb and a --resource")
			}
			return createObject(s, c, verb, map[string]any{
				"apiVersion": "rbac.authorization.k8s.io/v1", "kind": kind, "metadata": accessMeta(c, name, kind),
				"rules": rulesFor(verbs, resources, cmdutil.SplitList(c.StringSlice("resource-name"))),
			})
		},
	}
}

// apiGroups are those of kinds that are not in the first group, by their plural.
var apiGroups = map[string]string{
	"deployments": "apps", "statefulsets": "apps", "daemonsets": "apps", "replicasets": "apps",
	"jobs": "batch", "cronjobs": "batch", "horizontalpodautoscalers": "autoscaling", "poddisruptionbudgets": "policy",
	"networkpolicies": "networking.k8s.io", "ingresses": "networking.k8s.io", "endpointslices": "discovery.k8s.io",
	"roles": "rbac.authorization.k8s.io", "rolebindings": "rbac.authorization.k8s.io",
	"clusterroles": "rbac.authorization.k8s.io", "clusterrolebindings": "rbac.authorization.k8s.io",
	"storageclasses": "storage.k8s.io", "priorityclasses": "scheduling.k8s.io",
}

// rulesFor makes one rule for each API group, in the order in which the resources are named.
func rulesFor(verbs, resources, names []string) []map[string]any {
	var groups []string
	of := map[string][]string{}
	for _, text := range resources {
		plain, sub, _ := strings.Cut(text, "/") // pods/log
		plain, group, given := strings.Cut(plain, ".")
		if words := resource.LookupKind(plain).Names; len(words) > 1 {
			plain = words[1]
		}
		if !given {
			group = apiGroups[plain]
		}
		if sub != "" {
			plain += "/" + sub
		}
		if _, known := of[group]; !known {
			groups = append(groups, group)
		}
		of[group] = append(of[group], plain)
	}
	var rules []map[string]any
	for _, group := range groups {
		rule := map[string]any{"verbs": verbs, "apiGroups": []string{group}, "resources": of[group]}
		if len(names) > 0 {
			rule["resourceNames"] = names
		}
		rules = append(rules, rule)
	}
	return rules
}

func createBindingCommand(s *cmdutil.Session, verb, kind string) *cli.Command {
	role := "--clusterrole NAME"
	flags := []cli.Flag{&cli.StringFlag{Name: "clusterrole", Usage: "`NAME` of the ClusterRole"}}
	if kind == "RoleBinding" {
		role = "(--role NAME | --clusterrole NAME)"
		flags = append(flags, &cli.StringFlag{Name: "role", Usage: "`NAME` of the Role"})
	}
	return &cli.Command{
		Name: verb, ArgsUsage: "NAME " + role + " --serviceaccount NAMESPACE:NAME",
		Usage:     "create a " + kind + ", which gives a role to ServiceAccounts, users or groups",
		UsageText: "skein create " + verb + " robot-reads --clusterrole reader --serviceaccount default:robot",
		Flags: append(append(flags,
			&cli.StringSliceFlag{Name: "serviceaccount", Usage: "`NAMESPACE:NAME` of a ServiceAccount; may be repeated"},
			&cli.StringSliceFlag{Name: "user", Usage: "`NAME` of a user; may be repeated"},
			&cli.StringSliceFlag{Name: "group", Usage: "`NAME` of a group; may be repeated"},
		), createFlags()...),
		Action: func(c *cli.Context) error { return createBinding(s, c, verb, kind) },
	}
}

func createBinding(s *cmdutil.Session, c *cli.Context, verb, kind string) error {
	name, err := nameToCreate(c)
	if err != nil {
		return err
	}
	role := map[string]any{"apiGroup": "rbac.authorization.k8s.io", "kind": "ClusterRole", "name": c.String("clusterrole")}
	if c.String("role") != "" {
		role["kind"], role["name"] = "Role", c.String("role")
	}
	var subjects []map[string]any
	for _, text := range cmdutil.SplitList(c.StringSlice("serviceaccount")) {
		namespace, account, two := strings.Cut(text, ":")
		if !two || namespace == "" || account == "" {
			return clierr.Usage("", "--serviceaccount %q: want NAMESPACE:NAME", text)
		}
		subjects = append(subjects, map[string]any{"kind": "ServiceAccount", "namespace": namespace, "name": account})
	}
	for _, who := range []struct{ flag, kind string }{{"user", "User"}, {"group", "Group"}} {
		for _, one := range c.StringSlice(who.flag) {
			subjects = append(subjects, map[string]any{"apiGroup": "rbac.authorization.k8s.io", "kind": who.kind, "name": one})
		}
	}
	switch {
	case role["name"] == "" || c.String("role") != "" && c.String("clusterrole") != "":
		return clierr.MissingArg(c, "one role")
	case len(subjects) == 0:
		return clierr.MissingArg(c, "a --serviceaccount, --user or --group")
	}
	return createObject(s, c, verb, map[string]any{
		"apiVersion": "rbac.authorization.k8s.io/v1", "kind": kind, "metadata": accessMeta(c, name, kind), "roleRef": role, "subjects": subjects,
	})
}
