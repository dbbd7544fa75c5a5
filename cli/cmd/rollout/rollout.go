// Package rollout implements the rollout and restart commands.
package rollout

import (
	"context"
	"encoding/json"
	"fmt"
	"io"
	"strings"
	"time"

	"github.com/urfave/cli/v2"

	"github.com/skein-dev/skein/cli/internal/client"
	"github.com/skein-dev/skein/cli/internal/clierr"
	"github.com/skein-dev/skein/cli/internal/cmdutil"
	"github.com/skein-dev/skein/cli/internal/output"
	"github.com/skein-dev/skein/cli/internal/resource"
	"github.com/skein-dev/skein/cli/internal/target"
	"github.com/skein-dev/skein/cli/internal/textutil"
	"github.com/skein-dev/skein/cli/internal/wait"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

func NewCommand(s *cmdutil.Session) *cli.Command {
	restart := NewRestartCommand(s)
	return &cli.Command{
		Name:     "rollout",
		Category: cmdutil.GroupManage,
		Usage:    "manage the rollout of a Deployment or a Compose project",
		Subcommands: []*cli.Command{
			{
				Name: "status", ArgsUsage: "[deploy/NAME]", Usage: "show the progress of a release or a rollout",
				UsageText: `skein rollout status -w     follow the release of the project in this directory
skein rollout status deploy/web
skein rollout status deploy/web -w && echo done`,
				Description: "With -w, the exit code is 4 if the rollout was rolled back. It is 3 if the rollout is " +
					"paused or a canary awaits promotion. For crashes after a release has ended, see \"skein " +
					"status\".",
				Flags: []cli.Flag{
					projectFileFlag(),
					&cli.BoolFlag{Name: "watch", Aliases: []string{"w"}, Usage: "wait for the rollout to finish, and exit with its result"},
					&cli.StringFlag{Name: "timeout", Value: cmdutil.DefaultWait, Usage: "wait up to `DURATION` for the rollout to finish (implies -w); 0 waits forever"},
				},
				Action: s.Action(rolloutStatus),
			},
			{
				Name: "history", ArgsUsage: "[deploy/NAME]", Usage: "list the releases of a Compose project or the revisions of a Deployment",
				UsageText: `skein rollout history                          the project in this directory
skein rollout history -p shop --revision 3     commit and image digests
skein rollout history deploy/web
skein rollout history deploy/web --revision 3  template and failure reason`,
				Description: "Each apply that changes a Compose project records a release. The last ten are kept, and those with data. DATA " +
					"shows for how long \"skein rollout undo --data\" can return to a release, and IMAGES shows the images " +
					"that it changed. CHANGE-CAUSE is the value of a Deployment's kubernetes.io/change-cause annotation " +
					"when the revision was created.",
				Flags: []cli.Flag{
					projectFileFlag(),
					&cli.IntFlag{Name: "revision", Usage: "show the details of release or revision `N`"},
					&cli.BoolFlag{Name: "no-headers", Usage: "omit the column headers"},
					&cli.StringFlag{Name: "output", Aliases: []string{"o"}, Usage: "print a project's releases and updates in `FORMAT`: json"},
				},
				Action: s.Action(rolloutHistory),
			},
			{
				Name: "undo", ArgsUsage: "[deploy/NAME]", Usage: "roll back to an earlier release or revision and wait",
				UsageText: `skein rollout undo         the project in this directory
skein rollout undo --data  also return its volumes and directories to their earlier data
skein rollout undo deploy/web
skein rollout undo deploy/web --to-revision 2`,
				Description: "By default, this rolls back to the previous good release or revision. It also restores the " +
					"ConfigMaps and Secrets of that version, and a project's local files. To return to a release " +
					"that was just undone, or to retry a revision that was rolled back, pass its number to " +
					"--to-revision.\n\n" +
					"With --data, the Pods stop, and the volumes and a project's host paths return to the " +
					"snapshots from before the following release. The command first shows what it will set " +
					"aside, which files it will delete or replace, and which paths it cannot return. It then " +
					"asks for confirmation. The newer data is kept for seven days unless its disk fills up, so you can " +
					"undo the undo. The cluster completes the undo even if the command is interrupted.",
				Flags: append([]cli.Flag{
					projectFileFlag(),
					&cli.IntFlag{Name: "to-revision", Usage: "roll back to release or revision `N` from \"skein rollout history\""},
					&cli.BoolFlag{Name: "data", Usage: "also return the volumes and host paths to the data of that version"},
					cmdutil.DiscardFlag(),
					&cli.BoolFlag{Name: "yes", Aliases: []string{"y"}, Usage: "do not ask for confirmation"},
					cmdutil.DryRunFlag(),
				}, cmdutil.WaitFlags()...),
				Action: s.Action(undo),
			},
			{
				Name: "restart", ArgsUsage: restart.ArgsUsage, Usage: `same as "skein restart"`,
				UsageText: "skein rollout restart deploy/web",
				Flags:     restart.Flags,
				Action:    restart.Action,
			},
			{
				Name: "pause", ArgsUsage: "deploy/NAME", Usage: "pause the rollout; template changes wait until it is resumed",
				UsageText: "skein rollout pause deploy/web",
				Action:    changeRollout(s, skeinv1.RolloutChange_ROLLOUT_CHANGE_PAUSE),
			},
			{
				Name: "resume", ArgsUsage: "deploy/NAME", Usage: "resume a paused rollout and wait",
				UsageText: "skein rollout resume deploy/web",
				Flags:     cmdutil.WaitFlags(),
				Action:    changeRollout(s, skeinv1.RolloutChange_ROLLOUT_CHANGE_RESUME),
			},
			{
				Name: "promote", ArgsUsage: "deploy/NAME", Usage: "promote a canary to all Pods and wait",
				UsageText:   "skein rollout promote deploy/web",
				Description: `A Deployment with the annotation skein.dev/canary: "1" starts one Pod of a new revision and then waits for promote or abort.`,
				Flags:       cmdutil.WaitFlags(),
				Action:      changeRollout(s, skeinv1.RolloutChange_ROLLOUT_CHANGE_PROMOTE),
			},
			{
				Name: "abort", ArgsUsage: "[deploy/NAME]", Usage: "abort a trial or a rollout, restore the earlier version and wait",
				UsageText: `skein rollout abort             undo the trial of the project in this directory
skein rollout abort deploy/web  return to the last healthy revision`,
				Description: "Without a Deployment, this returns a Compose project to the code and data from before its running " +
					"trial. During a trial, the project's services cannot be changed or aborted one by one.",
				Flags:  append([]cli.Flag{projectFileFlag()}, cmdutil.WaitFlags()...),
				Action: s.Action(abort),
			},
		},
	}
}

// deploymentArg resolves the command's argument to a workload. The kind may be omitted.
func deploymentArg(s *cmdutil.Session, c *cli.Context) (*client.Cluster, *skeinv1.ObjectRef, error) {
	args := c.Args().Slice()
	if len(args) == 0 {
		return nil, nil, clierr.MissingArg(c, "a Deployment")
	}
	cluster, err := s.Connect(c)
	if err != nil {
		return nil, nil, err
	}
	if len(args) == 1 && !strings.Contains(args[0], "/") {
		target.EnterProject(s, c, cluster, args[0])
		args = target.Workloads(c.Context, cluster, args)
		if !strings.Contains(args[0], "/") {
			args[0], err = target.ServiceWorkload(c.Context, cluster, cluster.Namespace, args[0])
		}
		if err != nil {
			return nil, nil, err
		}
	}
	refs, err := resource.NamedRefs(cluster, c, args)
	if err != nil {
		return nil, nil, err
	}
	if len(refs) > 1 {
		return nil, nil, clierr.UnexpectedArg(c, args[len(args)-1])
	}
	refs[0].Kind = resource.LookupKind(refs[0].GetKind()).Names[0] // use the server's spelling of the kind
	return cluster, refs[0], nil
}

func rolloutStatus(s *cmdutil.Session, c *cli.Context) error {
	if !c.Args().Present() {
		return projectStatus(s, c)
	}
	cluster, ref, err := deploymentArg(s, c)
	if err != nil {
		return err
	}
	if watches(c) {
		wait, err := wait.New(s, c, cluster)
		if err != nil {
			return err
		}
		if err := wait.All(c.Context, []*skeinv1.Applied{{Object: ref, Awaitable: true}}, false); err != nil {
			return err
		}
		return checkNotHeld(c.Context, cluster, ref)
	}
	resp, err := cluster.RolloutStatus(c.Context, &skeinv1.RolloutStatusRequest{Object: ref})
	if err != nil {
		return err
	}
	s.WarnStale(resp.GetAgeMs(), "")
	fmt.Fprintf(s.Text(), "%s: %s\n", textutil.Sanitize(resource.FormatRef(ref)), textutil.Sanitize(resp.GetText()))
	if object, _, err := resource.Read(c.Context, cluster, ref); err == nil && !rolledOut(object) && progressReason(object) != "NewRevisionAvailable" && !c.IsSet("watch") {
		fmt.Fprintln(s.Stderr, "hint: "+textutil.Sanitize(s.QualifyHint(rolloutHint(object, resource.FormatRef(ref)))))
	}
	return nil
}

// rolloutHint returns the next step for an incomplete rollout.
func rolloutHint(object map[string]any, name string) string {
	switch progressReason(object) {
	case "RolledBack":
		return fmt.Sprintf(`the rollout failed; run "skein explain %s" to see why`, name)
	case "RevisionFailed", "ProgressDeadlineExceeded":
		return fmt.Sprintf(`run "skein explain %s" to see why, or "skein rollout abort %s" to roll back`, name, name)
	case "RollingBack":
		return "rolling back to the previous revision; use -w to wait"
	case "CanaryReady":
		return promoteHint(name)
	}
	if paused, _ := output.Field(object, "spec", "paused").(bool); paused {
		return fmt.Sprintf(`run "skein rollout resume %s" to resume the rollout`, name)
	}
	if findCondition(object, "ConfigMissing") != nil {
		return fmt.Sprintf(`the rollout continues once the missing object exists; run "skein rollout abort %s" to cancel the rollout`, name)
	}
	if output.Field(object, "spec", "updateStrategy", "type") == "OnDelete" && isAvailable(object) {
		return `run "skein delete pod POD" to update a Pod; Pods are only updated when you delete them`
	}
	if partition := intField(object, "spec", "updateStrategy", "rollingUpdate", "partition"); partition > 0 && isAvailable(object) &&
		intField(object, "status", "updatedReplicas") >= intField(object, "spec", "replicas")-partition {
		return "to continue the rollout, lower spec.updateStrategy.rollingUpdate.partition"
	}
	return "the rollout is still in progress; use -w to wait and get the result as an exit code"
}

// isAvailable reports whether all Pods of a StatefulSet or DaemonSet are available, in any
// revision.
func isAvailable(object map[string]any) bool {
	status := func(name string) int64 { return intField(object, "status", name) }
	return status("observedGeneration") >= intField(object, "metadata", "generation") &&
		status("availableReplicas") >= intField(object, "spec", "replicas") && status("numberAvailable") >= status("desiredNumberScheduled")
}

func promoteHint(name string) string {
	return fmt.Sprintf("skein rollout promote %s, or skein rollout abort %s", name, name)
}

// progressReason returns the reason of the Progressing condition, or "" if the leader has not
// observed the current generation.
func progressReason(object map[string]any) string {
	if intField(object, "status", "observedGeneration") < intField(object, "metadata", "generation") {
		return ""
	}
	reason, _ := output.Field(findCondition(object, "Progressing"), "reason").(string)
	return reason
}

// findCondition returns the object's condition of the given type, or nil.
func findCondition(object map[string]any, kind string) any {
	conditions, _ := output.Field(object, "status", "conditions").([]any)
	for _, condition := range conditions {
		if output.Field(condition, "type") == kind {
			return condition
		}
	}
	return nil
}

// intField returns the integer at path, or 0 if the field is omitted.
func intField(object map[string]any, path ...string) int64 {
	value, _ := output.Field(object, path...).(json.Number)
	n, _ := value.Int64()
	return n
}

// rolledOut reports whether all Pods are at the desired revision and available.
func rolledOut(object map[string]any) bool {
	intField := func(path ...string) int64 { return intField(object, path...) }
	want := int64(1)
	updated := intField("status", "updatedReplicas")
	available := intField("status", "availableReplicas")
	switch {
	case output.Field(object, "status", "desiredNumberScheduled") != nil: // a DaemonSet
		want, updated, available = intField("status", "desiredNumberScheduled"), intField("status", "updatedNumberScheduled"), intField("status", "numberAvailable")
	case output.Field(object, "spec", "replicas") != nil:
		want = intField("spec", "replicas")
	}
	if intField("status", "replicas") > updated { // old Pods count as available too
		return false
	}
	return updated >= want && available >= want && intField("status", "observedGeneration") >= intField("metadata", "generation") &&
		output.Field(object, "metadata", "annotations", runsInstead) == nil
}

// checkNotHeld returns an error if a rollout is paused or is waiting for canary promotion. The
// command that changed the Deployment treats these states as success, but "rollout status -w" does
// not.
func checkNotHeld(ctx context.Context, cluster *client.Cluster, ref *skeinv1.ObjectRef) error {
	object, _, err := resource.Read(ctx, cluster, ref)
	if err != nil {
		return err
	}
	want, updated := output.Field(object, "spec", "replicas"), output.Field(object, "status", "updatedReplicas")
	if want == nil {
		want = 1
	}
	if updated == nil {
		updated = 0
	}
	if fmt.Sprint(want) == fmt.Sprint(updated) {
		return nil
	}
	name := resource.FormatRef(ref)
	if paused, _ := output.Field(object, "spec", "paused").(bool); paused {
		return &clierr.Failure{
			Message: fmt.Sprintf("%s is paused: %v of %v Pods are updated", name, updated, want),
			Hint:    "skein rollout resume " + name, Code: clierr.ExitNotConverged,
		}
	}
	if progressReason(object) == "CanaryReady" {
		return &clierr.Failure{
			Message: fmt.Sprintf("the canary of %s is waiting for promotion: %v of %v Pods are updated", name, updated, want),
			Hint:    promoteHint(name), Code: clierr.ExitNotConverged,
		}
	}
	return nil
}

func rolloutHistory(s *cmdutil.Session, c *cli.Context) error {
	if c.IsSet("revision") && c.Int("revision") < 1 {
		return clierr.Usage("", "--revision %d: must be at least 1", c.Int("revision"))
	}
	if !c.Args().Present() {
		return projectHistory(s, c)
	}
	if c.IsSet("output") {
		return clierr.Usage("", "--output applies only to the history of a project")
	}
	cluster, ref, err := deploymentArg(s, c)
	if err != nil {
		return err
	}
	resp, err := cluster.RolloutHistory(c.Context, &skeinv1.RolloutHistoryRequest{Object: ref, Revision: int64(c.Int("revision"))})
	if err != nil {
		return err
	}
	s.WarnStale(resp.GetAgeMs(), "")
	if resp.GetTable() == nil {
		fmt.Fprint(s.Stdout, textutil.Sanitize(resp.GetText()))
		return nil
	}
	if len(resp.GetTable().GetRows()) == 0 {
		fmt.Fprintf(s.Stderr, "%s has no revisions yet\n", textutil.Sanitize(resource.FormatRef(ref)))
		return nil
	}
	table := &output.Table{Columns: resp.GetTable().GetColumns(), Now: s.Now}
	var rows [][]string
	for _, row := range resp.GetTable().GetRows() {
		rows = append(rows, table.FormatCells(row))
	}
	return table.Print(s.Text(), !c.Bool("no-headers"), rows)
}

func checkToRevision(c *cli.Context) error {
	if c.IsSet("to-revision") && c.Int("to-revision") < 1 {
		return clierr.Usage(`run "skein rollout history" to list the revisions`, "--to-revision %d: must be at least 1", c.Int("to-revision"))
	}
	return nil
}

func changeRollout(s *cmdutil.Session, change skeinv1.RolloutChange) cli.ActionFunc {
	return func(c *cli.Context) error {
		if err := checkToRevision(c); err != nil {
			return err
		}
		cluster, ref, err := deploymentArg(s, c)
		if err != nil {
			return err
		}
		shouldWait := change != skeinv1.RolloutChange_ROLLOUT_CHANGE_PAUSE
		var waiter *wait.Waiter
		if shouldWait {
			if waiter, err = wait.New(s, c, cluster); err != nil {
				return err
			}
		}
		rolledBack := change == skeinv1.RolloutChange_ROLLOUT_CHANGE_RESUME && alreadyRolledBack(c.Context, waiter, ref)
		request := &skeinv1.ChangeRolloutRequest{Object: ref, Change: change, ToRevision: int64(c.Int("to-revision"))}
		if c.Bool("dry-run") {
			request = &skeinv1.ChangeRolloutRequest{Object: ref, DryRun: request}
		}
		resp, err := cluster.ChangeRollout(c.Context, request)
		if err != nil {
			return err
		}
		s.Warn(resp.GetWarnings())
		fmt.Fprintf(s.Text(), "%s %s%s\n", textutil.Sanitize(resource.FormatRef(resp.GetApplied().GetObject())), textutil.Sanitize(s.Qualify(resp.GetMessage())), cmdutil.DryRunNote(c))
		if rolledBack {
			fmt.Fprintln(s.Stderr, textutil.Sanitize(s.Qualify(fmt.Sprintf("no rollout was started, because the current template of %s was already rolled back; see "+
				"\"skein rollout history %s\"", resource.FormatRef(ref), resource.FormatRef(ref)))))
		}
		if !shouldWait || rolledBack {
			return nil
		}
		return waiter.All(c.Context, []*skeinv1.Applied{resp.GetApplied()}, false)
	}
}

// runsInstead is the annotation that marks a Deployment whose running revision differs from its
// template, as after a rollback.
const runsInstead = "skein.dev/runs-instead"

// alreadyRolledBack reports whether a Deployment's current template has already been rolled back.
// Resuming such a Deployment starts no rollout, so there is nothing to wait for.
func alreadyRolledBack(ctx context.Context, w *wait.Waiter, ref *skeinv1.ObjectRef) bool {
	object, _, err := resource.Read(ctx, w.Cluster, ref)
	if err != nil || w.Disabled || output.Field(object, "metadata", "annotations", runsInstead) == nil {
		return false
	}
	silent := *w
	silent.Timeout = 2 * time.Second // the leader already has the result
	silent.Progress = output.NewProgress(io.Discard, false, w.Session.Columns)
	err = silent.All(ctx, []*skeinv1.Applied{{Object: ref, Awaitable: true}}, false)
	return err != nil && clierr.From(err).Code == clierr.ExitRolledBack
}
