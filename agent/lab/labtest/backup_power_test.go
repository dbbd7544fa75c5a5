//go:build lab

package labtest

import (
	"flag"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"time"
)

var backupCuts = flag.Int("backup-cuts", 3, "interrupted backups in TestBackupOfPostgreSQLAfterPowerLoss")

// replaceRows gives the next backup more new data than fits in three packs.
const replaceRows = `drop table if exists large;
create table large (id int primary key, data bytea);
insert into large select i, sha512(random()::text::bytea) from generate_series(1, 400000) i;`

// A backupTrial interrupts backups of PostgreSQL, whose data and log are on two mirrored volumes.
type backupTrial struct {
	*backupLab
	volumes []mirrored
	// complete has the backups that reported success, oldest first.
	complete []markedBackup
}

type markedBackup struct {
	id        string
	committed commitMark
}

// A node loses power during a backup. The next backup reuses what that attempt has stored, and must
// be intact all the same. Three victims and two moments take turns, so six cuts cover all pairs.
func TestBackupOfPostgreSQLAfterPowerLoss(t *testing.T) {
	s := &backupTrial{backupLab: &backupLab{
		lab: startLab(t, 3, "--disk", "8G"), destination: filepath.Join(t.TempDir(), "backups"), key: newBackupKey(t),
	}}
	s.turnOnMirrorDefault()
	s.startPostgres(postgresSet)
	for _, claim := range []string{"data-db-0", "wal-db-0"} {
		volume := s.mirrored(claim)
		volume.expectThin()
		s.volumes = append(s.volumes, volume)
	}
	s.backUpDatabase() // also stores the image, so that later packs are those of the volumes

	for round := range *backupCuts {
		s.psql(replaceRows)
		primary, secondary := s.volumes[0].awaitInSync()
		victims := [][]string{{primary}, threeNodes, {secondary}}[round%3]

		packs := len(s.packs())
		if round%2 == 0 {
			s.interruptBackup("has stored a pack", victims, func() bool { return len(s.packs()) > packs })
		} else {
			s.interruptBackup("has taken its snapshot", victims, func() bool { return len(s.volumes[0].undoFiles(primary)) > 0 })
		}

		s.restorePower()
		s.backUpDatabase()
	}

	for _, backup := range s.complete { // oldest first, so that each restore must add transactions
		s.psql("create table after_backup ()") // fails if the previous restore kept the table
		s.skein(s.restoreArgs(backup.id, "--replace")...)
		s.checkRestored(backup.committed)
	}
	t.Logf("%d backups were restored and passed pg_amcheck", len(s.complete))
}

// backUpDatabase creates a backup under load, and checks that neither it nor an earlier attempt has
// left a snapshot.
func (s *backupTrial) backUpDatabase() {
	s.Helper()
	s.awaitLoad()
	committed := s.markCommits()
	id := strings.TrimSpace(s.skein(s.createArgs()...))
	s.expectPointInTime(id)
	s.complete = append(s.complete, markedBackup{id, committed})

	for _, volume := range s.volumes {
		volume.awaitNoUndoFiles()
	}
}

// interruptBackup starts a backup, and cuts the power of victims once reached returns true.
func (s *backupTrial) interruptBackup(moment string, victims []string, reached func() bool) {
	s.Helper()
	committed := s.markCommits()
	process, exited, got := s.startBackup()
	for !reached() {
		select {
		case <-exited:
			s.Fatalf("the command exited before the backup %s: exit code %d\n%s%s", moment, got.code, got.out, got.err)
		case <-time.After(time.Millisecond):
		}
	}

	s.cutWhileStopped(process, "a backup "+moment, victims)
	select {
	case <-exited:
	case <-time.After(2 * mirrorTimeout):
		s.Fatal("the interrupted backup does not exit")
	}

	s.Logf("the interrupted backup: exit code %d\n%s%s", got.code, got.out, got.err)
	if got.code == 0 { // for example, it did not need the mirror's node
		s.complete = append(s.complete, markedBackup{strings.TrimSpace(got.out), committed})
	}
}

// cutWhileStopped keeps the CLI from completing its backup before the nodes are off.
func (s *backupTrial) cutWhileStopped(cli *os.Process, why string, victims []string) {
	s.Helper()
	s.check(cli.Signal(syscall.SIGSTOP))
	s.killUnpredicted(why, victims...)
	s.check(cli.Signal(syscall.SIGCONT))
}

// restorePower returns once the database accepts writes and its volumes are in sync.
func (s *backupTrial) restorePower() {
	s.Helper()
	s.lab.lab("heal")
	s.awaitCluster()

	// A failover may still be under way, so the database must work when the copies are in sync.
	s.await(2*mirrorTimeout, "PostgreSQL to accept writes", func() string {
		for _, volume := range s.volumes {
			volume.awaitInSync()
		}
		const query = "select 1 from pgbench_branches for update"
		if got := s.try("exec", "db-0", "-c", "postgres", "--", "psql", "-h", "localhost", "-c", query); got.code != 0 {
			return fmt.Sprint(got.out, got.failure())
		}
		return ""
	})
	s.awaitPostgres("")
}
