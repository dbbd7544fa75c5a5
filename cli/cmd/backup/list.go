package backup

import (
	"encoding/json"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/urfave/cli/v2"

	"github.com/skein-dev/skein/cli/internal/clierr"
	"github.com/skein-dev/skein/cli/internal/cmdutil"
	"github.com/skein-dev/skein/cli/internal/output"
	"github.com/skein-dev/skein/cli/internal/textutil"
	"github.com/skein-dev/skein/internal/backup/clusterbackup"
	"github.com/skein-dev/skein/internal/text/bytesize"
)

func backupOutputFlags() []cli.Flag {
	return []cli.Flag{
		&cli.StringFlag{Name: "output", Aliases: []string{"o"}, Usage: "output `FORMAT`: json"},
		&cli.BoolFlag{Name: "no-headers", Usage: "omit the column headers"},
	}
}

func backupListCommand(s *cmdutil.Session) *cli.Command {
	return &cli.Command{
		Name: "ls", Aliases: []string{"list"}, ArgsUsage: "DESTINATION", Usage: "list cluster backups, newest first",
		UsageText: `skein backup ls backups/
skein backup ls sftp://ana@nas/backups
skein backup ls s3://bucket/skein -o json`,
		Description: "Works without a cluster or the encryption key. Interrupted backups, and those with missing " +
			"or truncated files, appear only as warnings. NOTES marks a backup that lacks volumes or " +
			"images, has damaged data, or read volumes without freezing their Pods. \"skein backup verify\" checks " +
			"the checksums and, with the key, names those volumes and images. CLUSTER appears if the " +
			"backups are from several clusters.",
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

	Incomplete      bool     `json:"incomplete,omitempty"`
	MissingVolumes  int      `json:"missingVolumes,omitempty"`
	MissingImages   int      `json:"missingImages,omitempty"`
	MissingPaths    int      `json:"missingPaths,omitempty"`
	SplitProjects   int      `json:"splitProjects,omitempty"`
	UnfrozenVolumes int      `json:"unfrozenVolumes,omitempty"`
	DamagedVolumes  int      `json:"volumesWithDamagedData,omitempty"`
	RestoredFrom    []string `json:"restoredFrom,omitempty"`
}

func newListedBackup(r *clusterbackup.Record) listedBackup {
	item := listedBackup{
		ID: r.ID, Time: r.Time, Namespace: r.Namespace, Schedule: r.Schedule, Cluster: r.Cluster, Size: r.Size(),
		Incomplete: r.Incomplete(), MissingVolumes: len(r.Missing), MissingImages: r.MissingImages, MissingPaths: len(r.MissingPaths), SplitProjects: len(r.Projects.Split),
		UnfrozenVolumes: len(r.Unfrozen), DamagedVolumes: r.CountDamagedClaims(), RestoredFrom: r.RestoredFrom,
	}
	if r.Packs != nil {
		item.Added = r.Added()
	}
	return item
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
	var records []*clusterbackup.Record
	for _, b := range all {
		switch r := b.Record; {
		case location.id != "" && b.ID != location.id:
		case b.Err != nil:
			s.Warn([]string{b.Err.Error()})
		case namespace == "" || r.Namespace == "" || r.Namespace == namespace:
			items = append(items, newListedBackup(r))
			records = append(records, r)
		}
	}

	clusters := countClusters(all)
	if clusters > 1 {
		s.Warn([]string{fmt.Sprintf("%s has backups of %d clusters; check the cluster before you restore one, and select it with --from ID", location.name, clusters)})
	}
	columns, rows := backupTable(records, clusters > 1, s.Now())
	return printBackupList(s, c, items, columns, rows, "no cluster backups in "+location.name)
}

func countClusters(all []*clusterbackup.Listed) int {
	clusters := map[string]bool{}
	for _, b := range all {
		if b.Record != nil {
			clusters[b.Record.Cluster] = true
		}
	}
	return len(clusters)
}

// backupTable returns the table of "skein backup ls". The optional columns come last, so that the
// others keep their positions.
func backupTable(records []*clusterbackup.Record, showCluster bool, now time.Time) (columns []string, rows [][]string) {
	columns = []string{"ID", "AGE", "NAMESPACE", "SIZE", "SCHEDULE"}
	if showCluster {
		columns = append(columns, "CLUSTER")
	}
	showNotes := slices.ContainsFunc(records, func(r *clusterbackup.Record) bool { return notesCell(r) != "" })
	if showNotes {
		columns = append(columns, "NOTES")
	}

	for _, r := range records {
		row := []string{
			r.ID, textutil.Age(now.Sub(r.Time)), namespaceCell(r.Namespace), bytesize.BinaryWithUnit(r.Size()),
			textutil.OrNone(textutil.Sanitize(r.Schedule)),
		}
		if showCluster {
			row = append(row, textutil.OrNone(r.Cluster))
		}
		if showNotes {
			row = append(row, textutil.OrNone(notesCell(r)))
		}
		rows = append(rows, row)
	}
	return columns, rows
}

func notesCell(r *clusterbackup.Record) string {
	var notes []string
	if r.Incomplete() {
		notes = append(notes, "incomplete: lacks "+describeMissing(r, nil))
	}
	if len(r.Unfrozen) > 0 {
		notes = append(notes, "not frozen: "+pluralize(len(r.Unfrozen), "volume"))
	}
	if len(r.Projects.Split) > 0 {
		notes = append(notes, "not one instant: "+pluralize(len(r.Projects.Split), "project"))
	}
	if n := r.CountDamagedClaims(); n > 0 {
		notes = append(notes, "damaged data: "+pluralize(n, "volume"))
	}
	return strings.Join(notes, "; ")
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
