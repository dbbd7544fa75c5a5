package router

import (
	"bufio"
	"errors"
	"fmt"
	"io"
	"strings"

	"github.com/urfave/cli/v2"

	"github.com/skein-dev/skein/cli/internal/clierr"
	"github.com/skein-dev/skein/cli/internal/cmdutil"
	"github.com/skein-dev/skein/internal/text/printable"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

func logsCommand(s *cmdutil.Session) *cli.Command {
	return &cli.Command{
		Name:  "logs",
		Usage: "show the router's messages or its access log",
		UsageText: `skein router logs                      messages from all nodes
skein router logs --access -f          follow the access log
skein router logs --node n2 --tail 20  the last messages on one node`,
		Description: "Without --node, each line is prefixed with the name of its node. To enable the access log, run " +
			"\"skein router set --access-log\".",
		Flags: []cli.Flag{
			&cli.StringFlag{Name: "node", Usage: "show only the log of node `NAME`"},
			&cli.BoolFlag{Name: "access", Usage: "show the access log"},
			&cli.BoolFlag{Name: "follow", Aliases: []string{"f"}, Usage: "stream new lines"},
			&cli.Int64Flag{Name: "tail", Value: -1, Usage: "show the last `N` lines of each node; -1 shows all"},
		},
		Action: s.Action(runLogs),
	}
}

func runLogs(s *cmdutil.Session, c *cli.Context) error {
	if c.Args().Present() {
		return clierr.Usage("select a node with --node", "unexpected argument %q", c.Args().First())
	}
	cluster, err := s.Connect(c)
	if err != nil {
		return err
	}
	req := &skeinv1.RouterLogsRequest{Node: c.String("node"), Access: c.Bool("access"), Follow: c.Bool("follow"), TailLines: c.Int64("tail")}
	stream, err := cluster.RouterLogs(c.Context, req)
	if err != nil {
		return err
	}
	defer func() { _ = stream.Close() }() // Receive returns any error
	out := bufio.NewWriter(s.Stdout)
	for empty := true; ; {
		msg, err := stream.Receive()
		if errors.Is(err, io.EOF) {
			if empty && req.GetTailLines() != 0 {
				fmt.Fprintln(s.Stderr, "note: "+s.Qualify(emptyLogNotice(req.GetAccess())))
			}
			return nil
		}
		if err != nil {
			return err
		}
		if msg.GetNotice() != "" {
			fmt.Fprintln(s.Stderr, "warning: "+printable.Escape(msg.GetNotice()))
		}
		empty = empty && len(msg.GetLines()) == 0
		writeLogLines(out, msg, req.GetNode() == "")
		if err := out.Flush(); err != nil {
			return err
		}
	}
}

func emptyLogNotice(access bool) string {
	if access {
		return `no requests have been logged; enable the access log with "skein router set --access-log"`
	}
	return "the log is empty; the router starts when the first Ingress is created"
}

// writeLogLines prints the lines in msg. It escapes control characters, because the lines may
// contain text from any client.
func writeLogLines(w io.Writer, msg *skeinv1.RouterLogsResponse, withNode bool) {
	prefix := ""
	if withNode {
		prefix = msg.GetNode() + " | "
	}
	for line := range strings.Lines(string(msg.GetLines())) {
		line = strings.ReplaceAll(strings.TrimSuffix(line, "\n"), "\t", "    ") // stack traces are indented with tabs
		fmt.Fprintln(w, printable.Escape(prefix+line))
	}
}
