package describe

import (
	"github.com/urfave/cli/v2"

	"github.com/skein-dev/skein/cli/internal/clierr"
	"github.com/skein-dev/skein/cli/internal/cmdutil"
	"github.com/skein-dev/skein/cli/internal/textutil"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

func NewStatusCommand(s *cmdutil.Session) *cli.Command {
	return &cli.Command{
		Name:     "status",
		Category: cmdutil.GroupSee,
		Usage:    "show the state of the cluster on one screen",
		UsageText: `skein status                          nodes, leader, voters, what is not as wanted
skein status -o json                  the same facts for a program`,
		Description: "It includes the limits on failover that are active, since when, until when and why (in JSON: brakes). " +
			"Without a leader, this and all other reads are answered from the copy of a voter, or of a node: a warning on standard error says how old it is and what it lacks (in JSON: ageMs and partial).",
		Flags:  []cli.Flag{&cli.StringFlag{Name: "output", Aliases: []string{"o"}, Usage: "`FORMAT` json"}},
		Action: s.Action(runStatus),
	}
}

func runStatus(s *cmdutil.Session, c *cli.Context) error {
	asJSON, err := cmdutil.WantJSON(c)
	if err != nil {
		return err
	}
	cluster, err := s.Connect(c)
	if err != nil {
		return err
	}
	answer, err := cluster.Status(c.Context, &skeinv1.StatusRequest{Json: asJSON})
	if err != nil {
		return clierr.ReplaceSelfHint(err, "skein status", "as root on one of the nodes it works without a leader, and \"systemctl status skein\" tells whether the agent runs there")
	}
	if !asJSON {
		s.PrintText(answer)
		return nil
	}
	s.WarnStale(answer.GetAgeMs(), answer.GetNote())
	_, err = s.Stdout.Write(textutil.EnsureNewline(answer.GetJson()))
	return err
}
