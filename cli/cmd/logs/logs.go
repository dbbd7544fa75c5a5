// Package logs implements the logs command.
package logs

import (
	"bufio"
	"time"

	"github.com/urfave/cli/v2"

	"github.com/skein-dev/skein/cli/compose"
	"github.com/skein-dev/skein/cli/internal/clierr"
	"github.com/skein-dev/skein/cli/internal/cmdutil"
	"github.com/skein-dev/skein/cli/internal/logstream"
	"github.com/skein-dev/skein/cli/internal/project"
	"github.com/skein-dev/skein/cli/internal/target"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

func NewCommand(s *cmdutil.Session) *cli.Command {
	return &cli.Command{
		Name:      "logs",
		Category:  cmdutil.GroupSee,
		Usage:     "show the output of containers, with replicas merged",
		ArgsUsage: "POD… | deploy/NAME… | -l SELECTOR",
		UsageText: `skein logs web-1                      one Pod
skein logs web -f                     of a Deployment: all its Pods, and what they go on to write
skein logs -l app=web --since 10m     those that a selector finds
skein logs web-1 -p --tail 20         the run before the last restart
skein logs -f                         of the whole project, in a folder with a Compose file`,
		Description: "Without -c all containers of a Pod are shown. With several sources, each line begins with the name of its source.",
		Flags: []cli.Flag{
			cmdutil.SelectorFlag(),
			&cli.StringFlag{Name: "container", Aliases: []string{"c"}, Usage: "of the container `NAME` alone"},
			&cli.BoolFlag{Name: "follow", Aliases: []string{"f"}, Usage: "go on with what is being written"},
			&cli.BoolFlag{Name: "previous", Aliases: []string{"p"}, Usage: "of the run before the last restart"},
			&cli.BoolFlag{Name: "all-containers", Usage: "of all containers, which is so without -c anyway"},
			&cli.StringFlag{Name: "since", Usage: "no older than `DURATION`"},
			&cli.StringFlag{Name: "since-time", Usage: "written since `TIME`, as 2026-01-02T15:04:05Z"},
			&cli.Int64Flag{Name: "tail", Value: -1, Usage: "the last `N` lines of each container; -1: all"},
			&cli.Int64Flag{Name: "limit-bytes", Usage: "at most `N` bytes in all; 0: no limit"},
			&cli.BoolFlag{Name: "timestamps", Aliases: []string{"t"}, Usage: "with the time of each line"},
			&cli.BoolFlag{Name: "prefix", Usage: "say in front of each line which Pod wrote it; =false: never"},
			&cli.BoolFlag{Name: "no-color", Usage: "without colours, as with the variable NO_COLOR"},
			&cli.BoolFlag{Name: "no-log-prefix", Usage: "the same as --prefix=false"},
		},
		Action: s.Action(runLogs),
	}
}

func runLogs(s *cmdutil.Session, c *cli.Context) error {
	selector, proj := c.String("selector"), ""
	if !c.Args().Present() && selector == "" {
		if found, err := project.Name(s, c); err == nil { // a file that is wrong is told by those who need it
			proj = found
		}
		if proj == "" {
			return clierr.MissingArg(c, "a Pod")
		}
		selector = compose.PartOf + "=" + proj
	}
	if c.Args().Present() && c.String("selector") != "" {
		return clierr.Usage("usage: "+clierr.UsageLine(c.Command), "a selector stands in place of names")
	}
	since, err := since(s, c)
	if err != nil {
		return err
	}
	if c.Bool("all-containers") && c.String("container") != "" {
		return clierr.Usage("usage: "+clierr.UsageLine(c.Command), "--all-containers and -c contradict each other")
	}
	cluster, err := s.Connect(c)
	if err != nil {
		return err
	}
	if proj != "" {
		cluster.Namespace = proj
	} else if c.Args().Present() {
		target.EnterProject(s, c, cluster, c.Args().Slice()...)
	}
	names, container := logstream.PodAndContainer(c.Context, cluster, c.Args().Slice(), c.String("container"))
	request := &skeinv1.LogsRequest{
		Namespace: cluster.Namespace, LabelSelector: selector, Container: container,
		Follow: c.Bool("follow"), Previous: c.Bool("previous"), SinceMs: since.Milliseconds(), TailLines: c.Int64("tail"),
		Batches: true,
	}
	for _, arg := range names {
		ref, own := project.ContainerRef(c.Context, cluster, cluster.Namespace, arg)
		if request.Objects = append(request.Objects, ref); len(names) == 1 && container == "" {
			request.Container = own
		}
	}
	to := s.Stdout
	if limit := c.Int64("limit-bytes"); limit > 0 {
		to = &logstream.LimitedWriter{W: to, Remaining: limit}
	}
	merged := &logstream.Merger{
		Session: s, W: bufio.NewWriterSize(to, 64<<10), Timestamps: c.Bool("timestamps"), Color: s.OutTTY && cmdutil.ColorEnabled() && !c.Bool("no-color"),
		Label: logstream.LabelWhenSeveral, Pods: map[string]*logstream.Source{}, Lines: map[string]*logstream.Line{},
	}
	merged.Label = logstream.FindSources(c.Context, cluster, request).Label(c.Bool("prefix"))
	if c.IsSet("prefix") && !c.Bool("prefix") || c.Bool("no-log-prefix") {
		merged.Label = logstream.LabelNever
	}
	return target.SuggestName(s, c, cluster, logstream.Follow(c.Context, s, cluster, merged, request), names...)
}

// since is how far back to begin; 0: at the first line that is kept.
func since(s *cmdutil.Session, c *cli.Context) (time.Duration, error) {
	text := c.String("since-time")
	if text == "" {
		return cmdutil.ParseDuration("--since", c.String("since"))
	}
	if c.String("since") != "" {
		return 0, clierr.Usage("usage: "+clierr.UsageLine(c.Command), "--since and --since-time contradict each other")
	}
	at, err := time.Parse(time.RFC3339Nano, text)
	if err != nil {
		return 0, clierr.Usage("", "--since-time %q: want a time as 2026-01-02T15:04:05Z", text)
	}
	return max(time.Millisecond, s.Now().Sub(at)), nil
}
