package lab

import (
	"context"
	"fmt"
	"log/slog"
	"os"
	"slices"
	"strconv"
	"strings"

	"github.com/urfave/cli/v2"
)

// Command returns the "skeind lab" command.
func Command() *cli.Command {
	return &cli.Command{
		Name:  "lab",
		Usage: "run a test cluster on this host and inject failures",
		UsageText: `skeind lab up                      start a cluster of three nodes
skeind lab status                  show the nodes
skeind lab kill n2                 simulate a power loss
skeind lab start n2                power that node on again
skeind lab partition n1,n2 n3      split the network in two
skeind lab firewall n1 ufw         turn on a host firewall
skeind lab heal                    undo all injected failures
skeind lab disk n2 hang            make a disk hang (needs "up --disk 2G")
skeind lab exec n1 -- ss -tn       run a command in a node's network
skeind lab hosts up --image DIR    start empty hosts instead of nodes
skeind lab down                    delete the lab`,
		Subcommands: []*cli.Command{
			upCommand(), downCommand(), statusCommand(),
			nodeCommand("kill", "NODE", "simulate a power loss: disconnect a node and kill its processes", (*Lab).Kill),
			nodeCommand("stop", "NODE", "simulate an agent crash; the node's containers keep running", (*Lab).Stop),
			nodeCommand("start", "NODE", "power on a killed node, restart a stopped agent, or rejoin a removed node", (*Lab).Start),
			partitionCommand(), healCommand(), renumberCommand(), slowCommand(), starveCommand(), diskCommand(), execCommand(), forwardCommand(), serveDiskCommand(),
			filterCommand(), firewallCommand(), mtuCommand(), blackHoleCommand(), hostsCommand(),
		},
		Action: func(c *cli.Context) error {
			if c.Args().Present() {
				return usageError(`run "skeind lab --help" to list the commands`, `unknown command "lab %s"`, c.Args().First())
			}
			return cli.ShowSubcommandHelp(c)
		},
	}
}

func flags(extra ...cli.Flag) []cli.Flag {
	return append([]cli.Flag{&cli.StringFlag{Name: "name", Usage: "`NAME` of the lab", Value: defaultName}}, extra...)
}

// operands returns a command's positional arguments and applies any flags among them, as in "slow
// n1 --loss 5%". Arguments after "--" are returned unparsed.
func operands(c *cli.Context, minArgs, maxArgs int, usage string) ([]string, error) {
	var out []string
	args := c.Args().Slice()
	for i := 0; i < len(args); i++ {
		switch arg := args[i]; {
		case arg == "--":
			out = append(out, args[i:]...)
			i = len(args)
		case len(arg) > 1 && arg[0] == '-':
			name, value, inline := strings.Cut(strings.TrimLeft(arg, "-"), "=")
			if !inline && isBoolFlag(c.Command, name) {
				value = "true"
				inline = true
			}
			if !inline && i+1 < len(args) {
				i++
				value = args[i]
				inline = true
			}
			if !inline {
				return nil, usageError("", "flag %s needs a value", arg)
			}
			if err := c.Set(name, value); err != nil {
				return nil, usageError("see \"skeind "+commandPath(c)+" --help\"", "%s: %v", arg, err)
			}
		default:
			out = append(out, arg)
		}
	}
	if len(out) < minArgs || maxArgs >= 0 && len(out) > maxArgs {
		return nil, usageError("skeind "+commandPath(c)+" "+usage, "%s: wrong number of arguments", commandPath(c))
	}
	return out, nil
}

// commandPath returns the name of the running command, such as "lab up" or "lab hosts up".
func commandPath(c *cli.Context) string {
	if parent := c.Lineage()[1].Command; parent != nil && parent.Name == "hosts" {
		return "lab hosts " + c.Command.Name
	}
	return "lab " + c.Command.Name
}

func isBoolFlag(cmd *cli.Command, name string) bool {
	return slices.ContainsFunc(cmd.Flags, func(f cli.Flag) bool {
		b, ok := f.(*cli.BoolFlag)
		return ok && b != cli.HelpFlag && b.Name == name
	})
}

func upCommand() *cli.Command {
	return &cli.Command{
		Name: "up", Usage: "start a lab, or repair an existing one",
		Description: "A new lab stores its files in " + defaultStorageDir + ", or in the directory that\n" +
			storageVar + " names. They are mounted at " + rootDir + "/NAME.",
		Flags: append(flags(
			&cli.IntFlag{Name: "nodes", Usage: "`NUMBER` of nodes (default: 3, or the current number)"},
			&cli.IntFlag{Name: "port", Usage: "API `PORT` on 127.0.0.1 (default: 7380, or the current port)"},
			&cli.StringFlag{Name: "pod-network", Usage: "Pod network `MODE`, as in \"skeind run\""},
			&cli.BoolFlag{Name: "encrypt-pods", Usage: `encrypt Pod traffic, as in "skeind run"`},
			&cli.StringFlag{Name: "pod-cidr", Usage: "address `RANGE` of Pods, as in \"skeind run\""},
			&cli.StringFlag{Name: "service-cidr", Usage: "address `RANGE` of Services, as in \"skeind run\""},
			&cli.StringFlag{Name: "node-prefix", Usage: "name the nodes `PREFIX`1, PREFIX2, … (default: n)"},
			&cli.IntFlag{Name: "max-pods", Usage: "maximum `NUMBER` of Pods per node, as in \"skeind run\""},
			&cli.StringFlag{Name: "disk", Usage: "give each node a virtual disk of this `SIZE`, such as 2G, for use with \"lab disk\""},
		), environmentFlags()...),
		Action: func(c *cli.Context) error {
			if _, err := operands(c, 0, 0, "[--nodes 3] [--name default] [--port 7380] [--disk 2G] [--pod-network tunnel] [--encrypt-pods]"); err != nil {
				return err
			}
			o := Options{Name: c.String("name"), Nodes: c.Int("nodes"), Port: c.Int("port"), NodePrefix: c.String("node-prefix"), NAT: c.Bool("nat"), Out: os.Stderr}
			if c.IsSet("nodes") && o.Nodes < 1 || c.IsSet("port") && o.Port < 1 {
				return usageError("", "--nodes and --port must be at least 1")
			}
			var err error
			if o.Disk, err = parseSize(c.String("disk")); err != nil {
				return err
			}
			if o.Environment, err = environmentFromFlags(c); err != nil {
				return err
			}
			if mode := c.String("pod-network"); mode != "" {
				o.AgentFlags = append(o.AgentFlags, "--pod-network", mode)
			}
			if c.Bool("encrypt-pods") {
				o.AgentFlags = append(o.AgentFlags, "--encrypt-pods")
			}
			if c.IsSet("max-pods") {
				o.AgentFlags = append(o.AgentFlags, "--max-pods", c.String("max-pods"))
			}
			for _, name := range []string{"pod-cidr", "service-cidr"} {
				if c.IsSet(name) {
					o.InitFlags = append(o.InitFlags, "--"+name, c.String(name))
				}
			}
			if err := Up(c.Context, o); err != nil {
				return err
			}
			l, err := Load(o.Name)
			if err != nil {
				return err
			}
			fmt.Fprintln(os.Stderr, l.Summary())
			if err := l.show(os.Stdout); err != nil {
				return err
			}
			fmt.Fprint(os.Stderr, l.FirstSteps())
			return nil
		},
	}
}

func downCommand() *cli.Command {
	return &cli.Command{
		Name: "down", Usage: "delete a lab and all its processes, networks and files",
		Flags: flags(),
		Action: func(c *cli.Context) error {
			if _, err := operands(c, 0, 0, "[--name default]"); err != nil {
				return err
			}
			return Down(c.Context, c.String("name"), os.Stderr)
		},
	}
}

func statusCommand() *cli.Command {
	return &cli.Command{
		Name: "status", Usage: "show the nodes of a lab",
		Flags: flags(),
		Action: func(c *cli.Context) error {
			if _, err := operands(c, 0, 0, "[--name default]"); err != nil {
				return err
			}
			l, err := Load(c.String("name"))
			if err != nil {
				return err
			}
			return l.show(os.Stdout)
		},
	}
}

// withLock calls do with the lab locked.
func withLock(c *cli.Context, do func(*Lab) error) error {
	l, err := Open(c.Context, c.String("name"), os.Stderr)
	if err != nil {
		return err
	}
	defer func() { _ = l.Close() }()
	return do(l)
}

func nodeCommand(name, args, usage string, do func(*Lab, context.Context, string) error) *cli.Command {
	return &cli.Command{
		Name: name, ArgsUsage: args, Usage: usage, Flags: flags(),
		Action: func(c *cli.Context) error {
			nodes, err := operands(c, 1, 1, args)
			if err != nil {
				return err
			}
			return withLock(c, func(l *Lab) error { return do(l, c.Context, nodes[0]) })
		},
	}
}

func partitionCommand() *cli.Command {
	return &cli.Command{
		Name: "partition", ArgsUsage: "n1,n2 n3", Usage: "partition the network between groups of nodes",
		Flags: flags(),
		Action: func(c *cli.Context) error {
			args, err := operands(c, 2, -1, "n1,n2 n3")
			if err != nil {
				return err
			}
			var groups [][]string
			for _, a := range args {
				groups = append(groups, strings.Split(a, ","))
			}
			return withLock(c, func(l *Lab) error { return l.Partition(groups) })
		},
	}
}

func healCommand() *cli.Command {
	return &cli.Command{
		Name: "heal", Usage: `undo all injected failures and restore the settings given to "lab up"`,
		Flags: flags(),
		Action: func(c *cli.Context) error {
			if _, err := operands(c, 0, 0, "[--name default]"); err != nil {
				return err
			}
			return withLock(c, func(l *Lab) error { return l.Heal(c.Context) })
		},
	}
}

func renumberCommand() *cli.Command {
	return &cli.Command{
		Name: "renumber", Usage: "power cycle all nodes at once and change their addresses",
		Flags: flags(),
		Action: func(c *cli.Context) error {
			if _, err := operands(c, 0, 0, "[--name default]"); err != nil {
				return err
			}
			return withLock(c, func(l *Lab) error { return l.Renumber(c.Context) })
		},
	}
}

func slowCommand() *cli.Command {
	return &cli.Command{
		Name: "slow", ArgsUsage: "NODE", Usage: "add packet loss or delay to a node's link, in both directions",
		Flags: flags(
			&cli.StringFlag{Name: "loss", Usage: "`PERCENT` of packets to drop, such as 5%", Value: "0%"},
			&cli.DurationFlag{Name: "delay", Usage: "`DURATION` to delay each packet, such as 50ms; requires a kernel with netem"},
		),
		Action: func(c *cli.Context) error {
			nodes, err := operands(c, 1, 1, "NODE --loss 5% [--delay 50ms]")
			if err != nil {
				return err
			}
			if !c.IsSet("loss") && !c.IsSet("delay") {
				return usageError("skeind lab slow "+nodes[0]+" --loss 5%", "lab slow: specify --loss, --delay or both")
			}
			loss, err := parsePercent(c.String("loss"))
			if err != nil {
				return err
			}
			delay := c.Duration("delay")
			if delay < 0 || delay > maxDelay {
				return usageError("for example --delay 50ms", "invalid --delay %v: must be 0 to %v", delay, maxDelay)
			}
			return withLock(c, func(l *Lab) error { return l.Slow(nodes[0], loss, delay) })
		},
	}
}

func diskCommand() *cli.Command {
	const usage = "NODE full|slow|hang|ro|heal [--delay 150ms]"
	return &cli.Command{
		Name: "disk", ArgsUsage: usage, Usage: `inject or clear a disk fault (needs "up --disk")`,
		Flags: flags(&cli.DurationFlag{Name: "delay", Usage: "`DURATION` of each flush on a slow disk; syncing a file takes two to four flushes", Value: slowFlush}),
		Action: func(c *cli.Context) error {
			args, err := operands(c, 2, 2, usage)
			if err != nil {
				return err
			}
			delay := c.Duration("delay")
			if delay < 0 || delay > maxDelay {
				return usageError("for example --delay 150ms", "invalid --delay %v: must be 0 to %v", delay, maxDelay)
			}
			return withLock(c, func(l *Lab) error { return l.SetDisk(c.Context, args[0], DiskState(args[1]), delay) })
		},
	}
}

func serveDiskCommand() *cli.Command {
	return &cli.Command{
		Name: "serve-disk", Hidden: true, Usage: "serve a node's virtual disk",
		Action: func(c *cli.Context) error {
			if c.NArg() != 3 {
				return usageError("", "lab serve-disk: wrong number of arguments")
			}
			return ServeDisk(c.Args().Get(0), c.Args().Get(1), c.Args().Get(2))
		},
	}
}

// parseSize parses a size such as 256M or 1G. It returns 0 for "".
func parseSize(text string) (int64, error) {
	if text == "" {
		return 0, nil
	}
	unit := map[byte]int64{'M': 1 << 20, 'G': 1 << 30}[text[len(text)-1]]
	n, err := strconv.ParseInt(text[:len(text)-1], 10, 32)
	if err != nil || unit == 0 || n*unit < minDiskSize || n*unit > 64<<30 {
		return 0, usageError("for example --disk 2G", "invalid --disk %s: must be 64M to 64G", text)
	}
	return n * unit, nil
}

func execCommand() *cli.Command {
	return &cli.Command{
		Name: "exec", ArgsUsage: "NODE -- CMD", Usage: "run a command inside a node's network namespace",
		Flags: flags(),
		Action: func(c *cli.Context) error {
			const usage = "NODE -- CMD"
			args, err := operands(c, 3, -1, usage)
			if err != nil {
				return err
			}
			if args[1] != "--" {
				return usageError("skeind lab exec "+usage, `lab exec: missing "--" before the command`)
			}
			l, err := Load(c.String("name"))
			if err != nil {
				return err
			}
			return l.Exec(args[0], args[2:], os.Environ())
		},
	}
}

func forwardCommand() *cli.Command {
	return &cli.Command{
		Name: "forward", Hidden: true, Usage: "forward connections from the host's loopback interface to a lab",
		Flags: flags(&cli.IntFlag{Name: "port", Required: true}),
		Action: func(c *cli.Context) error {
			return Forward(c.Context, c.String("name"), c.Int("port"), slog.New(slog.NewTextHandler(os.Stderr, nil)))
		},
	}
}
