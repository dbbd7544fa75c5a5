package cluster

import (
	"cmp"
	"crypto/rand"
	"fmt"
	"slices"
	"strings"

	"github.com/urfave/cli/v2"

	"github.com/skein-dev/skein/cli/internal/client"
	"github.com/skein-dev/skein/cli/internal/clierr"
	"github.com/skein-dev/skein/cli/internal/cmdutil"
	"github.com/skein-dev/skein/cli/internal/textutil"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

func rebootCommand(s *cmdutil.Session) *cli.Command {
	return &cli.Command{
		Name: "reboot", ArgsUsage: "[NODE…]", Usage: "reboot the hosts, one at a time",
		UsageText: `skein cluster reboot           all nodes
skein cluster reboot n2 n3 --yes
skein cluster reboot --status  follow a running reboot
skein cluster reboot --window "sat,sun 03:00-05:00 Europe/Berlin"
skein cluster reboot --window off`,
		Description: "Before each reboot, the leader waits until all other nodes are ready and all volumes are in sync, and moves the node's Pods " +
			"within their disruption budgets. It carries on if you disconnect, stops if a node does not return, and spreads the Pods at the end. " +
			"Requires the admin role.",
		Flags: append(operationFlags("reboot", "reboot no further node, or dismiss a reboot that has stopped"),
			&cli.StringFlag{Name: "window", Usage: "reboot the hosts whose updates need it during `WINDOW`: \"DAYS HH:MM-HH:MM [ZONE]\", or off"}),
		Action: s.Action(runReboot),
	}
}

func runReboot(s *cmdutil.Session, c *cli.Context) error {
	timeout, err := secondsFlag(c, "timeout")
	if err := cmp.Or(checkOperationMode(c, map[string]string{"abort": "no-wait", "status": "no-wait", "window": "dry-run"}), err); err != nil {
		return err
	}
	api, err := s.Connect(c)
	switch {
	case err != nil:
		return err
	case c.Bool("status"):
		return showOperation(s, c, api, func(resp *skeinv1.OperationResponse) {
			printWindow(s, resp)
			printRebootRequired(s, c, api)
		})
	case c.Bool("abort"):
		return abortOperation(s, c, api, api.AbortReboot)
	case c.IsSet("window"):
		return setWindow(s, c, api)
	}
	req := &skeinv1.StartRebootRequest{Id: rand.Text(), TimeoutSeconds: timeout, DryRun: true}
	for _, arg := range c.Args().Slice() {
		req.Nodes = append(req.Nodes, strings.TrimPrefix(arg, "node/"))
	}
	plan, err := askLeader(c.Context, api.StartReboot, req)
	if err != nil {
		return err
	}
	if req.Nodes, err = printRebootPlan(s, c, api, plan); err != nil {
		return err
	}
	if c.Bool("dry-run") {
		fmt.Fprintln(s.Text(), "Dry run: nothing was changed.")
		return nil
	}
	if err := s.Confirm(c, "Reboot "+textutil.Sanitize(strings.Join(req.GetNodes(), ", "))+"?"); err != nil {
		return err
	}
	req.DryRun = false
	started, err := askLeader(c.Context, api.StartReboot, req)
	if err != nil {
		return err
	}
	return followOperation(s, c, api, started.GetOperation())
}

// printRebootPlan prints the nodes with the applications that their reboot interrupts, and returns
// their names.
func printRebootPlan(s *cmdutil.Session, c *cli.Context, api *client.Cluster, plan *skeinv1.OperationResponse) (names []string, err error) {
	for _, n := range plan.GetOperation().GetNodes() {
		names = append(names, n.GetName())
	}
	prediction, err := askLeader(c.Context, api.PredictFailover, &skeinv1.PredictFailoverRequest{Nodes: names})
	if err != nil {
		return nil, err
	}
	fmt.Fprint(s.Text(), "Reboot one node at a time, after moving its Pods:\n\n")
	for _, name := range names {
		var lines []string
		if i := slices.IndexFunc(prediction.GetNodes(), func(n *skeinv1.NodeFailover) bool { return n.GetNode() == name }); i >= 0 {
			lines = interruptions(prediction.GetNodes()[i])
		}
		if len(lines) == 0 {
			lines = []string{"no application is interrupted"}
		}
		fmt.Fprintln(s.Text(), "node/"+textutil.Sanitize(name))
		for _, line := range lines {
			fmt.Fprintln(s.Text(), "  "+textutil.Sanitize(line))
		}
	}
	fmt.Fprintln(s.Text())
	s.Warn(plan.GetWarnings())
	return names, nil
}

// interruptions describes the workloads that no other node keeps serving. The prediction is for a
// sudden failure, so it is adapted to a drain, which keeps the quorum and can stop a Pod cleanly.
func interruptions(n *skeinv1.NodeFailover) (lines []string) {
	for _, w := range n.GetWorkloads() {
		if w.GetOutcome() == "continues" {
			continue
		}
		effect := "has no other replica, and may be interrupted while it moves"
		for _, pod := range w.GetPods() {
			switch {
			case pod.GetOutcome() == "ends":
				effect = "is stopped by the reboot"
			case pod.GetOutcome() == "moves", pod.GetCause() == "statefulset", pod.GetCause() == "job":
			case pod.GetCause() == "quorum":
				effect = "has no other replica, and is down until the node returns unless it can move"
			default:
				effect = "is down until the node returns"
			}
		}
		ref := w.GetObject()
		lines = append(lines, fmt.Sprintf("%s %s/%s %s", strings.ToLower(ref.GetKind()), ref.GetNamespace(), ref.GetName(), effect))
	}
	for _, v := range n.GetVolumes() {
		if v.GetAutomatic() && v.GetLoss() == "since-replica" {
			lines = append(lines, fmt.Sprintf("claim %s/%s fails over to its replica, without its last writes, if the reboot outlasts its copy-after time",
				v.GetClaim().GetNamespace(), v.GetClaim().GetName()))
		}
	}
	return lines
}

func setWindow(s *cmdutil.Session, c *cli.Context, api *client.Cluster) error {
	req := &skeinv1.SetRebootWindowRequest{Window: strings.TrimSpace(c.String("window")), DryRun: c.Bool("dry-run")}
	switch req.GetWindow() {
	case "":
		return clierr.Usage(`to remove the window, use "--window off"`, "--window is empty")
	case "off":
		req.Window = ""
	}
	resp, err := askLeader(c.Context, api.SetRebootWindow, req)
	if err != nil {
		return err
	}
	printWindow(s, resp)
	s.Warn(resp.GetWarnings())
	if req.GetDryRun() {
		fmt.Fprintln(s.Text(), "Dry run: nothing was changed.")
	}
	return nil
}

func printWindow(s *cmdutil.Session, resp *skeinv1.OperationResponse) {
	switch window := textutil.Sanitize(resp.GetWindow()); {
	case window == "":
		fmt.Fprintln(s.Text(), "Maintenance window: none")
	case resp.GetWindowOpensUnix() <= s.Now().Unix():
		fmt.Fprintf(s.Text(), "Maintenance window: %s (open now)\n", window)
	default:
		fmt.Fprintf(s.Text(), "Maintenance window: %s (next: %s)\n", window, formatUnix(resp.GetWindowOpensUnix()))
	}
}

func printRebootRequired(s *cmdutil.Session, c *cli.Context, api *client.Cluster) {
	hosts, err := api.ListHosts(c.Context, &skeinv1.ListHostsRequest{})
	if err != nil {
		return // the operation is what the user asked for
	}
	var names []string
	for _, host := range hosts.GetHosts() {
		if host.GetRebootRequired() {
			names = append(names, host.GetNode())
		}
	}
	fmt.Fprintln(s.Text(), "Hosts that need a reboot: "+textutil.Sanitize(cmp.Or(strings.Join(names, ", "), "none")))
}
