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
	"github.com/skein-dev/skein/cli/internal/projectflags"
	"github.com/skein-dev/skein/cli/internal/resource"
	"github.com/skein-dev/skein/cli/internal/spec"
	"github.com/skein-dev/skein/cli/internal/target"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

func NewRestartCommand(s *cmdutil.Session) *cli.Command {
	return &cli.Command{
		Name:      "restart",
		Category:  cmdutil.GroupManage,
		Usage:     "restart a workload's Pods and wait until they are ready",
		ArgsUsage: "KIND/NAME… | KIND [-l SELECTOR] | -f FILE",
		UsageText: `skein restart deploy/web
skein restart deploy -l app=shop
skein restart deploy  all Deployments in the namespace
skein restart web     a service of the Compose project in this directory
skein restart         all services of that project`,
		Flags: slices.Concat(cmdutil.TargetFlags(), cmdutil.AllFlags(), []cli.Flag{
			cmdutil.ResultFormatFlag(),
			&cli.BoolFlag{Name: "no-deps", Usage: `do not restart Compose services that set "restart: true" in their depends_on entry for this service`},
			&cli.Int64Flag{Name: "grace-period", Aliases: []string{"t"}, Usage: "no effect (`SECONDS` is ignored); each Pod uses its own grace period (stop_grace_period in Compose)"},
		}, cmdutil.WaitFlags()),
		Action: func(c *cli.Context) error {
			annotations := map[string]any{spec.AnnotationRestartedAt: s.Now().UTC().Format(time.RFC3339Nano)}
			patch := map[string]any{"spec": map[string]any{"template": map[string]any{"metadata": map[string]any{"annotations": annotations}}}}
			merge, err := json.Marshal(patch)
			if err != nil {
				return fmt.Errorf("encode patch: %w", err)
			}
			if c.IsSet("grace-period") {
				fmt.Fprintln(s.Stderr, "warning: -t has no effect: each Pod uses its own terminationGracePeriodSeconds "+
					"(stop_grace_period in a Compose file)")
			}
			targets, err := restartTargets(s, c)
			if err != nil {
				return err
			}
			var failures []error
			targets.Refs = slices.DeleteFunc(targets.Refs, func(ref *skeinv1.ObjectRef) bool {
				keepsPods := resource.LookupKind(ref.GetKind()).KeepsPods
				if keepsPods {
					failures = append(failures, clierr.Usage("delete its Pods to have them recreated, or use a Deployment",
						"%s cannot be restarted, because it does not replace its Pods when its template changes", resource.FormatRef(ref)))
				}
				return keepsPods
			})
			return clierr.Join(append(failures, restartInOrder(s, c, targets, &skeinv1.PatchRequest{MergePatch: merge})))
		},
	}
}

// restartTargets returns the workloads to restart. Without arguments, in a directory with a Compose
// file, these are all of the project's services.
func restartTargets(s *cmdutil.Session, c *cli.Context) (*target.Set, error) {
	args := c.Args().Slice()
	if len(args) == 1 && !target.BareNames(args) && !strings.Contains(args[0], "/") && !target.SelectedByFlags(c) && len(c.StringSlice("filename")) == 0 {
		if err := c.Set("all", "true"); err != nil { // a kind alone selects all objects, as in kubectl
			return nil, err
		}
	}
	if len(args) > 0 || target.SelectedByFlags(c) || len(c.StringSlice("filename")) > 0 {
		return target.ResolveServices(s, c, args)
	}
	project, err := projectflags.ProjectName(s, c)
	if err != nil || project == "" {
		return target.Resolve(s, c, args)
	}
	if err := c.Set("namespace", project); err != nil {
		return nil, err
	}
	if err := c.Set("selector", compose.PartOf+"="+project); err != nil {
		return nil, err
	}
	return target.Resolve(s, c, []string{"deployments,daemonsets"})
}
