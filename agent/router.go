package agent

import (
	"context"
	"errors"
	"fmt"
	"path/filepath"

	"github.com/skein-dev/skein/agent/network/routing"
	"github.com/skein-dev/skein/agent/network/routing/ports"
	"github.com/skein-dev/skein/agent/object/core"
	"github.com/skein-dev/skein/agent/observe/metrics"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
	"github.com/skein-dev/skein/runtime/router/process"
)

// routerSecretsFile is the file in the data directory that holds the router's Secrets, encrypted.
const routerSecretsFile = "router-secrets"

// routerPortsFile is the file in the data directory that lists the programs that listen on the
// router's ports.
const routerPortsFile = "router-ports"

// A RouterProcess runs the HTTP router. The real implementation is process.Supervisor.
type RouterProcess interface {
	routing.Process
	Run(ctx context.Context) error
	// Stop terminates the router of a removed node.
	Stop(ctx context.Context) error
}

// routerConfig returns the configuration of the router's supervisor.
func routerConfig(cfg Config) process.Config {
	return process.Config{
		Dir: process.Dir(cfg.DataDir), CgroupParent: cfg.CgroupParent, Logger: cfg.Logger.With("component", "router"),
	}
}

// openRouting creates the router's supervisor and the component that configures it. Neither starts
// a process or a stream until there is a Site.
func (a *Agent) openRouting() error {
	key, err := a.id.LocalKey()
	if err != nil {
		return fmt.Errorf("derive the encryption key for router Secrets: %w", err)
	}
	supervisor := routerConfig(a.cfg)
	supervisor.OnWait = a.dataplane.WakeBackend
	a.router = a.cfg.Host.Router(supervisor)
	a.routing = routing.New(routing.Config{
		Node: a.cfg.Name, Store: a.replica.Store(), Process: a.router, Endpoints: a.dataplane, Network: routing.PlannedNetwork{Planner: a.routerPorts},
		FollowSecrets: a.cluster.FollowRouterSecrets, SecretsFile: filepath.Join(a.cfg.DataDir, routerSecretsFile), Key: key,
		Write: a.disk.Do, Now: a.cfg.Host.Now, Logger: a.log,
	})
	return nil
}

// routerMetrics returns the state of this node's router, or nil if it should not run.
func (a *Agent) routerMetrics(ctx context.Context) *metrics.Router {
	status, err := a.routing.Status(ctx, &skeinv1.RouterStatusRequest{})
	if err != nil || status.GetReason() == "" || status.GetReason() == core.ReasonRouterExcluded {
		return nil
	}
	out := &metrics.Router{Ready: status.GetReady(), Restarts: a.router.Status().Restarts}
	out.Stats, out.Err = a.routerStats(ctx)
	return out
}

// routerLogs reads a log of this node's router.
func (a *Agent) routerLogs(ctx context.Context, req *skeinv1.RouterLogsRequest, send func(lines []byte) error) error {
	log := process.RouterLog
	if req.GetAccess() {
		log = process.AccessLog
	}
	opt := process.LogOptions{Tail: int(req.GetTailLines()), Follow: req.GetFollow()}
	return process.ReadLog(ctx, process.Dir(a.cfg.DataDir), log, opt, send)
}

// newRouterPorts returns the component that decides where the router listens.
func (a *Agent) newRouterPorts(plane DataPlane) *ports.Planner {
	return ports.New(ports.Config{
		Node: a.cfg.Name, Address: a.cfg.Advertise.Addr(), Store: a.replica.Store(), Ready: a.dataplane.Initialized(),
		File: filepath.Join(a.cfg.DataDir, routerPortsFile), PortUsers: plane.PortUsers, IPv6: plane.IPv6, Firewall: plane.Firewall,
		NodeIPs: a.dataplane.NodeIPs, Pods: a.ranges.Pods(), Logger: a.log.With("component", "routing"),
	})
}

// removeRouter stops the router of a removed node and deletes its Secrets.
func removeRouter(ctx context.Context, cfg Config, router RouterProcess) error {
	return errors.Join(router.Stop(ctx), routing.RemoveSecrets(filepath.Join(cfg.DataDir, routerSecretsFile)))
}
