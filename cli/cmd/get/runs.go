package get

import (
	"fmt"
	"strings"

	"github.com/urfave/cli/v2"

	"github.com/skein-dev/skein/cli/internal/clierr"
	"github.com/skein-dev/skein/cli/internal/cmdutil"
	"github.com/skein-dev/skein/cli/internal/output"
	"github.com/skein-dev/skein/cli/internal/resource"
	"github.com/skein-dev/skein/cli/internal/target"
	"github.com/skein-dev/skein/cli/internal/textutil"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

func NewRunsCommand(s *cmdutil.Session) *cli.Command {
	return &cli.Command{
		Name:      "runs",
		Category:  cmdutil.GroupSee,
		Usage:     "list the last runs of a CronJob, and those that were missed",
		ArgsUsage: "NAME",
		UsageText: `skein runs backup
skein runs cronjob/backup --no-headers`,
		Description: "The newest comes first. OUTPUT is the last line that a run wrote, or why there was none. Times are those of the CronJob's time zone.",
		Flags:       []cli.Flag{&cli.BoolFlag{Name: "no-headers", Usage: "rows alone"}},
		Action:      s.Action(runRuns),
	}
}

func runRuns(s *cmdutil.Session, c *cli.Context) error {
	args := c.Args().Slice()
	if len(args) == 0 {
		return clierr.MissingArg(c, "a CronJob")
	}
	if len(args) == 1 && !strings.Contains(args[0], "/") {
		args = []string{"cronjob", args[0]}
	}
	cluster, err := target.ConnectFor(s, c, args)
	if err != nil {
		return err
	}
	refs, err := resource.NamedRefs(cluster, c, args)
	if err != nil {
		return err
	}
	if len(refs) > 1 {
		return clierr.UnexpectedArg(c, args[len(args)-1])
	}
	ref := refs[0]
	if ref.Kind = resource.LookupKind(ref.GetKind()).Names[0]; ref.GetKind() != "cronjob" {
		return clierr.Usage("see its Pods with \"skein get pods\"", "%s is no CronJob, and has no runs", resource.FormatRef(ref))
	}
	answer, err := cluster.RolloutHistory(c.Context, &skeinv1.RolloutHistoryRequest{Object: ref})
	if err != nil {
		return err
	}
	s.WarnStale(answer.GetAgeMs(), "")
	if len(answer.GetTable().GetRows()) == 0 {
		fmt.Fprintf(s.Stderr, "%s has had no run yet\n", textutil.Sanitize(resource.FormatRef(ref)))
		return nil
	}
	table := &output.Table{Columns: answer.GetTable().GetColumns(), Now: s.Now}
	var rows [][]string
	for _, row := range answer.GetTable().GetRows() {
		rows = append(rows, table.FormatCells(row))
	}
	return table.Print(s.Stdout, !c.Bool("no-headers"), rows)
}
