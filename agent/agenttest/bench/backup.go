package main

import (
	"context"
	"fmt"
	"os"
	"path/filepath"
	"strings"

	"golang.org/x/sys/unix"
)

const (
	diskPercent  = 80
	changedRows  = 100 // one row in 100 is changed between two backups
	databasePage = 8 << 10
)

// backupDatabase measures incremental backups of PostgreSQL at two sizes, beside restic.
func backupDatabase(ctx context.Context, b *bench) error {
	for _, megabytes := range []int{b.backupMB / 10, b.backupMB} {
		disk := fmt.Sprintf("%dM", 2*megabytes+1500) // the images and the log need about 1 GB
		if err := b.withLab(ctx, 3, func(l *lab) error { return b.measureDatabaseBackups(l, megabytes) }, "--disk", disk); err != nil {
			return err
		}
	}
	return nil
}

// backedUpPostgreSQL returns a database without replicas. Its load is at most 200 payments per
// second, which do not change the large table.
func backedUpPostgreSQL(megabytes int) *database {
	db := postgreSQL(1)
	db.manifest = strings.NewReplacer(
		"metadata: {name: data}", `metadata: {name: data, annotations: {skein.dev/copies: "0"}}`,
		"storage: 4Gi", fmt.Sprintf("storage: %dMi", megabytes*3/2+200),
		"-k, /tmp,", "-k, /tmp, -c, wal_level=minimal, -c, max_wal_senders=0,", // loading a table writes no log
	).Replace(db.manifest)
	db.payment = func(n int64, from, to, cents int) string {
		return fmt.Sprintf("WITH a AS (UPDATE accounts SET cents = cents + CASE id WHEN %d THEN -%d ELSE %[2]d END WHERE id IN (%[1]d, %[3]d)) "+
			"INSERT INTO payments SELECT %[4]d FROM pg_sleep(0.02) RETURNING n;", from, cents, to, n)
	}
	return db
}

// loadRows creates a table with eight rows per page, which compresses to about half. The rows are
// frozen, so that reading them changes no page.
const loadRows = `BEGIN;
CREATE TABLE large (id int, text text) WITH (autovacuum_enabled = false);
COPY large FROM PROGRAM 'head -c %d /dev/urandom | basenc --base16 -w 960 | cat -n' (FREEZE);
ALTER TABLE large ADD PRIMARY KEY (id);
COMMIT;
CHECKPOINT;`

func (b *bench) measureDatabaseBackups(l *lab, megabytes int) error {
	k, err := l.startDatabase(backedUpPostgreSQL(megabytes))
	if err != nil {
		return err
	}
	pair, err := l.newBackupPair(directoryVolumes)
	if err != nil {
		return err
	}
	defer pair.remove()
	if err := pair.backUp(new(backupFigures)); err != nil { // stores the images and the empty database
		return err
	}
	rows := megabytes * 1e6 / databasePage * 8
	if _, err := k.query(fmt.Sprintf(loadRows, rows*480)); err != nil {
		return err
	}
	if err := fillDisk(pair.volume); err != nil {
		return err
	}

	var first, scattered, contiguous backupFigures
	defer func() { // report partial results on failure
		name := fmt.Sprintf("PostgreSQL, %d MB, ", megabytes)
		b.reportBackups(name+"first backup", &first)
		b.reportBackups(name+"scattered changes", &scattered)
		b.reportBackups(name+"contiguous changes", &contiguous)
	}()
	change := func(f *backupFigures, condition string) error {
		if _, err := k.query("UPDATE large SET text = reverse(text) WHERE " + condition + "; CHECKPOINT;"); err != nil {
			return err
		}
		return pair.backUp(f)
	}
	_, err = k.during(func(string) error {
		if err := pair.backUp(&first); err != nil {
			return err
		}
		count := rows / changedRows
		for run := range min(b.runs, 3) {
			if err := change(&contiguous, fmt.Sprintf("id BETWEEN %d AND %d", run*count+1, (run+1)*count)); err != nil {
				return err
			}
			if err := change(&scattered, fmt.Sprintf("id = ANY (ARRAY(SELECT generate_series(%d, %d, %d)))", 1+8*run, rows, changedRows)); err != nil {
				return err
			}
		}
		return nil
	})
	return err
}

// fillDisk allocates space on the lab's disk that has a volume, until it is diskPercent full.
func fillDisk(volume string) error {
	var disk unix.Statfs_t
	if err := unix.Statfs(volume, &disk); err != nil {
		return os.NewSyscallError("statfs", err)
	}
	used := disk.Blocks - disk.Bfree
	want := (used + disk.Bavail) * diskPercent / 100
	if want <= used {
		return nil
	}
	f, err := os.Create(filepath.Join(volume, "..", "..", "ballast"))
	if err != nil {
		return err
	}
	defer f.Close()
	return os.NewSyscallError("fallocate", unix.Fallocate(int(f.Fd()), 0, 0, int64(want-used)*disk.Bsize))
}
