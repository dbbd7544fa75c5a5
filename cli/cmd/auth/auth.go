// Package auth implements the auth commands.
package auth

import (
	"fmt"
	"slices"
	"strings"

	"github.com/urfave/cli/v2"

	"github.com/skein-dev/skein/cli/internal/clierr"
	"github.com/skein-dev/skein/cli/internal/cmdutil"
	"github.com/skein-dev/skein/cli/internal/output"
	"github.com/skein-dev/skein/cli/internal/textutil"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

func NewCommand(s *cmdutil.Session) *cli.Command {
	as := &cli.StringFlag{Name: "as", Usage: "answer for `WHO`: a role (view, edit or admin), or the ID of a token"}
	return &cli.Command{
		Name:     "auth",
		Category: cmdutil.GroupCluster,
		Usage:    "tell who you are, and what you may do",
		Subcommands: []*cli.Command{
			{
				Name: "can-i", ArgsUsage: "VERB KIND", Usage: "answer yes or no, and exit with 0 or 1",
				UsageText: `skein auth can-i create deployments
skein auth can-i get pods/log --as view
skein auth can-i '*' '*' -q && echo administrator`,
				Description: "VERB is one of Kubernetes: get, list, watch, create, update, patch, delete. Roles apply to all namespaces.",
				Flags: []cli.Flag{
					as,
					&cli.StringFlag{Name: "subresource", Usage: "`NAME` such as log or exec, which may also follow the kind: pods/log"},
					&cli.BoolFlag{Name: "all-namespaces", Aliases: []string{"A"}, Usage: "in all namespaces, which is the same"},
					&cli.BoolFlag{Name: "quiet", Aliases: []string{"q"}, Usage: "answer by the exit code alone"},
				},
				Action: s.Action(canI),
			},
			{
				Name: "whoami", Usage: "print your name and role",
				UsageText: "skein auth whoami",
				Flags:     []cli.Flag{as},
				Action:    s.Action(whoAmI),
			},
		},
	}
}

// subresources are what stands behind a kind and is no name.
var subresources = []string{"log", "exec", "attach", "portforward", "proxy", "status", "scale", "eviction"}

func canI(s *cmdutil.Session, c *cli.Context) error {
	args := c.Args().Slice()
	if len(args) < 2 {
		return clierr.MissingArg(c, "a verb and a kind")
	}
	kind, below, _ := strings.Cut(args[1], "/") // a name changes nothing: a role is for all of them
	if !slices.Contains(subresources, below) {
		below = c.String("subresource")
	}
	if plural, _, grouped := strings.Cut(kind, "."); grouped { // deployments.apps
		kind = plural
	}
	if len(args) > 3 || len(args) == 3 && strings.Contains(args[1], "/") {
		return clierr.UnexpectedArg(c, args[len(args)-1])
	}
	cluster, err := s.Connect(c)
	if err != nil {
		return err
	}
	answer, err := cluster.ReviewAccess(c.Context, &skeinv1.ReviewAccessRequest{Verb: args[0], Kind: kind, Subresource: below, As: c.String("as")})
	if err != nil {
		return err
	}
	word := "no"
	if answer.GetAllowed() {
		word = "yes"
	}
	if !c.Bool("quiet") {
		fmt.Fprintln(s.Stdout, word)
		if !answer.GetAllowed() {
			fmt.Fprintf(s.Stderr, "%s may not do this: it takes the role %s\n", textutil.Sanitize(answer.GetName()), textutil.Sanitize(answer.GetNeeds()))
		}
	}
	if !answer.GetAllowed() {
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
	answer, err := cluster.ReviewAccess(c.Context, &skeinv1.ReviewAccessRequest{As: c.String("as")})
	if err != nil {
		return err
	}
	rows := [][]string{{"Username", textutil.Sanitize(answer.GetName())}, {"Role", textutil.Sanitize(answer.GetRole())}}
	if person := answer.GetPerson(); person != "" && person != answer.GetName() {
		rows = slices.Insert(rows, 1, []string{"Description", textutil.Sanitize(person)})
	}
	return (&output.Table{Columns: []string{"ATTRIBUTE", "VALUE"}}).Print(s.Stdout, true, rows)
}
