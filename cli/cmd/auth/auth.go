// Package auth implements the auth commands.
package auth

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	"github.com/urfave/cli/v2"

	"github.com/skein-dev/skein/cli/internal/clierr"
	"github.com/skein-dev/skein/cli/internal/cmdutil"
	"github.com/skein-dev/skein/cli/internal/output"
	"github.com/skein-dev/skein/cli/internal/resource"
	"github.com/skein-dev/skein/cli/internal/textutil"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

func NewCommand(s *cmdutil.Session) *cli.Command {
	as := &cli.StringFlag{Name: "as", Usage: "check as `IDENTITY`: a role (view, edit or admin), a token ID, or system:serviceaccount:NAMESPACE:NAME"}
	return &cli.Command{
		Name:     "auth",
		Category: cmdutil.GroupCluster,
		Usage:    "show your identity and permissions",
		Subcommands: []*cli.Command{
			{
				Name: "can-i", ArgsUsage: "VERB KIND", Usage: "check whether an action is allowed",
				UsageText: `skein auth can-i create deployments
skein auth can-i get pods/log --as view
skein auth can-i '*' '*' -q && echo administrator`,
				Description: "Prints yes and exits with 0, or prints no and exits with 1. VERB is a Kubernetes API " +
					"verb: get, list, watch, create, update, patch or delete.",
				Flags: []cli.Flag{
					as,
					&cli.StringFlag{Name: "subresource", Usage: "subresource `NAME`, such as log or exec; can also follow the kind, as in pods/log"},
					&cli.BoolFlag{Name: "all-namespaces", Aliases: []string{"A"}, Usage: "check the action for all namespaces"},
					&cli.BoolFlag{Name: "quiet", Aliases: []string{"q"}, Usage: "print nothing and only set the exit code"},
				},
				Action: s.Action(canI),
			},
			{
				Name: "whoami", Usage: "print your name and role",
				UsageText: "skein auth whoami",
				Flags:     []cli.Flag{as},
				Action:    s.Action(whoAmI),
			},
			activateCommand(s),
		},
	}
}

// subresources lists the words after "KIND/" that are not object names.
var subresources = []string{"log", "exec", "attach", "portforward", "proxy", "status", "scale", "eviction", "ephemeralcontainers", "resize"}

func canI(s *cmdutil.Session, c *cli.Context) error {
	args := c.Args().Slice()
	if len(args) < 2 {
		return clierr.MissingArg(c, "a verb and a kind")
	}
	kind, subresource, _ := strings.Cut(args[1], "/")
	name := c.Args().Get(2)
	if !slices.Contains(subresources, subresource) {
		name = cmp.Or(subresource, name)
		subresource = c.String("subresource")
	}
	if plural, group, _ := strings.Cut(kind, "."); !strings.Contains(group, ".") || strings.HasSuffix(group, ".k8s.io") && resource.IsBuiltin(plural) {
		kind = plural // only custom kinds need their group
	}
	if len(args) > 3 || len(args) == 3 && strings.Contains(args[1], "/") {
		return clierr.UnexpectedArg(c, args[len(args)-1])
	}
	cluster, err := s.Connect(c)
	if err != nil {
		return err
	}
	req := &skeinv1.ReviewAccessRequest{Verb: args[0], Kind: kind, Subresource: subresource, Name: name, As: c.String("as")}
	if !c.Bool("all-namespaces") && (kind != "*" || s.NamespaceSet) {
		req.Namespace = cluster.Namespace
	}
	resp, err := cluster.ReviewAccess(c.Context, req)
	if err != nil {
		return err
	}
	verdict := "no"
	if resp.GetAllowed() {
		verdict = "yes"
	}
	if !c.Bool("quiet") {
		fmt.Fprintln(s.Stdout, verdict)
		switch {
		case resp.GetAllowed():
		case resp.GetNamespace() != "":
			fmt.Fprintln(s.Stderr, textutil.Sanitize(resp.GetName()+" has the "+resp.GetRole()+" role in namespace "+resp.GetNamespace()+" only"))
		case resp.GetRole() == "none":
			fmt.Fprintf(s.Stderr, "no role binding allows %s to do this\n", textutil.Sanitize(resp.GetName()))
		default:
			fmt.Fprintf(s.Stderr, "%s is not allowed to do this: it requires the %s role\n", textutil.Sanitize(resp.GetName()), textutil.Sanitize(resp.GetNeeds()))
		}
	}
	if !resp.GetAllowed() {
		return clierr.ExitStatus(clierr.ExitFailed)
	}
	return nil
}

func whoAmI(s *cmdutil.Session, c *cli.Context) error {
	if c.Args().Present() {
		return clierr.UnexpectedArg(c, c.Args().First())
	}
	cluster, err := s.Connect(c)
	if err != nil {
		return err
	}
	resp, err := cluster.ReviewAccess(c.Context, &skeinv1.ReviewAccessRequest{As: c.String("as")})
	if err != nil {
		return err
	}
	rows := [][]string{{"Username", textutil.Sanitize(resp.GetName())}, {"Role", textutil.Sanitize(resp.GetRole())}}
	if user := resp.GetPerson(); user != "" && user != resp.GetName() {
		rows = slices.Insert(rows, 1, []string{"Description", textutil.Sanitize(user)})
	}
	if namespace := resp.GetNamespace(); namespace != "" {
		rows = append(rows, []string{"Namespace", textutil.Sanitize(namespace)})
	}
	return (&output.Table{Columns: []string{"ATTRIBUTE", "VALUE"}}).Print(s.Text(), true, rows)
}
