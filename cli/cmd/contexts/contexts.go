// Package contexts implements the ctx commands, which manage the CLI's contexts.
package contexts

import (
	"cmp"
	"fmt"
	"net"
	"os"
	"slices"
	"strings"

	"github.com/urfave/cli/v2"

	"github.com/skein-dev/skein/cli/internal/client"
	"github.com/skein-dev/skein/cli/internal/clierr"
	"github.com/skein-dev/skein/cli/internal/cmdutil"
	"github.com/skein-dev/skein/cli/internal/output"
	"github.com/skein-dev/skein/cli/internal/textutil"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

func NewCommand(s *cmdutil.Session) *cli.Command {
	return &cli.Command{
		Name:     "ctx",
		Aliases:  []string{"context"},
		Category: cmdutil.GroupCluster,
		Usage:    "manage contexts: clusters and credentials",
		Subcommands: []*cli.Command{
			{
				Name: "ls", Aliases: []string{"list"}, Usage: "list contexts",
				UsageText: "skein ctx ls",
				Flags: []cli.Flag{
					&cli.BoolFlag{Name: "no-headers", Usage: "rows alone"},
					&cli.BoolFlag{Name: "quiet", Aliases: []string{"q"}, Usage: "names alone"},
				},
				Action: s.Action(listContexts),
			},
			{
				Name: "use", ArgsUsage: "[NAME]", Usage: "select the current context, or its namespace",
				UsageText: `skein ctx use prod
skein ctx use -n team-a               another namespace where no -n is given; with --context, of that context`,
				Action: s.Action(useContext),
			},
			{
				Name: "show", ArgsUsage: "[NAME]", Usage: "show the current context, or another",
				UsageText: "skein ctx show",
				Action:    s.Action(showContext),
			},
			{
				Name: "add", ArgsUsage: "[NAME] --server URL --token TOKEN", Usage: "add a context, by default named after its server",
				UsageText: `skein ctx add --server https://192.0.2.10:7373 --token skeinp1-…    as "skein token create --role" printed it
skein ctx add prod --server https://192.0.2.10:7373 --token TOKEN --ca ca.pem
skein ctx add here --server unix:///run/skein/skein.sock`,
				Description: "A token contains the fingerprint of its cluster's CA; --ca is for tokens without one.",
				Flags:       []cli.Flag{&cli.BoolFlag{Name: "force", Usage: "replace one of that name"}},
				Action:      s.Action(addContext),
			},
			{
				Name: "rm", Aliases: []string{"remove"}, ArgsUsage: "NAME…", Usage: "remove contexts",
				UsageText: "skein ctx rm old",
				Action:    s.Action(removeContexts),
			},
		},
	}
}

func listContexts(s *cmdutil.Session, c *cli.Context) error {
	if c.Args().Present() {
		return clierr.UnexpectedArg(c, c.Args().First())
	}
	config, err := client.LoadConfig()
	if err != nil {
		return err
	}
	var rows [][]string
	for _, one := range config.GetContexts() {
		current := ""
		if one.GetName() == config.GetCurrent() {
			current = "*"
		}
		if c.Bool("quiet") {
			rows = append(rows, []string{one.GetName()})
			continue
		}
		rows = append(rows, []string{current, one.GetName(), one.GetServer(), namespaceOr(one.GetNamespace())})
	}
	if len(rows) == 0 {
		fmt.Fprintln(s.Stderr, "no contexts; add one with \"skein ctx add\"")
		return nil
	}
	g := &output.Table{Columns: []string{"CURRENT", "NAME", "SERVER", "NAMESPACE"}, Now: s.Now}
	return g.Print(s.Stdout, !c.Bool("no-headers") && !c.Bool("quiet"), rows)
}

func namespaceOr(namespace string) string {
	if namespace == "" {
		return client.DefaultNamespace
	}
	return namespace
}

func useContext(s *cmdutil.Session, c *cli.Context) error {
	if c.NArg() > 1 {
		return clierr.UnexpectedArg(c, c.Args().Get(1))
	}
	config, err := client.LoadConfig()
	if err != nil {
		return err
	}
	name := c.Args().First()
	if name == "" { // -n alone is for the context that other commands would use
		if name = cmp.Or(c.String("context"), config.GetCurrent()); name == "" || !c.IsSet("namespace") {
			return clierr.MissingArg(c, "a name")
		}
	}
	found, ok := client.FindContext(config, name)
	if !ok {
		return client.ContextNotFound(config, name)
	}
	if c.Args().Present() {
		config.Current = name
	}
	if c.IsSet("namespace") {
		found.Namespace = c.String("namespace")
	}
	if err := client.SaveConfig(config); err != nil {
		return err
	}
	if name != config.GetCurrent() {
		fmt.Fprintf(s.Stdout, "context %s has namespace %s\n", name, namespaceOr(found.GetNamespace()))
		return nil
	}
	fmt.Fprintf(s.Stdout, "using context %s, namespace %s\n", name, namespaceOr(found.GetNamespace()))
	if other := os.Getenv("SKEIN_CONTEXT"); other != "" && other != name {
		fmt.Fprintf(s.Stderr, "warning: commands in this shell use context %s, which SKEIN_CONTEXT names\n", textutil.Sanitize(other))
	}
	return nil
}

func showContext(s *cmdutil.Session, c *cli.Context) error {
	if c.NArg() > 1 {
		return clierr.UnexpectedArg(c, c.Args().Get(1))
	}
	config, err := client.LoadConfig()
	if err != nil {
		return err
	}
	name := c.Args().First()
	if name == "" {
		name = c.String("context")
	}
	if name == "" {
		name = config.GetCurrent()
	}
	if name == "" {
		if _, err := os.Stat(client.DefaultSocket); err == nil {
			fmt.Fprintf(s.Stdout, "no context is selected; the agent on this machine answers at unix://%s\n", client.DefaultSocket)
			return nil
		}
		return clierr.Failed("skein ctx use NAME; skein ctx ls", "no context is selected")
	}
	found, ok := client.FindContext(config, name)
	if !ok {
		return client.ContextNotFound(config, name)
	}
	path, err := client.ConfigPath()
	if err != nil {
		return err
	}
	kept := func(text string) string {
		if text == "" {
			return "none"
		}
		return "kept in " + path
	}
	ca := kept(found.GetCaPem())
	if _, named := client.ParseCAPin(found.GetToken()); named && found.GetCaPem() == "" {
		ca = "the one that the token names"
	}
	rows := [][]string{
		{"name:", found.GetName()},
		{"server:", found.GetServer()},
		{"namespace:", namespaceOr(found.GetNamespace())},
		{"token:", kept(found.GetToken())},
		{"ca:", ca},
	}
	return (&output.Table{Now: s.Now}).Print(s.Stdout, false, rows)
}

func addContext(s *cmdutil.Session, c *cli.Context) error {
	added, err := newContext(c)
	if err != nil {
		return err
	}
	if c.IsSet("namespace") {
		added.Namespace = c.String("namespace")
	}
	config, err := client.LoadConfig()
	if err != nil {
		return err
	}
	if _, there := client.FindContext(config, added.GetName()); there {
		if !c.Bool("force") {
			return clierr.Usage("another name, or --force to replace it", "there is a context %q already", added.GetName())
		}
		config.Contexts = slices.DeleteFunc(config.GetContexts(), func(one *skeinv1.ClientContext) bool { return one.GetName() == added.GetName() })
	}
	config.Contexts = append(config.Contexts, added)
	if config.GetCurrent() == "" {
		config.Current = added.GetName()
	}
	if err := client.SaveConfig(config); err != nil {
		return err
	}
	fmt.Fprintf(s.Stdout, "context %s added\n", added.GetName())
	if config.GetCurrent() != added.GetName() {
		fmt.Fprintf(s.Stderr, "hint: skein ctx use %s\n", added.GetName())
	}
	return nil
}

// newContext makes the context that arguments and flags describe. Nothing is sent
// anywhere yet.
func newContext(c *cli.Context) (*skeinv1.ClientContext, error) {
	if c.NArg() > 1 {
		return nil, clierr.UnexpectedArg(c, c.Args().Get(1))
	}
	added := &skeinv1.ClientContext{Name: c.Args().First(), Server: c.String("server"), Token: c.String("token")}
	if added.GetServer() == "" {
		return nil, clierr.MissingArg(c, "--server")
	}
	if path, ok := strings.CutPrefix(added.GetServer(), "unix://"); ok {
		if added.GetName() == "" {
			added.Name = strings.Trim(path, "/")
		}
		return added, nil
	}
	address, err := client.ServerAddress(added.GetServer())
	if err != nil {
		return nil, err
	}
	added.Server = "https://" + address
	if added.GetToken() == "" {
		return nil, clierr.MissingArg(c, "--token")
	}
	if added.GetName() == "" {
		if added.Name, _, err = net.SplitHostPort(address); err != nil {
			return nil, clierr.Usage("", "%q is no address of an API", address)
		}
	}
	if file := c.String("ca"); file != "" {
		pem, err := os.ReadFile(file)
		if err != nil {
			return nil, clierr.Usage("", "read the CA: %s", err)
		}
		added.CaPem = string(pem)
	}
	_, err = client.TLSConfig(added.GetServer(), added.GetCaPem(), added.GetToken())
	return added, err
}

func removeContexts(s *cmdutil.Session, c *cli.Context) error {
	if !c.Args().Present() {
		return clierr.MissingArg(c, "a name")
	}
	config, err := client.LoadConfig()
	if err != nil {
		return err
	}
	for _, name := range c.Args().Slice() {
		if _, ok := client.FindContext(config, name); !ok {
			return client.ContextNotFound(config, name)
		}
	}
	for _, name := range c.Args().Slice() {
		config.Contexts = slices.DeleteFunc(config.GetContexts(), func(one *skeinv1.ClientContext) bool { return one.GetName() == name })
		if config.GetCurrent() == name {
			config.Current = ""
		}
		fmt.Fprintf(s.Stdout, "context %s removed\n", name)
	}
	return client.SaveConfig(config)
}
