package cli

import (
	"encoding/json"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/urfave/cli/v2"

	"github.com/skein-dev/skein/cli/compose"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

// restartedAt is an annotation of the template; that it differs makes a new
// Revision, and so new Pods.
const restartedAt = "skein.dev/restarted-at"

func (s *session) restartCommand() *cli.Command {
	return &cli.Command{
		Name:      "restart",
		Category:  groupChange,
		Usage:     "replace all Pods with new ones from the same template, and wait",
		ArgsUsage: "KIND/NAME… | KIND [-l SELECTOR] | -f FILE",
		UsageText: `skein restart deploy/web
skein restart deploy -l app=shop
skein restart deploy                  all Deployments of the namespace
skein restart web                     a service of the project in a folder with a Compose file; all without a name`,
		Flags: slices.Concat(targetFlags(), allFlags(), []cli.Flag{
			outcomeFlag(),
			&cli.BoolFlag{Name: "no-deps", Usage: "of a Compose service: do not restart the services that depend on it with restart: true"},
			&cli.Int64Flag{Name: "grace-period", Aliases: []string{"t"}, Usage: "changes nothing: `SECONDS` to end are those of each Pod, in a Compose file stop_grace_period"},
		}, waitFlags()),
		Action: func(c *cli.Context) error {
			annotations := map[string]any{restartedAt: s.now().UTC().Format(time.RFC3339Nano)}
			patch := map[string]any{"spec": map[string]any{"template": map[string]any{"metadata": map[string]any{"annotations": annotations}}}}
			merge, err := json.Marshal(patch)
			if err != nil {
				return fmt.Errorf("encode the change: %w", err)
			}
			if c.IsSet("grace-period") {
				fmt.Fprintln(s.stderr, "warning: -t changes nothing: each Pod has the time to end that its terminationGracePeriodSeconds gives it, in a Compose file stop_grace_period")
			}
			to, err := s.restarted(c)
			if err != nil {
				return err
			}
			var failures []error
			to.refs = slices.DeleteFunc(to.refs, func(ref *skeinv1.ObjectRef) bool {
				keeps := kindOf(ref.GetKind()).keepsPods
				if keeps {
					failures = append(failures, usageError("delete its Pods, and new ones are made; a Deployment replaces its Pods by itself",
						"%s keeps its Pods when its template changes: it cannot be restarted", shown(ref)))
				}
				return keeps
			})
			return joinFailures(append(failures, s.restartInOrder(c, to, &skeinv1.PatchRequest{MergePatch: merge})))
		},
	}
}

// restarted finds what is to be restarted. In the folder of a Compose file all services are meant
// where there is no name.
func (s *session) restarted(c *cli.Context) (*targets, error) {
	args := c.Args().Slice()
	if len(args) == 1 && !namesAlone(args) && !strings.Contains(args[0], "/") && !chosen(c) && len(c.StringSlice("filename")) == 0 {
		if err := c.Set("all", "true"); err != nil { // as with kubectl
			return nil, err
		}
	}
	if len(args) > 0 || chosen(c) || len(c.StringSlice("filename")) > 0 {
		return s.serviceTargets(c, args)
	}
	project, err := s.projectName(c)
	if err != nil || project == "" {
		return s.targets(c, args)
	}
	if err := c.Set("namespace", project); err != nil {
		return nil, err
	}
	if err := c.Set("selector", compose.PartOf+"="+project); err != nil {
		return nil, err
	}
	return s.targets(c, []string{"deployments"})
}
