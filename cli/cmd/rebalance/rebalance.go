// Package rebalance implements the rebalance command.
package rebalance

import (
	"github.com/urfave/cli/v2"

	"github.com/skein-dev/skein/cli/internal/client"
	"github.com/skein-dev/skein/cli/internal/clierr"
	"github.com/skein-dev/skein/cli/internal/cmdutil"
	"github.com/skein-dev/skein/cli/internal/rebalance"
	"github.com/skein-dev/skein/cli/internal/target"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

// NewCommand returns the rebalance command.
func NewCommand(s *cmdutil.Session) *cli.Command {
	return &cli.Command{
		Name: "rebalance", Category: cmdutil.GroupNodes, ArgsUsage: "[KIND/NAME…]", Usage: "spread Pods across the nodes again",
		Description: "Each replacement is available before the old Pod stops, except that replicas with mirrored " +
			"volumes restart one at a time on their mirrors' nodes. Other Pods that must stop first, or " +
			"whose data would have to be copied, stay. Without -n or names, it covers all namespaces.",
		UsageText: `skein rebalance
skein rebalance --dry-run  list the moves
skein rebalance -n shop
skein rebalance deploy/web
skein rebalance --with-volumes`,
		Flags: []cli.Flag{
			&cli.BoolFlag{Name: "dry-run", Usage: "list the moves without making them"},
			&cli.BoolFlag{Name: "with-volumes", Usage: "also move whole services to the nodes of their mirrors; each is down while it restarts"},
			&cli.BoolFlag{Name: "all-namespaces", Aliases: []string{"A"}, Usage: "include all namespaces, even with -n"},
			&cli.StringFlag{Name: "timeout", Value: "5m", Usage: "cancel a move if its replacement is not available after `DURATION`; 0 waits forever"},
		},
		Action: s.Action(run),
	}
}

func run(s *cmdutil.Session, c *cli.Context) error {
	timeout, err := cmdutil.ParseDuration("--timeout", c.String("timeout"))
	if err != nil {
		return err
	}
	if timeout == 0 {
		timeout = cmdutil.NoTimeout
	}
	req := &skeinv1.RebalanceRequest{DryRun: c.Bool("dry-run"), WithVolumes: c.Bool("with-volumes"), MoveTimeoutMs: max(timeout.Milliseconds(), 1)}
	cluster, err := selectWorkloads(s, c, req)
	if err != nil {
		return err
	}
	return rebalance.Run(c.Context, s, cluster, req)
}

// selectWorkloads connects to the cluster, and adds the namespace or the named workloads to req.
func selectWorkloads(s *cmdutil.Session, c *cli.Context, req *skeinv1.RebalanceRequest) (*client.Cluster, error) {
	all := c.Bool("all-namespaces")
	if c.Args().Present() && all {
		return nil, clierr.Usage("usage: "+clierr.UsageLine(c.Command), "names and --all-namespaces cannot be used together")
	}
	if c.Args().Present() {
		set, err := target.ResolveServices(s, c, c.Args().Slice())
		if err != nil {
			return nil, err
		}
		req.Workloads = set.Refs
		return set.Cluster, nil
	}
	cluster, err := s.Connect(c)
	if err == nil && c.IsSet("namespace") && !all {
		req.Namespace = cluster.Namespace
	}
	return cluster, err
}
