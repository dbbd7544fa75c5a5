package agent

import (
	"context"
	"io"
	"path/filepath"
	"runtime"

	leadermaintenance "github.com/skein-dev/skein/agent/leader/maintenance"
	"github.com/skein-dev/skein/agent/node/maintenance"
	"github.com/skein-dev/skein/agent/object/cluster"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

// An Installer replaces the node's build.
type Installer = maintenance.Installer

// newMaintenanceHost creates this node's part of rolling upgrades and reboots.
func (a *Agent) newMaintenanceHost(bootID string) *maintenance.Host {
	return maintenance.New(maintenance.Config{
		Name: a.cfg.Name, Dir: filepath.Join(a.cfg.DataDir, "maintenance"), Version: a.cfg.Version, Format: a.cfg.Format, Arch: runtime.GOARCH, BootID: bootID,
		Reboot: a.cfg.Host.Reboot, RebootRequired: a.cfg.Host.RebootRequired, Installer: a.cfg.Host.Installer, ForbidUpgrades: a.cfg.ForbidUpgrades, Logger: a.log,
		MirrorProcess: mirrorProcess{a},
		Fetch: func(ctx context.Context, node, checksum string) (io.ReadCloser, error) {
			return a.api.Maintenance.FetchPackage(ctx, node, checksum)
		},
	})
}

// mirrorProcess joins the supervisor of mirrored volumes and the node, which are created after the
// maintenance host.
type mirrorProcess struct{ agent *Agent }

func (p mirrorProcess) Old() (version string, known bool) {
	if p.agent.mirrors == nil {
		return "", true
	}
	return p.agent.mirrors.OldProcess()
}

func (p mirrorProcess) Replace(ctx context.Context) error {
	return p.agent.node.WithoutMirrorUsers(ctx, p.agent.mirrors.ReplaceProcess)
}

// maintainedCluster lets the leader reach the hosts through the API server, which is created after
// the leader.
type maintainedCluster struct{ agent *Agent }

func (c maintainedCluster) Observe(ctx context.Context, op *cluster.Operation) (*leadermaintenance.Observation, error) {
	return c.agent.api.Maintenance.Observe(ctx, op)
}

func (c maintainedCluster) Command(ctx context.Context, node string, command *skeinv1.HostCommand) error {
	return c.agent.api.Maintenance.Command(ctx, node, command)
}

func (c maintainedCluster) StepDown(ctx context.Context) error {
	return c.agent.api.Maintenance.StepDown(ctx)
}
