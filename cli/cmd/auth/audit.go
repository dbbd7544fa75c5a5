package auth

import (
	"cmp"
	"encoding/json"
	"fmt"
	"math"
	"strconv"
	"strings"
	"time"

	"github.com/urfave/cli/v2"

	"github.com/skein-dev/skein/cli/internal/clierr"
	"github.com/skein-dev/skein/cli/internal/cmdutil"
	"github.com/skein-dev/skein/cli/internal/output"
	"github.com/skein-dev/skein/cli/internal/textutil"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

// NewAuditCommand returns the audit command.
func NewAuditCommand(s *cmdutil.Session) *cli.Command {
	return &cli.Command{
		Name:     "audit",
		Category: cmdutil.GroupCluster,
		Usage:    "show who changed objects or read Secrets",
		UsageText: `skein audit
skein audit -n shop --since 2h
skein audit --user alice -o json`,
		Description: "Requires the admin role. Prints the newest entries of all nodes, oldest first. Only -n limits them to a namespace.",
		Flags: []cli.Flag{
			&cli.StringFlag{Name: "since", Usage: "show only entries newer than `DURATION`"},
			&cli.StringFlag{Name: "user", Usage: "show only the entries of `USER`: a user name, or the ID or description of a token"},
			&cli.IntFlag{Name: "tail", Value: 100, Usage: "show the newest `N` entries, at most 10000"},
			&cli.StringFlag{Name: "output", Aliases: []string{"o"}, Usage: "output `FORMAT`: json, with one entry per line"},
		},
		Action: s.Action(printAudit),
	}
}

func printAudit(s *cmdutil.Session, c *cli.Context) error {
	asJSON, err := cmdutil.WantJSON(c)
	if err != nil {
		return err
	}
	since, err := cmdutil.ParseDuration("--since", c.String("since"))
	if err != nil {
		return err
	}
	if c.Int("tail") < 1 {
		return clierr.Usage("", "--tail %d: must be at least 1", c.Int("tail"))
	}
	cluster, err := s.Connect(c)
	if err != nil {
		return err
	}
	req := &skeinv1.AuditLogRequest{SinceMs: since.Milliseconds(), User: c.String("user"), Limit: int32(min(c.Int("tail"), math.MaxInt32))}
	if s.NamespaceSet {
		req.Namespace = cluster.Namespace
	}
	resp, err := cluster.AuditLog(c.Context, req)
	if err != nil {
		return err
	}
	if nodes := resp.GetUnreachable(); len(nodes) > 0 {
		fmt.Fprintf(s.Stderr, "warning: the entries of these nodes are missing: %s\n", textutil.Sanitize(strings.Join(nodes, ", ")))
	}
	if asJSON {
		for _, entry := range resp.GetEntries() {
			fmt.Fprintln(s.Stdout, entry)
		}
		return nil
	}
	if len(resp.GetEntries()) == 0 {
		fmt.Fprintln(s.Stderr, "no entries found")
		return nil
	}
	rows := make([][]string, len(resp.GetEntries()))
	for i, entry := range resp.GetEntries() {
		if rows[i], err = auditRow(entry); err != nil {
			return err
		}
	}
	return (&output.Table{Columns: []string{"TIME", "USER", "VERB", "RESOURCE", "NAMESPACE", "NAME", "CODE"}}).Print(s.Text(), true, rows)
}

func auditRow(entry string) ([]string, error) {
	var e struct {
		Time         time.Time `json:"time"`
		User         string    `json:"user"`
		Description  string    `json:"description"`
		Impersonator string    `json:"impersonator"`
		Verb         string    `json:"verb"`
		Resource     string    `json:"resource"`
		Namespace    string    `json:"namespace"`
		Name         string    `json:"name"`
		Code         int       `json:"code"`
	}
	if err := json.Unmarshal([]byte(entry), &e); err != nil {
		return nil, fmt.Errorf("decode audit entry: %w", err)
	}
	user := cmp.Or(e.Impersonator, e.User)
	if e.Description != "" {
		user += " (" + e.Description + ")"
	}
	if e.Impersonator != "" {
		user += " as " + e.User
	}
	row := []string{e.Time.UTC().Format(time.RFC3339), user, e.Verb, e.Resource, e.Namespace, e.Name, strconv.Itoa(e.Code)}
	for i, cell := range row { // a line break would let a denied request forge a row
		row[i] = cmp.Or(strings.Join(strings.Fields(textutil.Sanitize(cell)), " "), "-")
	}
	return row, nil
}
