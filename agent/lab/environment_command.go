package lab

import (
	"strings"

	"github.com/urfave/cli/v2"
)

// environmentFlags are the flags of "lab up" that set the environment of all nodes.
func environmentFlags() []cli.Flag {
	return []cli.Flag{
		&cli.BoolFlag{Name: "filter", Usage: "drop packets whose source or destination is not a node address, as a cloud subnet does"},
		&cli.StringFlag{Name: "firewall", Usage: "enable a `LIST` of host firewalls on every node: any of ufw, firewalld and docker, or none"},
		&cli.StringFlag{Name: "mtu", Usage: "MTU of every node's interface in `BYTES`, or off"},
		&cli.StringFlag{Name: "blackhole", Usage: "silently drop packets larger than `BYTES`, or off"},
		&cli.BoolFlag{Name: "nat", Usage: "put each node behind 1:1 NAT"},
	}
}

// environmentFromFlags returns a function that applies the environment flags that the user set.
func environmentFromFlags(c *cli.Context) (func(*Environment), error) {
	var given Environment
	var err error
	if c.IsSet("firewall") {
		if given.Firewalls, err = parseFirewalls(c.String("firewall")); err != nil {
			return nil, err
		}
	}
	if c.IsSet("mtu") {
		if given.MTU, err = parseMTU(c.String("mtu")); err != nil {
			return nil, err
		}
	}
	if c.IsSet("blackhole") {
		if given.BlackHole.Above, err = parseMTU(c.String("blackhole")); err != nil {
			return nil, err
		}
	}
	return func(e *Environment) {
		if c.IsSet("filter") {
			e.Filter = c.Bool("filter")
		}
		if c.IsSet("firewall") {
			e.Firewalls = given.Firewalls
		}
		if c.IsSet("mtu") {
			e.MTU = given.MTU
		}
		if c.IsSet("blackhole") {
			e.BlackHole = given.BlackHole
		}
	}, nil
}

// editEnvironment applies edit to nodes, which is a comma-separated list or "all".
func editEnvironment(c *cli.Context, nodes string, edit func(*Environment)) error {
	var names []string
	if nodes != "all" {
		names = strings.Split(nodes, ",")
	}
	return withLock(c, func(l *Lab) error { return l.SetEnvironment(c.Context, names, edit) })
}

func filterCommand() *cli.Command {
	const usage = "on|off"
	return &cli.Command{
		Name: "filter", ArgsUsage: usage, Flags: flags(),
		Usage: "drop packets with non-node addresses, as a cloud subnet does",
		Action: func(c *cli.Context) error {
			args, err := operands(c, 1, 1, usage)
			if err != nil {
				return err
			}
			if args[0] != "on" && args[0] != "off" {
				return usageError("skeind lab filter on", "lab filter: expected on or off, got %q", args[0])
			}
			return editEnvironment(c, "all", func(e *Environment) { e.Filter = args[0] == "on" })
		},
	}
}

func firewallCommand() *cli.Command {
	const usage = "n1,n2|all ufw,firewalld,docker|none"
	return &cli.Command{
		Name: "firewall", ArgsUsage: usage, Flags: flags(),
		Usage: "load ufw, firewalld (both with skein's ports open) or Docker rules",
		Action: func(c *cli.Context) error {
			args, err := operands(c, 2, 2, usage)
			if err != nil {
				return err
			}
			firewalls, err := parseFirewalls(args[1])
			if err != nil {
				return err
			}
			return editEnvironment(c, args[0], func(e *Environment) { e.Firewalls = firewalls })
		},
	}
}

func mtuCommand() *cli.Command {
	const usage = "n1,n2|all BYTES|off"
	return &cli.Command{
		Name: "mtu", ArgsUsage: usage, Flags: flags(),
		Usage: "set the MTU of nodes' interfaces",
		Action: func(c *cli.Context) error {
			args, err := operands(c, 2, 2, usage)
			if err != nil {
				return err
			}
			mtu, err := parseMTU(args[1])
			if err != nil {
				return err
			}
			return editEnvironment(c, args[0], func(e *Environment) { e.MTU = mtu })
		},
	}
}

func blackHoleCommand() *cli.Command {
	const usage = "n1,n2|all BYTES|off [--agents]"
	return &cli.Command{
		Name: "blackhole", ArgsUsage: usage,
		Usage: "silently drop large packets to and from nodes",
		Flags: flags(&cli.BoolFlag{Name: "agents", Usage: "also drop large packets on TCP connections between agents"}),
		Action: func(c *cli.Context) error {
			args, err := operands(c, 2, 2, usage)
			if err != nil {
				return err
			}
			size, err := parseMTU(args[1])
			if err != nil {
				return err
			}
			hole := BlackHole{Above: size, Agents: size > 0 && c.Bool("agents")}
			return editEnvironment(c, args[0], func(e *Environment) { e.BlackHole = hole })
		},
	}
}
