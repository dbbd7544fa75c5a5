package agent

import (
	"context"
	"fmt"

	"github.com/skein-dev/skein/agent/node/dockerguard"
)

// newDockerGuard returns the guard of the projects that have moved from Docker. It calls a.node only
// once it runs.
func (a *Agent) newDockerGuard() *dockerguard.Guard {
	guard := dockerguard.New(dockerguard.Config{
		Node: a.cfg.Name, Replica: a.replica, Host: a.cfg.Host.Docker, Report: a.api.DockerProjects.Report, Now: a.cfg.Host.Now, Logger: a.log,
		Runs: func(ctx context.Context, namespace string) bool { return a.node.RunsNamespace(ctx, namespace) },
		Wake: func(namespace string) { a.node.WakeNamespace(namespace) },
	})
	a.api.DockerProjects.Guard = dockerNode{Guard: guard, agent: a}
	a.api.DockerProjects.JudgeMove = a.leader.JudgeMove
	return guard
}

type dockerNode struct {
	*dockerguard.Guard
	agent *Agent
}

// Await also waits for the data plane, which frees the ports of a project that leaves skein.
func (n dockerNode) Await(ctx context.Context, version uint64, namespaces []string) error {
	if err := n.Guard.Await(ctx, version, namespaces); err != nil {
		return err
	}
	if err := n.agent.dataplane.AwaitIndex(ctx, version); err != nil {
		return fmt.Errorf("update the network: %w", err)
	}
	if err := n.agent.dataplane.SyncRelay(); err != nil {
		return fmt.Errorf("update the ports on 127.0.0.1 and IPv6 addresses: %w", err)
	}
	return nil
}
