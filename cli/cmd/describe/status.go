package describe

import (
	"encoding/json"
	"fmt"

	"github.com/urfave/cli/v2"

	"github.com/skein-dev/skein/cli/internal/clierr"
	"github.com/skein-dev/skein/cli/internal/cmdutil"
	"github.com/skein-dev/skein/cli/internal/textutil"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

func NewStatusCommand(s *cmdutil.Session) *cli.Command {
	return &cli.Command{
		Name:     "status",
		Category: cmdutil.GroupInspect,
		Usage:    "show a summary of the cluster's state",
		UsageText: `skein status          nodes, leader, voters and problems
skein status -o json  machine-readable output
skein status --check  exit with code 1 if there are problems`,
		Description: "It includes any active limit on automatic failover, with its times and reason (\"brakes\" " +
			"in JSON). Without a leader, all reads use one node's local state, and a warning shows its " +
			"age and what is missing (\"ageMs\" and \"partial\" in JSON).",
		Flags: []cli.Flag{
			&cli.StringFlag{Name: "output", Aliases: []string{"o"}, Usage: "output `FORMAT`: json"},
			&cli.BoolFlag{Name: "check", Usage: "exit with code 1 if there are problems"},
		},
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
	resp, err := cluster.Status(c.Context, &skeinv1.StatusRequest{Json: asJSON || c.Bool("check")})
	if err != nil {
		return clierr.ReplaceSelfHint(err, "skein status", "run this command as root on a node, where it works without a leader; run \"systemctl status skein\" "+
			"to check whether the agent is running")
	}
	if asJSON {
		s.WarnStale(resp.GetAgeMs(), resp.GetNote())
		_, err = s.Stdout.Write(textutil.EnsureNewline(resp.GetJson()))
	} else {
		s.PrintText(resp)
	}
	if err != nil || !c.Bool("check") {
		return err
	}
	var overview struct {
		Problems []string `json:"troubles"` // the only list that every release returns
	}
	if err := json.Unmarshal(resp.GetJson(), &overview); err != nil {
		return fmt.Errorf("decode status: %w", err)
	}
	if len(overview.Problems) > 0 {
		return clierr.ExitStatus(clierr.ExitFailed)
	}
	return nil
}
