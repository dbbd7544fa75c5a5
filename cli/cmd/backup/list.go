package backup

import (
	"encoding/json"
	"fmt"
	"time"

	"github.com/urfave/cli/v2"

	"github.com/skein-dev/skein/cli/internal/clierr"
	"github.com/skein-dev/skein/cli/internal/cmdutil"
	"github.com/skein-dev/skein/cli/internal/output"
	"github.com/skein-dev/skein/cli/internal/textutil"
	"github.com/skein-dev/skein/internal/bytesize"
)

func backupOutputFlags() []cli.Flag {
	return []cli.Flag{
		&cli.StringFlag{Name: "output", Aliases: []string{"o"}, Usage: "output `FORMAT`: json"},
		&cli.BoolFlag{Name: "no-headers", Usage: "omit the column headers"},
	}
}

func backupListCommand(s *cmdutil.Session) *cli.Command {
	return &cli.Command{
		Name: "ls", Aliases: []string{"list"}, ArgsUsage: "DIRECTORY|s3://BUCKET/PREFIX", Usage: "list complete cluster backups, newest first",
		UsageText: `skein backup ls backups/
skein backup ls s3://bucket/skein -o json`,
		Description: "Works without a cluster or the encryption key. Backups that were interrupted or have " +
			"missing or truncated files are reported as warnings instead of being listed. Use \"skein " +
			"backup verify\" to also check the checksums.",
		Flags:  backupOutputFlags(),
		Action: s.Action(listClusterBackups),
	}
}

type listedBackup struct {
	ID        string    `json:"id"`
	Time      time.Time `json:"time"`
	Namespace string    `json:"namespace,omitempty"`
	Schedule  string    `json:"schedule,omitempty"`
	Cluster   string    `json:"cluster"`
	Size      int64     `json:"size"`
	Added     int64     `json:"added,omitempty"` // by an incremental backup
}

func listClusterBackups(s *cmdutil.Session, c *cli.Context) error {
	if err := checkBackupOutput(c); err != nil {
		return err
	}
	location, err := openBackupLocation(s, c)
	if err != nil {
		return err
	}
	all, err := location.list(c.Context)
	if err != nil {
		return err
	}
	namespace := backupNamespace(s, c)
	items := []listedBackup{}
	var rows [][]string
	for _, b := range all {
		switch r := b.Record; {
		case location.id != "" && b.ID != location.id:
		case b.Err != nil:
			s.Warn([]string{b.Err.Error()})
		case namespace == "" || r.Namespace == "" || r.Namespace == namespace:
			items = append(items, listedBackup{ID: r.ID, Time: r.Time, Namespace: r.Namespace, Schedule: r.Schedule, Cluster: r.Cluster, Size: r.Size()})
			if r.Packs != nil {
				items[len(items)-1].Added = r.Added()
			}
			rows = append(rows, []string{r.ID, textutil.Age(s.Now().Sub(r.Time)), namespaceCell(r.Namespace), bytesize.BinaryWithUnit(r.Size()), textutil.OrNone(textutil.Sanitize(r.Schedule))})
		}
	}
	return printBackupList(s, c, items, []string{"ID", "AGE", "NAMESPACE", "SIZE", "SCHEDULE"}, rows, "no cluster backups in "+location.name)
}

func namespaceCell(namespace string) string {
	if namespace == "" {
		return "<all>"
	}
	return textutil.Sanitize(namespace)
}

func checkBackupOutput(c *cli.Context) error {
	if format := c.String("output"); format != "" && format != "json" {
		return clierr.Usage("", "unsupported output format %q: use json", format)
	}
	return nil
}

// printBackupList prints items as JSON, or rows as a table.
func printBackupList(s *cmdutil.Session, c *cli.Context, items any, columns []string, rows [][]string, ifEmpty string) error {
	if c.String("output") == "json" {
		out := json.NewEncoder(s.Stdout)
		out.SetIndent("", "    ")
		return out.Encode(map[string]any{"items": items})
	}
	if len(rows) == 0 {
		fmt.Fprintln(s.Stderr, ifEmpty)
		return nil
	}
	table := output.Table{Columns: columns, Now: s.Now}
	return table.Print(s.Text(), !c.Bool("no-headers"), rows)
}
