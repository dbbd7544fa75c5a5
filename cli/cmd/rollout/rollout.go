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
		Category: cmdutil.GroupChange,
		Usage:    "manage the rollout of a Deployment",
		Subcommands: []*cli.Command{
			{
				Name: "status", ArgsUsage: "deploy/NAME", Usage: "show the progress of a rollout; with -w until it ends",
				UsageText: `skein rollout status deploy/web
skein rollout status deploy/web -w && echo done     3: it waits for somebody; 4: it was rolled back`,
				Description: "With -w, a paused rollout and a canary that waits for promotion exit with 3, as they do not converge by themselves.",
				Flags: []cli.Flag{
					&cli.BoolFlag{Name: "watch", Aliases: []string{"w"}, Usage: "follow it, and end as it does"},
					&cli.StringFlag{Name: "timeout", Value: cmdutil.DefaultWait, Usage: "follow it as with -w, and give up after `DURATION`; 0: never"},
				},
				Action: s.Action(rolloutStatus),
			},
			{
				Name: "history", ArgsUsage: "deploy/NAME", Usage: "list the revisions of a Deployment and their outcome",
				UsageText: `skein rollout history deploy/web
skein rollout history deploy/web --revision 3     its template, and why it failed`,
				Description: "CHANGE-CAUSE is the Deployment's annotation kubernetes.io/change-cause at the time of the revision.",
				Flags: []cli.Flag{
					&cli.IntFlag{Name: "revision", Usage: "show revision `N` alone"},
					&cli.BoolFlag{Name: "no-headers", Usage: "rows alone"},
				},
				Action: s.Action(rolloutHistory),
			},
			{
				Name: "undo", ArgsUsage: "deploy/NAME", Usage: "return to an earlier revision, and wait",
				UsageText: `skein rollout undo deploy/web                     to the last good one before
skein rollout undo deploy/web --to-revision 2
skein rollout undo deploy/web --to-revision 3     try again what was rolled back, if 3 was`,
				Description: "This includes the ConfigMaps and Secrets of that revision.",
				Flags:       append([]cli.Flag{&cli.IntFlag{Name: "to-revision", Usage: "to revision `N` of \"skein rollout history\""}, cmdutil.DryRunFlag()}, cmdutil.WaitFlags()...),
				Action:      changeRollout(s, skeinv1.RolloutChange_ROLLOUT_CHANGE_UNDO),
			},
			{
				Name: "restart", ArgsUsage: restart.ArgsUsage, Usage: "the same as \"skein restart\"",
				UsageText: "skein rollout restart deploy/web",
				Flags:     restart.Flags,
				Action:    restart.Action,
			},
			{
				Name: "pause", ArgsUsage: "deploy/NAME", Usage: "hold the rollout, and later changes of the template",
				UsageText: "skein rollout pause deploy/web",
				Action:    changeRollout(s, skeinv1.RolloutChange_ROLLOUT_CHANGE_PAUSE),
			},
			{
				Name: "resume", ArgsUsage: "deploy/NAME", Usage: "continue a paused rollout, and wait",
				UsageText: "skein rollout resume deploy/web",
				Flags:     cmdutil.WaitFlags(),
				Action:    changeRollout(s, skeinv1.RolloutChange_ROLLOUT_CHANGE_RESUME),
			},
			{
				Name: "promote", ArgsUsage: "deploy/NAME", Usage: "accept a canary: replace the other Pods too, and wait",
				UsageText:   "skein rollout promote deploy/web",
				Description: `A Deployment annotated skein.dev/canary: "1" starts one Pod of a new revision and waits for promote or abort.`,
				Flags:       cmdutil.WaitFlags(),
				Action:      changeRollout(s, skeinv1.RolloutChange_ROLLOUT_CHANGE_PROMOTE),
			},
			{
				Name: "abort", ArgsUsage: "deploy/NAME", Usage: "give up a rollout, or a change that has not begun: return to the last healthy revision, and wait",
				UsageText: "skein rollout abort deploy/web",
				Flags:     cmdutil.WaitFlags(),
				Action:    changeRollout(s, skeinv1.RolloutChange_ROLLOUT_CHANGE_ABORT),
			},
		},
	}
}

// oneDeployment reads the Deployment that a verb is about. A name alone will do.
func oneDeployment(s *cmdutil.Session, c *cli.Context) (*client.Cluster, *skeinv1.ObjectRef, error) {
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
		if args = target.Workloads(c.Context, cluster, args); !strings.Contains(args[0], "/") {
			args = []string{"deploy", args[0]} // what is done with it says that it is not there
		}
	}
	refs, err := resource.NamedRefs(cluster, c, args)
	if err != nil {
		return nil, nil, err
	}
	if len(refs) > 1 {
		return nil, nil, clierr.UnexpectedArg(c, args[len(args)-1])
	}
	refs[0].Kind = resource.LookupKind(refs[0].GetKind()).Names[0] // as the server prints it
	return cluster, refs[0], nil
}

func rolloutStatus(s *cmdutil.Session, c *cli.Context) error {
	cluster, ref, err := oneDeployment(s, c)
	if err != nil {
		return err
	}
	if c.Bool("watch") || c.IsSet("timeout") && !c.IsSet("watch") {
		wait, err := wait.New(s, c, cluster)
		if err != nil {
			return err
		}
		if err := wait.All(c.Context, []*skeinv1.Applied{{Object: ref, Awaitable: true}}, false); err != nil {
			return err
		}
		return held(c.Context, cluster, ref)
	}
	answer, err := cluster.RolloutStatus(c.Context, &skeinv1.RolloutStatusRequest{Object: ref})
	if err != nil {
		return err
	}
	s.WarnStale(answer.GetAgeMs(), "")
	fmt.Fprintf(s.Stdout, "%s: %s\n", textutil.Sanitize(resource.FormatRef(ref)), textutil.Sanitize(answer.GetText()))
	if object, _, err := resource.Read(c.Context, cluster, ref); err == nil && !rolledOut(object) && progressReason(object) != "NewRevisionAvailable" && !c.IsSet("watch") {
		fmt.Fprintln(s.Stderr, "hint: "+textutil.Sanitize(s.Qualify(rolloutHint(object, resource.FormatRef(ref)))))
	}
	return nil
}

// rolloutHint says what to do about a rollout that is not complete.
func rolloutHint(object map[string]any, name string) string {
	switch progressReason(object) {
	case "RolledBack":
		return fmt.Sprintf("this is the end, and a failure: see why with \"skein explain %s\"", name)
	case "RevisionFailed", "ProgressDeadlineExceeded":
		return fmt.Sprintf("see why with \"skein explain %s\", or go back with \"skein rollout abort %s\"", name, name)
	case "RollingBack":
		return "the revision before is coming back; -w waits for that"
	case "CanaryReady":
		return promoteHint(name)
	}
	if paused, _ := output.Field(object, "spec", "paused").(bool); paused {
		return fmt.Sprintf("it goes on with \"skein rollout resume %s\"", name)
	}
	if conditionOf(object, "ConfigMissing") != nil {
		return fmt.Sprintf("it goes on once that is there; drop the change with \"skein rollout abort %s\"", name)
	}
	if output.Field(object, "spec", "updateStrategy", "type") == "OnDelete" && isAvailable(object) {
		return "nothing more happens by itself: \"skein delete pod POD\" replaces one"
	}
	if held := number(object, "spec", "updateStrategy", "rollingUpdate", "partition"); held > 0 && isAvailable(object) &&
		number(object, "status", "updatedReplicas") >= number(object, "spec", "replicas")-held {
		return "nothing more happens by itself: lower spec.updateStrategy.rollingUpdate.partition to go on"
	}
	return "this is not the end, and no failure; -w waits for the end, and its exit code tells how it went"
}

// isAvailable tells whether a StatefulSet or DaemonSet has all its Pods, of whichever revision.
func isAvailable(object map[string]any) bool {
	status := func(name string) int64 { return number(object, "status", name) }
	return status("observedGeneration") >= number(object, "metadata", "generation") &&
		status("availableReplicas") >= number(object, "spec", "replicas") && status("numberAvailable") >= status("desiredNumberScheduled")
}

func promoteHint(name string) string {
	return fmt.Sprintf("skein rollout promote %s, or back with skein rollout abort %s", name, name)
}

// progressReason is what the leader says of the rollout of an object, "" if it has yet to look.
func progressReason(object map[string]any) string {
	if number(object, "status", "observedGeneration") < number(object, "metadata", "generation") {
		return ""
	}
	reason, _ := output.Field(conditionOf(object, "Progressing"), "reason").(string)
	return reason
}

// conditionOf is nil if an object has no condition of a type.
func conditionOf(object map[string]any, kind string) any {
	conditions, _ := output.Field(object, "status", "conditions").([]any)
	for _, condition := range conditions {
		if output.Field(condition, "type") == kind {
			return condition
		}
	}
	return nil
}

// number is 0 where there is none, as it is left out of JSON.
func number(object map[string]any, path ...string) int64 {
	value, _ := output.Field(object, path...).(json.Number)
	n, _ := value.Int64()
	return n
}

// rolledOut tells whether all Pods are of what is asked for, and available.
func rolledOut(object map[string]any) bool {
	number := func(path ...string) int64 { return number(object, path...) }
	want, updated, available := int64(1), number("status", "updatedReplicas"), number("status", "availableReplicas")
	switch {
	case output.Field(object, "status", "desiredNumberScheduled") != nil: // a DaemonSet
		want, updated, available = number("status", "desiredNumberScheduled"), number("status", "updatedNumberScheduled"), number("status", "numberAvailable")
	case output.Field(object, "spec", "replicas") != nil:
		want = number("spec", "replicas")
	}
	return updated >= want && available >= want && number("status", "observedGeneration") >= number("metadata", "generation") &&
		output.Field(object, "metadata", "annotations", runsInstead) == nil
}

// held is the failure of a rollout that was waited for and waits for somebody itself:
// whoever changed the Deployment wanted that, whoever asks whether it is rolled out is
// told no.
func held(ctx context.Context, cluster *client.Cluster, ref *skeinv1.ObjectRef) error {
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
			Message: fmt.Sprintf("%s is paused: %v of %v Pods are of what is asked for", name, updated, want),
			Hint:    "skein rollout resume " + name, Code: clierr.ExitNotConverged,
		}
	}
	if progressReason(object) == "CanaryReady" {
		return &clierr.Failure{
			Message: fmt.Sprintf("the canary of %s waits to be promoted: %v of %v Pods are of what is asked for", name, updated, want),
			Hint:    promoteHint(name), Code: clierr.ExitNotConverged,
		}
	}
	return nil
}

func rolloutHistory(s *cmdutil.Session, c *cli.Context) error {
	if c.IsSet("revision") && c.Int("revision") < 1 {
		return clierr.Usage("", "--revision %d: they count from 1", c.Int("revision"))
	}
	cluster, ref, err := oneDeployment(s, c)
	if err != nil {
		return err
	}
	answer, err := cluster.RolloutHistory(c.Context, &skeinv1.RolloutHistoryRequest{Object: ref, Revision: int64(c.Int("revision"))})
	if err != nil {
		return err
	}
	s.WarnStale(answer.GetAgeMs(), "")
	if answer.GetTable() == nil {
		fmt.Fprint(s.Stdout, textutil.Sanitize(answer.GetText()))
		return nil
	}
	if len(answer.GetTable().GetRows()) == 0 {
		fmt.Fprintf(s.Stderr, "%s has no revisions yet\n", textutil.Sanitize(resource.FormatRef(ref)))
		return nil
	}
	table := &output.Table{Columns: answer.GetTable().GetColumns(), Now: s.Now}
	var rows [][]string
	for _, row := range answer.GetTable().GetRows() {
		rows = append(rows, table.FormatCells(row))
	}
	return table.Print(s.Stdout, !c.Bool("no-headers"), rows)
}

func changeRollout(s *cmdutil.Session, change skeinv1.RolloutChange) cli.ActionFunc {
	return func(c *cli.Context) error {
		if c.IsSet("to-revision") && c.Int("to-revision") < 1 {
			return clierr.Usage("see them with \"skein rollout history\"", "--to-revision %d: they count from 1", c.Int("to-revision"))
		}
		cluster, ref, err := oneDeployment(s, c)
		if err != nil {
			return err
		}
		waits := change != skeinv1.RolloutChange_ROLLOUT_CHANGE_PAUSE
		var waiter *wait.Waiter
		if waits {
			if waiter, err = wait.New(s, c, cluster); err != nil {
				return err
			}
		}
		before := change == skeinv1.RolloutChange_ROLLOUT_CHANGE_RESUME && rolledBackBefore(c.Context, waiter, ref)
		request := &skeinv1.ChangeRolloutRequest{Object: ref, Change: change, ToRevision: int64(c.Int("to-revision"))}
		if c.Bool("dry-run") {
			request = &skeinv1.ChangeRolloutRequest{Object: ref, DryRun: request}
		}
		answer, err := cluster.ChangeRollout(c.Context, request)
		if err != nil {
			return err
		}
		fmt.Fprintf(s.Stdout, "%s %s%s\n", textutil.Sanitize(resource.FormatRef(answer.GetApplied().GetObject())), textutil.Sanitize(s.Qualify(answer.GetMessage())), cmdutil.DryRunNote(c))
		if before {
			fmt.Fprintln(s.Stderr, textutil.Sanitize(s.Qualify(fmt.Sprintf("this begins no rollout: what %s asks for was rolled back before; see \"skein rollout history %s\"", resource.FormatRef(ref), resource.FormatRef(ref)))))
		}
		if !waits || before {
			return nil
		}
		return waiter.All(c.Context, []*skeinv1.Applied{answer.GetApplied()}, false)
	}
}

// runsInstead is the annotation of a Deployment that runs another revision than it asks for.
const runsInstead = "skein.dev/runs-instead"

// rolledBackBefore tells whether a Deployment asks for nothing but what was rolled back already: to
// resume it begins no rollout whose end there is to wait for.
func rolledBackBefore(ctx context.Context, w *wait.Waiter, ref *skeinv1.ObjectRef) bool {
	object, _, err := resource.Read(ctx, w.Cluster, ref)
	if err != nil || w.Disabled || output.Field(object, "metadata", "annotations", runsInstead) == nil {
		return false
	}
	silent := *w
	silent.Timeout = 2 * time.Second // the leader has judged it long ago
	silent.Progress = output.NewProgress(io.Discard, false, w.Session.Columns)
	err = silent.All(ctx, []*skeinv1.Applied{{Object: ref, Awaitable: true}}, false)
	return err != nil && clierr.From(err).Code == clierr.ExitRolledBack
}
