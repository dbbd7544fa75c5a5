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
		Category:  cmdutil.GroupInspect,
		Usage:     "list the recent and missed runs of a CronJob",
		ArgsUsage: "NAME",
		UsageText: `skein runs backup
skein runs cronjob/backup --no-headers`,
		Description: "The newest run is listed first. OUTPUT is the last line that a run wrote, or the reason " +
			"why the run has no output. Times are in the CronJob's time zone.",
		Flags:  []cli.Flag{&cli.BoolFlag{Name: "no-headers", Usage: "omit the column headers"}},
		Action: s.Action(runRuns),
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
	ref.Kind = resource.LookupKind(ref.GetKind()).Names[0]
	if ref.GetKind() != "cronjob" {
		return clierr.Usage(`run "skein get pods" to list Pods`, "%s is not a CronJob", resource.FormatRef(ref))
	}
	resp, err := cluster.RolloutHistory(c.Context, &skeinv1.RolloutHistoryRequest{Object: ref})
	if err != nil {
		return err
	}
	s.WarnStale(resp.GetAgeMs(), "")
	if len(resp.GetTable().GetRows()) == 0 {
		fmt.Fprintf(s.Stderr, "%s has not run yet\n", textutil.Sanitize(resource.FormatRef(ref)))
		return nil
	}
	table := &output.Table{Columns: resp.GetTable().GetColumns(), Now: s.Now}
	var rows [][]string
	for _, row := range resp.GetTable().GetRows() {
		rows = append(rows, table.FormatCells(row))
	}
	return table.Print(s.Text(), !c.Bool("no-headers"), rows)
}
