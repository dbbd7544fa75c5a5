package notify

import (
	"encoding/json"
	"fmt"
	"strconv"
	"time"

	"github.com/urfave/cli/v2"

	"github.com/skein-dev/skein/cli/internal/clierr"
	"github.com/skein-dev/skein/cli/internal/cmdutil"
	"github.com/skein-dev/skein/cli/internal/output"
	"github.com/skein-dev/skein/cli/internal/textutil"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

type listedTarget struct {
	Name         string    `json:"name"`
	Type         string    `json:"type"`
	Destination  string    `json:"destination"`
	AfterSeconds int64     `json:"afterSeconds"`
	Incidents    int32     `json:"incidents"`
	Queued       int32     `json:"queued"`
	LastSent     time.Time `json:"lastSent,omitzero"`
	Error        string    `json:"error,omitempty"`
	Paused       bool      `json:"paused,omitempty"`
}

type listedSilence struct {
	Namespace string    `json:"namespace,omitempty"`
	Object    string    `json:"object,omitempty"`
	Until     time.Time `json:"until"`
}

func list(s *cmdutil.Session, c *cli.Context) error {
	if c.Args().Present() {
		return clierr.UnexpectedArg(c, c.Args().First())
	}
	asJSON, err := cmdutil.WantJSON(c)
	if err != nil {
		return err
	}
	cluster, err := s.Connect(c)
	if err != nil {
		return err
	}
	resp, err := cluster.ListNotifications(c.Context, &skeinv1.ListNotificationsRequest{})
	if err != nil {
		return err
	}
	targets := []listedTarget{}
	silences := []listedSilence{}
	var rows [][]string
	for _, t := range resp.GetTargets() {
		item := listedTarget{
			Name: t.GetName(), Type: t.GetType(), Destination: t.GetDestination(), AfterSeconds: t.GetAfterSeconds(),
			Incidents: t.GetOpenIncidents(), Queued: t.GetQueued(), Error: t.GetError(), Paused: t.GetPaused(),
		}
		if t.GetLastSentUnix() != 0 {
			item.LastSent = time.Unix(t.GetLastSentUnix(), 0).UTC()
		}
		targets = append(targets, item)
		rows = append(rows, item.row())
		if item.Error != "" {
			s.Warn([]string{fmt.Sprintf("the last delivery to target %s failed: %s", item.Name, item.Error)})
		}
	}
	for _, x := range resp.GetSilences() {
		silences = append(silences, listedSilence{x.GetNamespace(), x.GetObject(), time.Unix(x.GetUntilUnix(), 0).UTC()})
	}
	if asJSON {
		out := json.NewEncoder(s.Stdout)
		out.SetIndent("", "    ")
		return out.Encode(map[string]any{"targets": targets, "silences": silences})
	}
	table := output.Table{Columns: []string{"NAME", "TYPE", "DESTINATION", "AFTER", "INCIDENTS", "QUEUED", "LAST SENT", "STATUS"}, Now: s.Now}
	if len(rows) == 0 {
		fmt.Fprintln(s.Stderr, "no notification targets")
	} else if err := table.Print(s.Text(), true, rows); err != nil {
		return err
	}
	if len(silences) > 0 {
		fmt.Fprintln(s.Text(), "\nSilenced:")
	}
	for _, x := range resp.GetSilences() {
		fmt.Fprintf(s.Text(), "  %s until %s\n", scope(x), formatUnix(x.GetUntilUnix()))
	}
	return nil
}

func (t *listedTarget) row() []string {
	after := textutil.Age(time.Duration(t.AfterSeconds) * time.Second)
	sent := "-"
	status := "OK"
	if t.Type == "heartbeat" {
		after = "-"
	}
	if !t.LastSent.IsZero() {
		sent = formatUnix(t.LastSent.Unix())
	}
	if t.Error != "" {
		status = "Failing"
	}
	if t.Paused {
		status = "Paused"
	}
	return []string{
		textutil.Sanitize(t.Name), textutil.Sanitize(t.Type), textutil.Sanitize(t.Destination), after,
		strconv.Itoa(int(t.Incidents)), strconv.Itoa(int(t.Queued)), sent, status,
	}
}

func formatUnix(seconds int64) string {
	return time.Unix(seconds, 0).UTC().Format("2006-01-02 15:04 UTC")
}
