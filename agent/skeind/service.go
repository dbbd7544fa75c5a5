package main

import (
	"cmp"
	"context"
	_ "embed"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"time"

	"github.com/urfave/cli/v2"

	"github.com/skein-dev/skein/agent"
	"github.com/skein-dev/skein/agent/auth/identity"
	"github.com/skein-dev/skein/agent/cluster/bootstrap"
	"github.com/skein-dev/skein/runtime/shim"
)

// unit is the systemd unit file.
//
//go:embed skein.service
var unit string

const unitPath = "/usr/local/bin/skeind" // the path of skeind as written in the embedded unit

func unitCommand() *cli.Command {
	return &cli.Command{
		Name:      "unit",
		Usage:     "print the systemd unit for this binary",
		UsageText: "skeind unit > /etc/systemd/system/skein.service",
		Action: func(c *cli.Context) error {
			self, err := os.Executable()
			if err != nil {
				return fmt.Errorf("locate the skeind binary: %w", err)
			}
			_, err = fmt.Fprint(c.App.Writer, unitFor(self))
			return err
		},
	}
}

// unitFor returns the unit for the binary at the given path.
func unitFor(program string) string { return strings.ReplaceAll(unit, unitPath, program) }

// reloadTimeout limits how long a new agent may take to start serving.
const reloadTimeout = 2 * time.Minute

func reloadCommand() *cli.Command {
	return &cli.Command{
		Name:  "reload",
		Usage: "switch to a new skeind binary without stopping containers",
		UsageText: `skeind reload
skeind reload --data-dir /srv/skein
# Under systemd:
systemctl reload skein`,
		Description: "Replace the skeind binary first. The command returns when the cluster reports the node as " +
			"ready, so you can upgrade nodes one after another.",
		Flags: []cli.Flag{
			&cli.StringFlag{Name: "data-dir", Value: "/var/lib/skein", Usage: "`DIR` where the agent stores its state", EnvVars: []string{"SKEIN_DATA_DIR"}},
			&cli.StringFlag{Name: "socket", Value: "/run/skein/skein.sock", Usage: "`PATH` of the agent's socket; ignored if the agent was started with --socket", EnvVars: []string{"SKEIN_SOCKET"}},
		},
		Action: func(c *cli.Context) error {
			ctx, stop := context.WithTimeout(c.Context, reloadTimeout)
			defer stop()
			dir := shim.Dir(filepath.Join(c.String("data-dir"), "keeper"))
			if err := reload(ctx, dir); err != nil {
				return err
			}
			id, err := identity.Load(bootstrap.IdentityDir(c.String("data-dir")))
			if err != nil {
				return err
			}
			socket := c.String("socket")
			if args, err := dir.ReloadArgs(); err == nil {
				socket = cmp.Or(socketFromArgs(args), socket)
			}
			waitNodeReady(ctx, dialSocket(socket), id.Name(), c.App.ErrWriter)
			return nil
		},
	}
}

// reload replaces the shim and the agent. It first checks, while the old build is still running,
// that the new build accepts the current settings.
func reload(ctx context.Context, dir shim.Dir) error {
	argv, err := dir.ReloadArgs()
	if err != nil {
		return &agent.UsageError{Text: "no agent to reload: " + err.Error(), Hint: "start it with \"skeind run\""}
	}
	check := exec.CommandContext(ctx, argv[0], append(argv[1:], "--check")...)
	if out, err := check.CombinedOutput(); err != nil {
		return fmt.Errorf("%s would fail to start; nothing was changed: %w\n%s", argv[0], err, strings.TrimSpace(string(out)))
	}
	return dir.Replace(ctx)
}
