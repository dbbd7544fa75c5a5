package cli

import (
	"bufio"
	"os"
	"time"

	"github.com/urfave/cli/v2"

	"github.com/skein-dev/skein/cli/compose"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

func (s *session) logsCommand() *cli.Command {
	return &cli.Command{
		Name:      "logs",
		Category:  groupSee,
		Usage:     "show the output of containers, with replicas merged",
		ArgsUsage: "POD… | deploy/NAME… | -l SELECTOR",
		UsageText: `skein logs web-1                      one Pod
skein logs web -f                     of a Deployment: all its Pods, and what they go on to write
skein logs -l app=web --since 10m     those that a selector finds
skein logs web-1 -p --tail 20         the run before the last restart
skein logs -f                         of the whole project, in a folder with a Compose file`,
		Description: "Without -c all containers of a Pod are shown. With several sources, each line begins with the name of its source.",
		Flags: []cli.Flag{
			selectorFlag(),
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
		Action: s.logs,
	}
}

func (s *session) logs(c *cli.Context) error {
	selector, project := c.String("selector"), ""
	if !c.Args().Present() && selector == "" {
		if found, err := s.projectName(c); err == nil { // a file that is wrong is told by those who need it
			project = found
		}
		if project == "" {
			return missing(c, "a Pod")
		}
		selector = compose.PartOf + "=" + project
	}
	if c.Args().Present() && c.String("selector") != "" {
		return usageError("usage: "+usageLine(c.Command), "a selector stands in place of names")
	}
	since, err := s.since(c)
	if err != nil {
		return err
	}
	if c.Bool("all-containers") && c.String("container") != "" {
		return usageError("usage: "+usageLine(c.Command), "--all-containers and -c contradict each other")
	}
	cluster, err := s.connect(c)
	if err != nil {
		return err
	}
	if project != "" {
		cluster.namespace = project
	} else if c.Args().Present() {
		s.enterProject(c, cluster, c.Args().Slice()...)
	}
	names, container := cluster.podAndContainer(c.Context, c.Args().Slice(), c.String("container"))
	request := &skeinv1.LogsRequest{
		Namespace: cluster.namespace, LabelSelector: selector, Container: container,
		Follow: c.Bool("follow"), Previous: c.Bool("previous"), SinceMs: since.Milliseconds(), TailLines: c.Int64("tail"),
		Batches: true,
	}
	for _, arg := range names {
		ref, own := cluster.containerRef(c.Context, cluster.namespace, arg)
		if request.Objects = append(request.Objects, ref); len(names) == 1 && container == "" {
			request.Container = own
		}
	}
	to := s.stdout
	if limit := c.Int64("limit-bytes"); limit > 0 {
		to = &limited{w: to, left: limit}
	}
	merged := &merged{
		session: s, w: bufio.NewWriterSize(to, 64<<10), times: c.Bool("timestamps"), colour: s.outTTY && colourful() && !c.Bool("no-color"),
		label: labelWhenSeveral, pods: map[string]*source{}, lines: map[string]*line{},
	}
	merged.label = cluster.logSources(c.Context, request).label(c.Bool("prefix"))
	if c.IsSet("prefix") && !c.Bool("prefix") || c.Bool("no-log-prefix") {
		merged.label = labelNever
	}
	return s.meantName(c, cluster, s.followOutput(c.Context, cluster, merged, request), names...)
}

// since is how far back to begin; 0: at the first line that is kept.
func (s *session) since(c *cli.Context) (time.Duration, error) {
	text := c.String("since-time")
	if text == "" {
		return parseDuration("--since", c.String("since"))
	}
	if c.String("since") != "" {
		return 0, usageError("usage: "+usageLine(c.Command), "--since and --since-time contradict each other")
	}
	at, err := time.Parse(time.RFC3339Nano, text)
	if err != nil {
		return 0, usageError("", "--since-time %q: want a time as 2026-01-02T15:04:05Z", text)
	}
	return max(time.Millisecond, s.now().Sub(at)), nil
}

// colourful honours https://no-color.org.
func colourful() bool { return os.Getenv("NO_COLOR") == "" && os.Getenv("TERM") != "dumb" }

// What stands in front of a line.
type logLabel int

const (
	labelWhenSeveral logLabel = iota // who it is, once a second one was seen
	labelPod
	labelContainer
	labelBoth
	labelNever
)
