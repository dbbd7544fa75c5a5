package main

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"time"
)

// The chapters in this file measure backups of a project's host directory, beside restic with the same
// kind of destination.

// hostProject has one service that writes to ./data. The argument has further services.
const hostProject = `
name: files
services:
  files: {image: "skein/demo:v1", command: [sleep], volumes: ["./data:/data"]}
%s`

const (
	hostBackupRuns = 3
	sftpRoundTrip  = 20 * time.Millisecond
)

// A hostBackup is one measurement of a set of files.
type hostBackup struct {
	set       fileSet
	roundTrip time.Duration // of an SFTP server; 0 for a local directory
}

func (b *bench) largeFiles() fileSet { return fileSet{count: b.filesMB, size: largeFileSize} }

func (b *bench) smallFiles() fileSet {
	return fileSet{count: b.backupMB * filesPerMB, size: recordSize}
}

func backupHostLarge(ctx context.Context, b *bench) error {
	return hostBackup{set: b.largeFiles()}.run(ctx, b)
}

func backupHostMany(ctx context.Context, b *bench) error {
	return hostBackup{set: b.smallFiles()}.run(ctx, b)
}

func backupHostLargeOverSFTP(ctx context.Context, b *bench) error {
	return hostBackup{set: b.largeFiles(), roundTrip: sftpRoundTrip}.run(ctx, b)
}

func backupHostManyOverSFTP(ctx context.Context, b *bench) error {
	return hostBackup{set: b.smallFiles(), roundTrip: sftpRoundTrip}.run(ctx, b)
}

// backupHostMillion has five times the files of backupHostMany.
func backupHostMillion(ctx context.Context, b *bench) error {
	set := b.smallFiles()
	set.count *= 5
	return hostBackup{set: set}.run(ctx, b)
}

func (h hostBackup) run(ctx context.Context, b *bench) error {
	return b.withLab(ctx, 1, func(l *lab) error {
		const blockSize = 4 << 10
		if err := checkRoom(h.set.count*max(h.set.size, blockSize)/1e6*16/10, "FILES_MB"); err != nil { // the files and two backups
			return err
		}

		dir, err := l.applyHostProject(h.set, "")
		defer func() { _ = os.RemoveAll(dir) }()
		if err != nil {
			return err
		}
		return h.measure(l, filepath.Join(dir, "data"))
	})
}

// applyHostProject starts hostProject with a set of files, and returns its directory.
func (l *lab) applyHostProject(set fileSet, services string) (dir string, _ error) {
	dir = filepath.Join(l.b.dir, "project")
	if err := set.write(l.ctx, filepath.Join(dir, "data"), 0, 1); err != nil {
		return dir, err
	}
	if err := os.WriteFile(filepath.Join(dir, "compose.yaml"), fmt.Appendf(nil, hostProject, services), 0o600); err != nil {
		return dir, err
	}

	_, err := l.skein("apply", "-f", dir, "--in-place", "--node", "n1", "--timeout", "3m")
	return dir, err
}

func (h hostBackup) measure(l *lab, data string) error {
	name := fmt.Sprintf("host directory with %d files, %d MB, ", h.set.count, h.set.count*h.set.size/1e6)
	first := backupFigures{goal: "0.5"}
	next := backupFigures{goal: "0.5"}
	restore := figure{unit: "times", goal: "0.8"}
	if h.roundTrip > 0 {
		name += "SFTP, "
		first.goal = "1"
		next.goal = "1"
		restore.goal = "1"
	}

	var skein, restic []float64
	defer func() { // report partial results on failure
		l.b.reportBackups(name+"first backup", &first)
		l.b.reportBackups(name+"1% changed", &next)
		l.b.report(figure{name: name + "restore with a sync", unit: "s", values: skein})
		l.b.report(figure{name: name + "restore with a sync: restic", unit: "s", values: restic})
		restore.name = name + "restore with a sync: time, relative to restic"
		l.b.report(restore)
	}()

	for run := range min(l.b.runs, hostBackupRuns) {
		own, other, err := h.measureOnce(l, data, run, &first, &next)
		if err != nil {
			return err
		}
		skein = append(skein, seconds(own))
		restic = append(restic, seconds(other))
		restore.values = append(restore.values, seconds(own)/seconds(other))
	}
	return nil
}

// measureOnce makes two backups to new destinations, and returns the times of their restores.
func (h hostBackup) measureOnce(l *lab, data string, run int, first, next *backupFigures) (skein, restic time.Duration, _ error) {
	pair, err := l.newPairFor(data, h.roundTrip)
	if err != nil {
		return 0, 0, err
	}
	defer pair.remove()
	pair.namespace = "files"

	if err := pair.backUp(first); err != nil {
		return 0, 0, err
	}
	if err := h.set.write(l.ctx, data, run, changedFiles); err != nil {
		return 0, 0, err
	}
	if err := pair.backUp(next); err != nil {
		return 0, 0, err
	}

	saved, err := dirSize(data)
	if err != nil {
		return 0, 0, err
	}
	if _, err := l.skein("scale", "deploy/files", "-n", "files", "--replicas", "0"); err != nil {
		return 0, 0, err
	}
	if err := os.RemoveAll(data); err != nil {
		return 0, 0, err
	}

	times, err := pair.restoreWithRestic(saved)
	if err != nil {
		return 0, 0, err
	}
	skein, err = pair.restoreHostPath(saved)
	return skein, times.synced, err
}

// restoreHostPath returns the time until the files are durable, and their service is about to start.
func (p *backupPair) restoreHostPath(saved int64) (time.Duration, error) {
	cmd, err := p.restoreCommand("-n", p.namespace, "--replace", "--yes", "--no-wait")
	if err != nil {
		return 0, err
	}

	start := time.Now()
	if out, err := cmd.CombinedOutput(); err != nil {
		return 0, fmt.Errorf("%s: %w: %s", cmd, err, out)
	}
	if err := syncDisk(p.volume); err != nil {
		return 0, err
	}
	return time.Since(start), checkRestoredSize(p.volume, saved)
}

// busyDatabase is a service for hostProject. The argument is pgbench's scale.
const busyDatabase = `  db:
    image: "postgres:15"
    environment: {PGDATA: /data/pg, PGHOST: /tmp}
    command: [sh, -ec, 'initdb --no-sync; pg_ctl -w -o "-k /tmp" start; pgbench -i -q -s %d; touch /tmp/loaded; exec pgbench -n -c 4 -T 3600']
    healthcheck: {test: [CMD, test, -e, /tmp/loaded], interval: 1s, start_period: 10m}
    volumes: ["./db:/data"]
`

// backupHostPause measures for how long a backup freezes PostgreSQL under pgbench, beside unchanged files.
func backupHostPause(ctx context.Context, b *bench) error {
	return b.withLab(ctx, 1, func(l *lab) error {
		if _, err := l.skein("image", "import", filepath.Join(".cache", "images", "postgres.tar")); err != nil {
			return err
		}
		db := filepath.Join(b.dir, "project", "db")
		if err := errors.Join(os.MkdirAll(db, 0o755), os.Chmod(db, 0o777)); err != nil { // for the image's user
			return err
		}

		dir, err := l.applyHostProject(b.smallFiles(), fmt.Sprintf(busyDatabase, max(1, b.backupMB/pgbenchScaleMB)))
		defer func() { _ = os.RemoveAll(dir) }()
		if err != nil {
			return err
		}
		return l.measurePauses(db)
	})
}

var reportedPause = regexp.MustCompile(`paused project files for (\S+)`)

func (l *lab) measurePauses(db string) error {
	pair, err := l.newPairFor(db, 0)
	if err != nil {
		return err
	}
	defer pair.remove()
	pair.namespace = "files"

	name := fmt.Sprintf("pause of a busy PostgreSQL of %d MB, beside %d files", l.b.backupMB, l.b.smallFiles().count)
	pauses := figure{name: name, unit: "s", goal: "1 s"}
	defer func() { l.b.report(pauses) }()
	for range min(l.b.runs, hostBackupRuns) {
		out, err := pair.createCommand().CombinedOutput()
		match := reportedPause.FindSubmatch(out)
		if err != nil || match == nil {
			return errors.Join(err, fmt.Errorf("the backup has not paused the project: %s", out))
		}

		pause, err := time.ParseDuration(string(match[1]))
		if err != nil {
			return err
		}
		pauses.values = append(pauses.values, seconds(pause))
	}
	return nil
}
