//go:build lab

package labtest

import (
	"encoding/json"
	"flag"
	"fmt"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/skein-dev/skein/internal/backup/s3bucket/s3test"
)

var postgresBackups = flag.Int("postgres-backups", 3, "backups of each kind of volume in TestIncrementalBackupsOfPostgreSQL")

// serveToNodes serves HTTP on an extra host of the lab's network, and returns its URL.
func (l *lab) serveToNodes(handler http.Handler) string {
	l.Helper()
	const host = "10.213.0.240"
	listener, err := l.client(host).Listen(host + ":9000")
	l.check(err)
	server := &httptest.Server{Listener: listener, Config: &http.Server{Handler: handler}}
	server.Start()
	l.Cleanup(func() {
		server.CloseClientConnections() // a node that lost power has left some open
		server.Close()
	})
	return server.URL
}

func (l *lab) psql(query string) string {
	l.Helper()
	return strings.TrimSpace(l.skein("exec", "db-0", "-c", "postgres", "--", "psql", "-h", "localhost", "-Atc", query))
}

// startPostgres runs a variant of postgresSet, and waits for its load.
func (l *lab) startPostgres(manifest string) {
	l.Helper()
	l.skein("image", "import", filepath.Join(cmpOr(os.Getenv("SKEIN_IMAGES"), "../../../.cache/images"), "postgres.tar"))
	l.apply(manifest, "--timeout", "3m")
	l.awaitLoad()
}

// A commitMark describes the transactions that were committed at one point in time.
type commitMark struct {
	query string // counts them, but not those of a later load
	count int
}

func (l *lab) markCommits() (m commitMark) {
	l.Helper()
	m.query = fmt.Sprintf("select count(*) from pgbench_history where mtime <= '%s'", l.psql("select max(mtime) from pgbench_history"))
	var err error
	m.count, err = strconv.Atoi(l.psql(m.query))
	l.check(err)
	return m
}

// checkRestored checks that the database is intact, accepts writes and has the marked transactions.
func (l *lab) checkRestored(m commitMark) {
	l.Helper()
	l.awaitLoad() // also checks the balances
	if got, err := strconv.Atoi(l.psql(m.query)); err != nil || got < m.count {
		l.Errorf("%d transactions were restored (%v), but %d were committed before the backup", got, err, m.count)
	}
	l.skein("exec", "db-0", "-c", "postgres", "--", "pg_amcheck", "-h", "localhost", "--install-missing", "--heapallindexed", "postgres")
}

// The database writes to both claims while they are read.
func TestIncrementalBackupsOfPostgreSQL(t *testing.T) {
	for kind, class := range map[string]string{"directory": "", "mirrored": "storageClassName: mirrored, "} {
		t.Run(kind, func(t *testing.T) {
			b := &backupLab{lab: startLab(t, 3), destination: filepath.Join(t.TempDir(), "backups"), key: newBackupKey(t)}
			b.awaitCluster()
			b.startPostgres(strings.ReplaceAll(postgresSet, "{accessModes:", "{"+class+"accessModes:"))
			var ids []string
			var marks []commitMark
			for range *postgresBackups {
				b.awaitLoad()
				marks = append(marks, b.markCommits())
				ids = append(ids, strings.TrimSpace(b.skein(b.createArgs()...)))
			}
			for i, id := range ids { // oldest first, so that each restore must add transactions
				b.psql("create table after_backup ()") // fails if the previous restore kept the table
				b.skein(b.restoreArgs(id, "--replace")...)
				b.checkRestored(marks[i])
			}
		})
	}
}

// awaitScheduledBackup waits until the only schedule has created a complete backup that started after
// since. A backup that runs while a node is down may be incomplete.
func (l *lab) awaitScheduledBackup(destination string, since time.Time) (newest listedBackup) {
	l.Helper()
	l.await(3*time.Minute, "a scheduled backup", func() string {
		time.Sleep(time.Second) // the schedule's unit is a minute
		var list struct{ Items []struct{ LastBackup string } }
		got := l.try("backup", "schedules", "-o", "json")
		if json.Unmarshal([]byte(got.out), &list) != nil || len(list.Items) != 1 || list.Items[0].LastBackup == "" {
			return got.out + got.err + "."
		}

		newest = l.backups(destination)[0]
		if newest.ID != list.Items[0].LastBackup || newest.Incomplete || !newest.Time.After(since) {
			return got.out + got.err
		}
		return ""
	})
	return newest
}

func TestScheduledIncrementalBackupOfPostgreSQL(t *testing.T) {
	const destination = "s3://backups/skein"
	server := s3test.Start(t)
	key := newBackupKey(t)
	server.CreateBucket(t, "backups")
	var committed commitMark

	if !t.Run("backup", func(t *testing.T) { // the subtest's cleanup deletes the lab
		l := startLab(t, 3)
		l.startPostgres(postgresSet)
		gate := newPackGate(t, server.URL)
		leader := l.awaitCluster()
		useBucket(t, l.serveToNodes(gate))
		gate.interrupt(l, func() {
			l.skein("backup", "create", destination, "--incremental", "--recipient", key.recipient, "--schedule", "* * * * *", "--keep", "1s", "--keep-min", "1")
		}, func() { l.lab("kill", leader) })
		useBucket(t, server.URL)
		l.lab("heal")
		first := l.awaitScheduledBackup(destination, time.Time{})

		l.awaitPostgres("")
		l.awaitLoad()
		committed = l.markCommits()
		next := l.awaitScheduledBackup(destination, time.Now())
		t.Logf("the first backup is %+v, and a later one %+v", first, next)
		if next.Added > next.Size/4 { // most of the size is the image
			t.Errorf("the later backup added %d of its %d bytes, want at most a quarter", next.Added, next.Size)
		}
		l.await(time.Minute, "the older backups to expire", func() string {
			if all := l.backups(destination); len(all) != 1 {
				return fmt.Sprint(all)
			}
			return ""
		})
	}) {
		return
	}

	useBucket(t, server.URL)
	l := startLab(t, 3, "--node-prefix", "new")
	l.skein("backup", "restore", destination, "--identity-file", key.file, "--timeout", "3m")
	l.checkRestored(committed)
	contains(l, "the restored schedule", l.skein("backup", "schedules", "-o", "json"), `"Paused"`, `"incremental": true`)
}
