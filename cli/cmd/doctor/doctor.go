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
		Category: cmdutil.GroupSee,
		Usage:    "find problems, and say what to do about them",
		Subcommands: []*cli.Command{{
			Name:  "net",
			Usage: "compare the network state of all nodes, and test it with packets",
			UsageText: `skein doctor net
skein doctor net && echo well         exit code 1 where something is wrong`,
			Action: s.Action(doctorNet),
		}},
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
	answer, err := cluster.Doctor(c.Context, &skeinv1.DoctorRequest{})
	if err != nil {
		return err
	}
	for _, f := range answer.GetFindings() {
		fmt.Fprintf(s.Stdout, "%s: %s\n", textutil.Sanitize(f.GetNode()), textutil.Sanitize(s.Qualify(f.GetText())))
		if f.GetHint() != "" {
			fmt.Fprintf(s.Stdout, "  %s\n", textutil.Sanitize(s.QualifyHint(f.GetHint())))
		}
	}
	for _, note := range answer.GetNotes() {
		fmt.Fprintf(s.Stdout, "note: %s\n", textutil.Sanitize(note))
	}
	for _, line := range answer.GetSummary() {
		fmt.Fprintf(s.Stderr, "looked at %s\n", textutil.Sanitize(line))
	}
	switch n := len(answer.GetFindings()); n {
	case 0:
		_, err = fmt.Fprintln(s.Stdout, "nothing is wrong with the network")
		return err
	case 1:
		return clierr.Failed("", "one thing is wrong with the network")
	default:
		return clierr.Failed("", "%d things are wrong with the network", n)
	}
}
