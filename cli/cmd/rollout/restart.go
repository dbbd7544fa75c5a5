package rollout

import (
	"encoding/json"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/urfave/cli/v2"

	"github.com/skein-dev/skein/cli/compose"
	"github.com/skein-dev/skein/cli/internal/clierr"
	"github.com/skein-dev/skein/cli/internal/cmdutil"
	"github.com/skein-dev/skein/cli/internal/project"
	"github.com/skein-dev/skein/cli/internal/resource"
	"github.com/skein-dev/skein/cli/internal/spec"
	"github.com/skein-dev/skein/cli/internal/target"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

func NewRestartCommand(s *cmdutil.Session) *cli.Command {
	return &cli.Command{
		Name:      "restart",
		Category:  cmdutil.GroupChange,
		Usage:     "replace all Pods with new ones from the same template, and wait",
		ArgsUsage: "KIND/NAME… | KIND [-l SELECTOR] | -f FILE",
		UsageText: `skein restart deploy/web
skein restart deploy -l app=shop
skein restart deploy                  all Deployments of the namespace
skein restart web                     a service of the project in a folder with a Compose file; all without a name`,
		Flags: slices.Concat(cmdutil.TargetFlags(), cmdutil.AllFlags(), []cli.Flag{
			cmdutil.ResultFormatFlag(),
			&cli.BoolFlag{Name: "no-deps", Usage: "of a Compose service: do not restart the services that depend on it with restart: true"},
			&cli.Int64Flag{Name: "grace-period", Aliases: []string{"t"}, Usage: "changes nothing: `SECONDS` to end are those of each Pod, in a Compose file stop_grace_period"},
		}, cmdutil.WaitFlags()),
		Action: func(c *cli.Context) error {
			annotations := map[string]any{spec.AnnotationRestartedAt: s.Now().UTC().Format(time.RFC3339Nano)}
			patch := map[string]any{"spec": map[string]any{"template": map[string]any{"metadata": map[string]any{"annotations": annotations}}}}
			merge, err := json.Marshal(patch)
			if err != nil {
				return fmt.Errorf("encode the change: %w", err)
			}
			if c.IsSet("grace-period") {
				fmt.Fprintln(s.Stderr, "warning: -t changes nothing: each Pod has the time to end that its terminationGracePeriodSeconds gives it, in a Compose file stop_grace_period")
			}
			to, err := restarted(s, c)
			if err != nil {
				return err
			}
			var failures []error
			to.Refs = slices.DeleteFunc(to.Refs, func(ref *skeinv1.ObjectRef) bool {
				keeps := resource.LookupKind(ref.GetKind()).KeepsPods
				if keeps {
					failures = append(failures, clierr.Usage("delete its Pods, and new ones are made; a Deployment replaces its Pods by itself",
						"%s keeps its Pods when its template changes: it cannot be restarted", resource.FormatRef(ref)))
				}
				return keeps
			})
			return clierr.Join(append(failures, restartInOrder(s, c, to, &skeinv1.PatchRequest{MergePatch: merge})))
		},
	}
}

// restarted finds what is to be restarted. In the folder of a Compose file all services are meant
// where there is no name.
func restarted(s *cmdutil.Session, c *cli.Context) (*target.Set, error) {
	args := c.Args().Slice()
	if len(args) == 1 && !target.BareNames(args) && !strings.Contains(args[0], "/") && !target.SelectedByFlags(c) && len(c.StringSlice("filename")) == 0 {
		if err := c.Set("all", "true"); err != nil { // as with kubectl
			return nil, err
		}
	}
	if len(args) > 0 || target.SelectedByFlags(c) || len(c.StringSlice("filename")) > 0 {
		return target.ResolveServices(s, c, args)
	}
	project, err := project.Name(s, c)
	if err != nil || project == "" {
		return target.Resolve(s, c, args)
	}
	if err := c.Set("namespace", project); err != nil {
		return nil, err
	}
	if err := c.Set("selector", compose.PartOf+"="+project); err != nil {
		return nil, err
	}
	return target.Resolve(s, c, []string{"deployments"})
}
