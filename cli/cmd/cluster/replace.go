package cluster

import (
	"context"
	"crypto/rand"
	"fmt"
	"strings"

	"github.com/urfave/cli/v2"

	"github.com/skein-dev/skein/cli/internal/client"
	"github.com/skein-dev/skein/cli/internal/clierr"
	"github.com/skein-dev/skein/cli/internal/cmdutil"
	"github.com/skein-dev/skein/cli/internal/textutil"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

const (
	replaceFlag = "replace-mirror-processes"
	// typeReplacement is the type of the operation that replaceFlag starts.
	typeReplacement = "ProcessReplacement"
)

// checkReplaceFlags rejects the flags that a replacement would ignore.
func checkReplaceFlags(c *cli.Context) error {
	if !c.Bool(replaceFlag) {
		return nil
	}

	if c.IsSet("package") {
		if c.Bool("no-wait") { // the CLI starts the replacement
			return clierr.Usage(`upgrade first, and then run "skein cluster upgrade --`+replaceFlag+`"`,
				"--no-wait cannot be used with both --package and --%s", replaceFlag)
		}
		return nil
	}

	for _, name := range []string{"settle", "sha256", "signed-by"} {
		if c.IsSet(name) {
			return clierr.Usage("", "--%s needs --package when it is used with --%s", name, replaceFlag)
		}
	}
	return nil
}

// replaceMirrorProcesses prints the plan, asks, and follows the replacement.
func replaceMirrorProcesses(s *cmdutil.Session, c *cli.Context, api *client.Cluster, timeoutSeconds int64) error {
	req := &skeinv1.ReplaceMirrorProcessesRequest{Id: rand.Text(), TimeoutSeconds: timeoutSeconds, DryRun: true}
	plan, err := askLeader(c.Context, api.ReplaceMirrorProcesses, req)
	if err != nil {
		return err
	}
	printReplacementPlan(s, plan)
	switch {
	case plan.GetOperation() == nil:
		return nil
	case c.Bool("dry-run"):
		fmt.Fprintln(s.Text(), "Dry run: nothing was changed.")
		return nil
	case len(plan.GetOperation().GetNodes()) > 0: // otherwise the leader only checks the cluster's health
		if err := s.Confirm(c, "Replace the mirror processes?"); err != nil {
			return err
		}
	}

	req.DryRun = false
	started, err := askLeader(c.Context, api.ReplaceMirrorProcesses, req)
	if err != nil {
		return err
	}
	if started.GetOperation() == nil { // the processes have exited in the meantime
		printReplacementPlan(s, started)
		return nil
	}
	return followOperation(s, c, api, started.GetOperation())
}

func printReplacementPlan(s *cmdutil.Session, plan *skeinv1.OperationResponse) {
	nodes := plan.GetOperation().GetNodes()
	if len(nodes) == 0 {
		fmt.Fprintln(s.Text(), "No node has an old mirror process.")
		return
	}

	fmt.Fprint(s.Text(), "Replace the mirror processes, one node at a time:\n\n")
	for _, n := range nodes {
		fmt.Fprintf(s.Text(), "node/%s (mirror process %s)\n", textutil.Sanitize(n.GetName()), textutil.Sanitize(n.GetFromVersion()))
		for _, pod := range n.GetPods() {
			fmt.Fprintf(s.Text(), "  pod %s restarts\n", textutil.Sanitize(pod))
		}
		if len(n.GetPods()) == 0 {
			fmt.Fprintln(s.Text(), "  no Pod restarts")
		}
	}
	fmt.Fprintln(s.Text())
	s.Warn(plan.GetWarnings())
}

// hintOldMirrorProcesses names the nodes whose mirror process has outlived an upgrade. It prints
// nothing if they are unknown, or if the upgrade may still be running.
func hintOldMirrorProcesses(s *cmdutil.Session, c *cli.Context, api *client.Cluster) {
	if c.Bool("no-wait") {
		return
	}

	ctx, cancel := context.WithTimeout(c.Context, requestTimeout)
	defer cancel()
	hosts, err := api.ListHosts(ctx, &skeinv1.ListHostsRequest{})
	if err != nil {
		return // "skein status" has the same note
	}

	var names []string
	for _, host := range hosts.GetHosts() {
		if host.GetOldMirrorProcess() != "" {
			names = append(names, textutil.Sanitize(host.GetNode()))
		}
	}
	if len(names) > 0 {
		fmt.Fprintln(s.Stderr, "hint: "+s.Qualify("old mirror processes still run on "+strings.Join(names, ", ")+
			`; replace them with "skein cluster upgrade --`+replaceFlag+`", which restarts the Pods that use them`))
	}
}
