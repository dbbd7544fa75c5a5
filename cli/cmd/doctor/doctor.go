// Package doctor implements the doctor command.
package doctor

import (
	"fmt"

	"github.com/urfave/cli/v2"

	"github.com/skein-dev/skein/cli/internal/clierr"
	"github.com/skein-dev/skein/cli/internal/cmdutil"
	"github.com/skein-dev/skein/cli/internal/textutil"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

func NewCommand(s *cmdutil.Session) *cli.Command {
	return &cli.Command{
		Name:     "doctor",
		Category: cmdutil.GroupInspect,
		Usage:    "diagnose problems and suggest fixes",
		Subcommands: []*cli.Command{{
			Name:  "net",
			Usage: "check the network state and connectivity of all nodes",
			UsageText: `skein doctor net
skein doctor net && echo ok  the exit code is 1 if there are problems`,
			Action: s.Action(doctorNet),
		}, failoverCommand(s)},
	}
}

func doctorNet(s *cmdutil.Session, c *cli.Context) error {
	if c.Args().Present() {
		return clierr.UnexpectedArg(c, c.Args().First())
	}
	cluster, err := s.Connect(c)
	if err != nil {
		return err
	}
	resp, err := cluster.Doctor(c.Context, &skeinv1.DoctorRequest{})
	if err != nil {
		return err
	}
	for _, f := range resp.GetFindings() {
		fmt.Fprintf(s.Text(), "%s: %s\n", textutil.Sanitize(f.GetNode()), textutil.Sanitize(s.Qualify(f.GetText())))
		if f.GetHint() != "" {
			fmt.Fprintf(s.Text(), "  %s\n", textutil.Sanitize(s.QualifyHint(f.GetHint())))
		}
	}
	for _, note := range resp.GetNotes() {
		fmt.Fprintf(s.Text(), "note: %s\n", textutil.Sanitize(note))
	}
	for _, line := range resp.GetSummary() {
		fmt.Fprintf(s.Stderr, "checked %s\n", textutil.Sanitize(line))
	}
	switch n := len(resp.GetFindings()); n {
	case 0:
		_, err = fmt.Fprintln(s.Stdout, "no network problems found")
		return err
	case 1:
		return clierr.Failed("", "found 1 network problem")
	default:
		return clierr.Failed("", "found %d network problems", n)
	}
}
