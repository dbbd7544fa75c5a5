// Package logs implements the logs command.
package logs

import (
	"bufio"
	"strings"
	"time"

	"github.com/urfave/cli/v2"

	"github.com/skein-dev/skein/cli/compose"
	"github.com/skein-dev/skein/cli/internal/client"
	"github.com/skein-dev/skein/cli/internal/clierr"
	"github.com/skein-dev/skein/cli/internal/cmdutil"
	"github.com/skein-dev/skein/cli/internal/logstream"
	"github.com/skein-dev/skein/cli/internal/project/live"
	"github.com/skein-dev/skein/cli/internal/projectflags"
	"github.com/skein-dev/skein/cli/internal/target"
	"github.com/skein-dev/skein/cli/internal/textutil"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

func NewCommand(s *cmdutil.Session) *cli.Command {
	return &cli.Command{
		Name:      "logs",
		Category:  cmdutil.GroupInspect,
		Usage:     "show container logs, merged across replicas",
		ArgsUsage: "POD… | deploy/NAME… | -l SELECTOR",
		UsageText: `skein logs web-1                   one Pod
skein logs web -f                  follow all Pods of a Deployment
skein logs -l app=web --since 10m  Pods that match a selector
skein logs deploy/web --since 12h  include deleted Pods and lost nodes
skein logs job/sync --since 7d --grep error
skein logs web-1 -p --tail 20      the run before the last restart
skein logs -f                      the Compose project in this directory`,
		Description: "Lines from several Pods or containers are prefixed with their source. With --since, " +
			"--since-time or --until, the archived logs of deleted Pods, earlier restarts and lost nodes " +
			"are included. With -f, a workload is followed through restarts and failovers until it is deleted or has finished. " +
			"To select a Compose project, put -p before the command: \"skein -p shop logs\".",
		Flags: []cli.Flag{
			cmdutil.SelectorFlag(),
			&cli.StringFlag{Name: "container", Aliases: []string{"c"}, Usage: "show only the container `NAME`"},
			&cli.BoolFlag{Name: "follow", Aliases: []string{"f"}, Usage: "stream new output"},
			&cli.BoolFlag{Name: "previous", Aliases: []string{"p"}, Usage: "show the logs from the previous container instance"},
			&cli.BoolFlag{Name: "all-containers", Usage: "show all containers (the default without -c)"},
			&cli.StringFlag{Name: "since", Usage: "show only lines newer than `AGE`, which is a duration or a time"},
			&cli.StringFlag{Name: "since-time", Usage: "show only lines written since `TIME`, such as 2026-01-02T15:04:05Z"},
			&cli.StringFlag{Name: "until", Usage: "show only lines older than `AGE`, which is a duration or a time"},
			&cli.StringFlag{Name: "grep", Usage: "show only lines that match `REGEXP`; start it with (?i) to ignore case"},
			&cli.Int64Flag{Name: "tail", Value: -1, Usage: "show the last `N` lines of each container; -1 shows all"},
			&cli.Int64Flag{Name: "limit-bytes", Usage: "stop after `N` bytes in total; 0 means no limit"},
			&cli.BoolFlag{Name: "timestamps", Aliases: []string{"t"}, Usage: "show the time of each line"},
			&cli.BoolFlag{Name: "prefix", Usage: "prefix each line with its Pod; --prefix=false disables prefixes"},
			&cli.BoolFlag{Name: "no-color", Usage: "disable color, like NO_COLOR"},
			&cli.BoolFlag{Name: "no-log-prefix", Usage: "same as --prefix=false"},
		},
		Action: s.Action(runLogs),
	}
}

func runLogs(s *cmdutil.Session, c *cli.Context) error {
	selector := c.String("selector")
	proj := ""
	if !c.Args().Present() && selector == "" {
		if found, err := projectflags.ProjectName(s, c); err == nil { // ignore errors: the Compose file is optional here
			proj = found
		}
		if proj == "" {
			return clierr.MissingArg(c, "a Pod")
		}
		selector = compose.PartOf + "=" + proj
	}
	if c.Args().Present() && c.String("selector") != "" {
		return clierr.Usage("usage: "+clierr.UsageLine(c.Command), "a selector cannot be combined with names")
	}
	since, err := cmdutil.Since(c, s.Now())
	if err != nil {
		return err
	}
	until, err := until(s, c, since)
	if err != nil {
		return err
	}
	if c.Bool("all-containers") && c.String("container") != "" {
		return clierr.Usage("usage: "+clierr.UsageLine(c.Command), "--all-containers and -c cannot be used together")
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
		Batches: true, History: since > 0 || until > 0, UntilMs: until.Milliseconds(), Grep: c.String("grep"),
	}
	for _, arg := range names {
		ref, serviceContainer := live.ContainerRef(c.Context, cluster, cluster.Namespace, arg)
		request.Objects = append(request.Objects, ref)
		if len(names) == 1 && container == "" {
			request.Container = serviceContainer
		}
		// A service that runs to completion has a new Job for each run.
		if app := compose.Namespace(arg); request.GetHistory() && len(names) == 1 && !strings.Contains(arg, "/") && ref.GetKind() == "job" && ref.GetName() != app {
			request.Objects = nil
			request.LabelSelector = "app=" + app
		}
	}
	out := s.Stdout
	if limit := c.Int64("limit-bytes"); limit > 0 {
		out = &logstream.LimitedWriter{W: out, Remaining: limit}
	}
	merged := &logstream.Merger{
		Session: s, W: bufio.NewWriterSize(out, 64<<10), Timestamps: c.Bool("timestamps"), Color: s.OutTTY && cmdutil.ColorEnabled() && !c.Bool("no-color"),
		Label: logstream.LabelWhenSeveral, Pods: map[string]*logstream.Source{}, Lines: map[string]*logstream.Line{},
	}
	merged.Label = logstream.FindSources(c.Context, cluster, request).Label(c.Bool("prefix"))
	if c.IsSet("prefix") && !c.Bool("prefix") || c.Bool("no-log-prefix") {
		merged.Label = logstream.LabelNever
	}
	err = target.SuggestName(s, c, cluster, logstream.Follow(c.Context, s, cluster, merged, request), names...)
	return suggestProject(c, cluster, err)
}

// suggestProject replaces the hint of a failure if the argument after -p is the name of a project.
// That is the flag's meaning in docker compose, and in most other commands.
func suggestProject(c *cli.Context, cluster *client.Cluster, err error) error {
	if err == nil || !c.Bool("previous") || !c.Args().Present() {
		return err
	}
	scoped := *cluster
	scoped.Namespace = compose.Namespace(c.Args().First())
	if !live.Exists(c.Context, &scoped) {
		return err
	}

	words := []string{"skein", "-p", scoped.Namespace, "logs"}
	for _, name := range c.Args().Tail() {
		words = append(words, textutil.ShellQuote(name))
	}
	if c.Bool("follow") {
		words = append(words, "-f")
	}

	failure := *clierr.From(err)
	failure.Hint = `after "logs", -p means --previous; for the project, run "` + strings.Join(words, " ") + `"`
	return &failure
}

// until returns how long ago the logs should end, or 0 for no limit.
func until(s *cmdutil.Session, c *cli.Context, since time.Duration) (time.Duration, error) {
	text := c.String("until")
	if text == "" {
		return 0, nil
	}
	if c.Bool("follow") {
		return 0, clierr.Usage("", "--until and --follow cannot be used together")
	}
	age, err := cmdutil.ParseAge("--until", text, s.Now())
	if err != nil {
		return 0, err
	}
	if since > 0 && age >= since {
		return 0, clierr.Usage("for the period from 3 to 2 hours ago, use --since 3h --until 2h", "--until must be later than --since")
	}
	return max(time.Millisecond, age), nil
}
