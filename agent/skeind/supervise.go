package main

import (
	"context"
	"errors"
	"os"

	"github.com/urfave/cli/v2"

	"github.com/skein-dev/skein/agent"
	"github.com/skein-dev/skein/agent/auth/identity"
	"github.com/skein-dev/skein/agent/cluster/bootstrap"
	"github.com/skein-dev/skein/agent/node/dockerguard"
	"github.com/skein-dev/skein/agent/object/core"
	"github.com/skein-dev/skein/agent/volume/dockervolume/view"
	"github.com/skein-dev/skein/internal/docker/dockerengine"
	"github.com/skein-dev/skein/runtime/install"
	"github.com/skein-dev/skein/runtime/shim"
)

// allowHostActions lets the agent reboot its host, upgrade itself and use Docker, if it is the host's
// systemd service. Any other agent, such as that of a lab, shares its host and refuses all three.
func allowHostActions(cfg *agent.Config) error {
	system, isService := install.ServiceSystem()
	if !isService {
		return nil
	}
	self, err := os.Executable()
	if err != nil {
		return err
	}
	cfg.Host.Docker = dockerguard.Local{Socket: dockerengine.DefaultSocket, BootUnit: dockerguard.BootUnit{Dir: system.UnitDir, DataDir: cfg.DataDir}}
	cfg.Host.Views = view.Host{UnitDir: system.UnitDir}
	cfg.Host.Reboot = system.Reboot
	cfg.Host.RebootRequired = install.NewRebootCheck(system, "/").Required
	cfg.Host.Installer = install.New(install.Config{
		System: system, Program: self, Version: cfg.Version, Args: os.Args[2:], DataDir: cfg.DataDir, ShimDir: cfg.ShimDir, Socket: cfg.Socket,
	})
	return nil
}

func superviseCommand() *cli.Command {
	return &cli.Command{
		Name: install.SuperviseCommand, Hidden: true,
		Usage: "install a staged upgrade, and revert it if it fails; used by the agent",
		Action: func(c *cli.Context) error {
			system, isService := install.SupervisorSystem()
			if !isService || c.NArg() != 1 {
				return &agent.UsageError{Text: "only the agent runs this command", Hint: `use "skein cluster upgrade"`}
			}
			log, err := logger("info", "text")
			if err != nil {
				return err
			}
			supervisor := install.Supervisor{System: system, Dir: c.Args().First(), Service: supervisedAgent, Logger: log}
			return supervisor.Run(c.Context)
		},
	}
}

func supervisedAgent(dataDir, shimDir, socket string) install.Service {
	client := dialSocket(socket)
	return &install.ShimService{Dir: shim.Dir(shimDir), Probe: func(ctx context.Context, version string) error {
		id, err := identity.Load(bootstrap.IdentityDir(dataDir))
		if err != nil {
			return err
		}
		switch node, err := currentNode(ctx, client, id.Name()); {
		case err != nil:
			return err
		case core.NodeStatus(node) != "Ready":
			return errors.New("its status is " + core.NodeStatus(node))
		case node.Status.NodeInfo.KubeletVersion != version:
			return errors.New("it has not reported to the leader")
		}
		return nil
	}}
}
