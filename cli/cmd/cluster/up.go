package cluster

import (
	"net/netip"

	"github.com/urfave/cli/v2"

	"github.com/skein-dev/skein/cli/internal/clierr"
	"github.com/skein-dev/skein/cli/internal/cmdutil"
	"github.com/skein-dev/skein/cli/internal/provision"
	"github.com/skein-dev/skein/cli/internal/release"
)

func upCommand(s *cmdutil.Session) *cli.Command {
	flags := append(release.Flags(),
		&cli.StringFlag{Name: "name", Usage: "save the context as `NAME` (default: the cluster's existing context, or \"default\")"},
		&cli.StringFlag{Name: "network", Usage: "connect new nodes through their addresses in `RANGE` (default: a private network if there is one)"},
		&cli.BoolFlag{Name: "encrypt-pods", Usage: "encrypt a new cluster's Pod traffic (default: only on a public network)"},
		&cli.StringFlag{Name: "pod-cidr", Usage: "address `RANGE` of a new cluster's Pods"},
		&cli.StringFlag{Name: "service-cidr", Usage: "address `RANGE` of a new cluster's Services"},
		&cli.BoolFlag{Name: "allow-cidr-overlap", Usage: "accept new hosts whose networks overlap the Pod or Service range"},
		&cli.BoolFlag{Name: "skip-firewall", Usage: "change no firewall rules, because you manage them yourself"},
		&cli.BoolFlag{Name: "apply-firewall", Usage: "make your firewall rules apply to the published ports of nodes that 0.7.0 or earlier installed"},
		&cli.BoolFlag{Name: "no-mirror", Usage: "give a new cluster plain directories as volumes, and do not suggest mirrors"},
		&cli.StringSliceFlag{Name: "set", Usage: "add `VARIABLE=VALUE` to /etc/default/skein on new nodes; may be repeated"},
	)
	return &cli.Command{
		Name: "up", ArgsUsage: "[USER@]HOST[:PORT]…", Usage: "create, extend, repair or upgrade a cluster over SSH",
		UsageText: `skein cluster up root@a root@b root@c
skein cluster up localhost          use this server, without SSH
skein cluster up root@a root@d      add d to the cluster of a
skein cluster up a b c --dry-run    only check and show the plan
skein cluster up a b c --package skein_0.4.0_amd64.deb
skein cluster up a b c --package ./release --signed-by release.pub`,
		Description: "The command checks every host, shows its plan and asks for confirmation. It then installs skein, " +
			"opens the hosts' firewalls, forms the cluster, tests the network, and saves a context and a kubeconfig. " +
			"A new cluster mirrors its volumes by default; on one host they have one copy, and on two they are directories. " +
			"For an existing cluster, the command waits for new mirrors, and reports what would survive the loss of a node. " +
			"The command uses your ssh program and configuration, and sudo unless you log in as root. It is safe to run it again.",
		Flags:  append(flags, hostFlags()...),
		Action: s.Action(runUp),
	}
}

// hostFlags returns the flags of the commands that log in to hosts.
func hostFlags() []cli.Flag {
	return []cli.Flag{
		&cli.StringFlag{Name: "ssh-config", Aliases: []string{"F"}, Usage: "read the SSH configuration from `FILE`"},
		&cli.StringSliceFlag{Name: "identity", Aliases: []string{"i"}, Usage: "log in with the private key in `FILE`"},
		&cli.StringSliceFlag{Name: "ssh-option", Aliases: []string{"o"}, Usage: "pass `OPTION` to ssh, such as ProxyJump=bastion; may be repeated"},
		&cli.BoolFlag{Name: "yes", Aliases: []string{"y"}, Usage: "do not ask for confirmation"},
		&cli.BoolFlag{Name: "dry-run", Usage: "show the plan without changing anything"},
	}
}

func hostOptions(c *cli.Context) provision.Options {
	opt := provision.Options{Yes: c.Bool("yes"), DryRun: c.Bool("dry-run")}
	if file := c.String("ssh-config"); file != "" {
		opt.SSHArgs = append(opt.SSHArgs, "-F", file)
	}
	for _, file := range c.StringSlice("identity") {
		opt.SSHArgs = append(opt.SSHArgs, "-i", file)
	}
	for _, option := range c.StringSlice("ssh-option") {
		opt.SSHArgs = append(opt.SSHArgs, "-o", option)
	}
	return opt
}

func runUp(s *cmdutil.Session, c *cli.Context) error {
	if !c.Args().Present() {
		return clierr.MissingArg(c, "a host")
	}
	packages, err := release.OptionsFrom(c)
	if err != nil {
		return err
	}

	opt := provision.UpOptions{Options: hostOptions(c), Package: packages}
	opt.Context = c.String("name")
	if opt.Context == "" {
		opt.Context = c.String("context")
	}
	if c.IsSet("encrypt-pods") {
		opt.Encrypt = new(c.Bool("encrypt-pods"))
	}
	for flag, p := range map[string]*netip.Prefix{"network": &opt.Network, "pod-cidr": &opt.Ranges.Pods, "service-cidr": &opt.Ranges.Services} {
		if err := p.UnmarshalText([]byte(c.String(flag))); err != nil || p.Addr().Is6() {
			return clierr.Usage("", "invalid --%s %q: expected an IPv4 range, such as 172.28.0.0/16", flag, c.String(flag))
		}
	}
	if opt.Settings, err = provision.ParseSettings(c.StringSlice("set")); err != nil {
		return err
	}
	if c.Bool("allow-cidr-overlap") {
		opt.Settings["SKEIN_ALLOW_CIDR_OVERLAP"] = "true"
	}
	opt.SkipFirewall = c.Bool("skip-firewall")
	opt.ApplyFirewall = c.Bool("apply-firewall")
	if opt.SkipFirewall && opt.ApplyFirewall {
		return clierr.Usage("", "--apply-firewall and --skip-firewall cannot be combined")
	}
	opt.NoMirror = c.Bool("no-mirror")
	return provision.Up(c.Context, s, c.Args().Slice(), opt)
}
