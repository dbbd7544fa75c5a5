package lab

import (
	"context"
	"fmt"
	"os"

	"github.com/urfave/cli/v2"
)

func hostsCommand() *cli.Command {
	return &cli.Command{
		Name: "hosts", Usage: "run empty hosts with systemd and OpenSSH, to rehearse installations and upgrades",
		UsageText: `skeind lab hosts up --image DIR     start the hosts h1, h2 and h3
skeind lab hosts exec -- ssh h1     run a command on the workstation
skeind lab hosts kill h2            cut the power
skeind lab hosts start h2           power a host on
skeind lab down                     delete the lab`,
		Subcommands: []*cli.Command{
			hostsUpCommand(), workstationCommand(),
			nodeCommand("kill", "HOST", "cut a host's power", (*Lab).KillHost),
			nodeCommand("start", "HOST", "power a host on and wait until it has booted", (*Lab).StartHost),
			hostProcessCommand("supervise", (*Lab).superviseHost),
			hostProcessCommand("boot", func(l *Lab, _ context.Context, name string) error { return l.bootHost(name) }),
		},
		Action: func(c *cli.Context) error {
			if c.Args().Present() {
				return usageError(`run "skeind lab hosts --help" to list the commands`, `unknown command "lab hosts %s"`, c.Args().First())
			}
			return cli.ShowSubcommandHelp(c)
		},
	}
}

func hostsUpCommand() *cli.Command {
	return &cli.Command{
		Name: "up", Usage: "start a lab of hosts, or add hosts to it",
		Flags: flags(
			&cli.StringFlag{Name: "image", Usage: "`DIR` with the hosts' root file system, from \"make hosts-image\""},
			&cli.IntFlag{Name: "hosts", Usage: "`NUMBER` of hosts (default: 3, or the current number)"},
			&cli.BoolFlag{Name: "private", Usage: "also connect the hosts by a private network"},
			&cli.BoolFlag{Name: "visitors", Usage: "add IPv6, a neighbor on the hosts' link, and a public visitor behind a router"},
			&cli.StringFlag{Name: "disk", Usage: "give each host a virtual disk of this `SIZE`, such as 4G, which loses unsynced writes in a power cut"},
		),
		Action: func(c *cli.Context) error {
			if _, err := operands(c, 0, 0, "--image DIR [--hosts 3] [--private] [--visitors] [--disk 4G] [--name default]"); err != nil {
				return err
			}
			o := HostOptions{
				Name: c.String("name"), Hosts: c.Int("hosts"), Image: c.String("image"),
				Private: c.Bool("private"), Visitors: c.Bool("visitors"), Out: os.Stderr,
			}
			if c.IsSet("hosts") && o.Hosts < 1 {
				return usageError("", "--hosts must be at least 1")
			}
			var err error
			if o.Disk, err = parseSize(c.String("disk")); err != nil {
				return err
			}
			if err := UpHosts(c.Context, o); err != nil {
				return err
			}
			l, err := Load(o.Name)
			if err != nil {
				return err
			}
			if err := l.showHosts(os.Stdout); err != nil {
				return err
			}
			fmt.Fprintf(os.Stderr, "\nTry:\n  skeind lab hosts exec%s -- ssh h1\n", l.nameFlag())
			return nil
		},
	}
}

func workstationCommand() *cli.Command {
	return &cli.Command{
		Name: "exec", ArgsUsage: "-- CMD", Usage: "run a command on the workstation, from which ssh and skein reach the hosts",
		Flags: flags(),
		Action: func(c *cli.Context) error {
			if !c.Args().Present() {
				return usageError("skeind lab hosts exec -- ssh h1", "lab hosts exec: missing command")
			}
			l, err := Load(c.String("name"))
			if err != nil {
				return err
			}
			return l.ExecOnWorkstation(c.Args().Slice())
		},
	}
}

// hostProcessCommand returns the command of one of a host's own processes. They run without the
// lab's lock.
func hostProcessCommand(name string, do func(*Lab, context.Context, string) error) *cli.Command {
	return &cli.Command{
		Name: name, Hidden: true, Usage: name + " a host", Flags: flags(),
		Action: func(c *cli.Context) error {
			l, err := Load(c.String("name"))
			if err != nil {
				return err
			}
			return do(l, c.Context, c.Args().First())
		},
	}
}
