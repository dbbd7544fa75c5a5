package backup

import (
	"fmt"
	"slices"

	"github.com/urfave/cli/v2"

	"github.com/skein-dev/skein/cli/internal/client"
	"github.com/skein-dev/skein/cli/internal/cmdutil"
	"github.com/skein-dev/skein/cli/internal/textutil"
	"github.com/skein-dev/skein/internal/text/bytesize"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

// excludePatterns omits empty patterns, so that an empty --exclude removes those of a schedule.
func excludePatterns(c *cli.Context) []string {
	return slices.DeleteFunc(slices.Clone(c.StringSlice("exclude")), func(pattern string) bool { return pattern == "" })
}

// printHostPaths lists the host paths that a schedule saves, and those that it leaves out.
func printHostPaths(s *cmdutil.Session, c *cli.Context, cluster *client.Cluster, schedule *skeinv1.BackupScheduleInfo) {
	survey, err := cluster.SurveyHostPaths(c.Context, &skeinv1.SurveyHostPathsRequest{Namespace: schedule.GetNamespace(), Exclude: schedule.GetExclude()})
	if err != nil {
		s.Warn([]string{"cannot list the host paths: " + err.Error()})
		return
	}

	for _, p := range survey.GetPaths() {
		fmt.Fprintf(s.Text(), "includes %s on %s (%s)\n", textutil.Sanitize(p.GetPath()), textutil.Sanitize(p.GetNode()), bytesize.BinaryWithUnit(p.GetBytes()))
	}
	for _, p := range survey.GetOmitted() {
		text := fmt.Sprintf("leaves out %s on %s: %s", p.GetPath(), p.GetNode(), p.GetReason())
		if p.GetHint() == "" {
			fmt.Fprintln(s.Text(), textutil.Sanitize(text))
			continue
		}
		s.Warn([]string{"the schedule " + text + "; " + p.GetHint()})
	}
}
