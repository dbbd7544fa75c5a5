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
		Usage:    "manage saved cluster connections",
		Subcommands: []*cli.Command{
			{
				Name: "ls", Aliases: []string{"list"}, Usage: "list contexts",
				UsageText: "skein ctx ls",
				Flags: []cli.Flag{
					&cli.BoolFlag{Name: "no-headers", Usage: "omit the column headers"},
					&cli.BoolFlag{Name: "quiet", Aliases: []string{"q"}, Usage: "print only names"},
				},
				Action: s.Action(listContexts),
			},
			{
				Name: "use", ArgsUsage: "[NAME]", Usage: "set the current context or its namespace",
				UsageText: `skein ctx use prod

# Set the default namespace of the current context, or of --context
skein ctx use -n team-a`,
				Action: s.Action(useContext),
			},
			{
				Name: "show", ArgsUsage: "[NAME]", Usage: "show the current or named context",
				UsageText: "skein ctx show",
				Action:    s.Action(showContext),
			},
			{
				Name: "add", ArgsUsage: "[NAME] --server URL --token TOKEN", Usage: "add a context, named after its server by default",
				UsageText: `skein ctx add --server https://192.0.2.10:7373 --token skeinp1-…
skein ctx add prod --server https://192.0.2.10:7373 --token TOKEN --ca ca.pem
skein ctx add here --server unix:///run/skein/skein.sock`,
				Description: "\"skein token create --role\" prints this command with its arguments filled in. Pass --ca " +
					"only if the token lacks the fingerprint of its cluster's CA.",
				Flags:  []cli.Flag{&cli.BoolFlag{Name: "force", Usage: "replace an existing context with the same name; its namespace stays unless you set -n"}},
				Action: s.Action(addContext),
			},
			kubeconfigCommand(s),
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
	for _, entry := range config.GetContexts() {
		current := ""
		if entry.GetName() == config.GetCurrent() {
			current = "*"
		}
		if c.Bool("quiet") {
			rows = append(rows, []string{entry.GetName()})
			continue
		}
		rows = append(rows, []string{current, entry.GetName(), entry.GetServer(), namespaceOrDefault(entry.GetNamespace())})
	}
	if len(rows) == 0 {
		fmt.Fprintln(s.Stderr, "no contexts; add one with \"skein ctx add\"")
		return nil
	}
	table := &output.Table{Columns: []string{"CURRENT", "NAME", "SERVER", "NAMESPACE"}, Now: s.Now}
	return table.Print(s.Text(), !c.Bool("no-headers") && !c.Bool("quiet"), rows)
}

func namespaceOrDefault(namespace string) string {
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
	if name == "" { // -n without a name applies to the context that other commands would use
		name = cmp.Or(c.String("context"), config.GetCurrent())
		if name == "" || !c.IsSet("namespace") {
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
		fmt.Fprintf(s.Text(), "context %s now uses namespace %s\n", name, namespaceOrDefault(found.GetNamespace()))
		return nil
	}
	fmt.Fprintf(s.Text(), "using context %s, namespace %s\n", name, namespaceOrDefault(found.GetNamespace()))
	if other := os.Getenv("SKEIN_CONTEXT"); other != "" && other != name {
		fmt.Fprintf(s.Stderr, "warning: SKEIN_CONTEXT is set, so commands in this shell use context %s\n", textutil.Sanitize(other))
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
			fmt.Fprintf(s.Text(), "no context is selected; using the local agent at unix://%s\n", client.DefaultSocket)
			return nil
		}
		return clierr.Failed(`run "skein ctx ls" to list the contexts, then "skein ctx use NAME" to select one`, "no context is selected")
	}
	found, ok := client.FindContext(config, name)
	if !ok {
		return client.ContextNotFound(config, name)
	}
	path, err := client.ConfigPath()
	if err != nil {
		return err
	}
	location := func(text string) string {
		if text == "" {
			return "none"
		}
		return "stored in " + path
	}
	ca := location(found.GetCaPem())
	if _, pinned := client.ParseCAPin(found.GetToken()); pinned && found.GetCaPem() == "" {
		ca = "pinned by the token"
	}
	rows := [][]string{
		{"name:", found.GetName()},
		{"server:", found.GetServer()},
		{"namespace:", namespaceOrDefault(found.GetNamespace())},
		{"token:", location(found.GetToken())},
		{"ca:", ca},
	}
	if (client.Target{ClientContext: found}).Learns() {
		rows = append(rows, []string{"fallbacks:", cmp.Or(strings.Join(client.Fallbacks(found), ", "), "none known")})
	}
	return (&output.Table{Now: s.Now}).Print(s.Text(), false, rows)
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
	if old, exists := client.FindContext(config, added.GetName()); exists {
		if !c.Bool("force") {
			return clierr.Usage("choose another name, or use --force to replace it", "context %q already exists", added.GetName())
		}
		if !c.IsSet("namespace") {
			added.Namespace = old.GetNamespace()
		}
		config.Contexts = slices.DeleteFunc(config.GetContexts(), func(entry *skeinv1.ClientContext) bool { return entry.GetName() == added.GetName() })
	}
	config.Contexts = append(config.Contexts, added)
	if config.GetCurrent() == "" {
		config.Current = added.GetName()
	}
	if err := client.SaveConfig(config); err != nil {
		return err
	}
	fmt.Fprintf(s.Text(), "context %s added\n", added.GetName())
	if config.GetCurrent() != added.GetName() {
		fmt.Fprintf(s.Stderr, "hint: skein ctx use %s\n", added.GetName())
	}
	return nil
}

// newContext builds a context from the arguments and flags, without contacting the server.
func newContext(c *cli.Context) (*skeinv1.ClientContext, error) {
	if c.NArg() > 1 {
		return nil, clierr.UnexpectedArg(c, c.Args().Get(1))
	}
	added := &skeinv1.ClientContext{Name: c.Args().First(), Server: c.String("server"), Token: c.String("token")}
	if added.GetServer() == "" {
		return nil, clierr.MissingArg(c, "--server")
	}
	if strings.Contains(added.GetServer(), ",") && !strings.HasPrefix(added.GetServer(), "unix://") {
		return nil, clierr.Usage("give one node; the context learns the others", "a context has only one server")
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
			return nil, clierr.Usage("", "invalid server address %q", address)
		}
	}
	if file := c.String("ca"); file != "" {
		pem, err := os.ReadFile(file)
		if err != nil {
			return nil, clierr.Usage("", "read CA certificate: %s", err)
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
		if found, ok := client.FindContext(config, name); ok {
			client.Forget(found)
		}
		config.Contexts = slices.DeleteFunc(config.GetContexts(), func(entry *skeinv1.ClientContext) bool { return entry.GetName() == name })
		if config.GetCurrent() == name {
			config.Current = ""
		}
		fmt.Fprintf(s.Text(), "context %s removed\n", name)
	}
	return client.SaveConfig(config)
}
