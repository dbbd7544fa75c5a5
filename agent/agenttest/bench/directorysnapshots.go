package main

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strconv"
	"syscall"
	"time"
)

const (
	keptSnapshots = 10
	// snapshotStore has the snapshots of a node's directories.
	snapshotStore = "/run/skein/lab/" + labName + "/" + releaseNode + "/data/directory-snapshots"
)

// snapshottedProject is like rehearsedProject. The arguments are the version of the migration, a variable of
// the web service, the parent of the host directories, and an option of their mounts.
const snapshottedProject = `
x-skein: {trial: {settle: 1s}}
services:
  web:
    image: python:3.11
    command: [python3, /shop.py]
    init: true
    restart: unless-stopped
    environment: {COLOR: "%[2]d", PYTHONDONTWRITEBYTECODE: "1"}
    expose: [8000]
    labels: {skein.dev/host: ` + trialHost + `, skein.dev/tls: "off"}
    volumes: ["./shop.py:/shop.py:ro", {type: bind, source: "%[3]s/library", target: /library%[4]s}]
    healthcheck: {test: [CMD, bash, -c, "</dev/tcp/127.0.0.1/8000"]}
    depends_on: {migrate: {condition: service_completed_successfully}}
  migrate:
    image: postgres:15
    command: [psql, -h, db, -c, "select %[1]d"]
    depends_on: {db: {condition: service_healthy}}
` + shopDatabase + `
    restart: unless-stopped
    healthcheck: {test: "pg_isready -h localhost"}
    volumes:
    - {type: bind, source: "%[3]s/db", target: /var/lib/postgresql%[4]s}
    - {type: bind, source: "%[3]s/library", target: /library%[4]s}
`

// refillScript gives each table from $1 to $2 new rows that fill $3 pages. A row compresses to a quarter, and
// no two are equal. The tables are unlogged, so that the log's size does not count as a change.
const refillScript = `
for n in $(seq "$1" "$2"); do
	echo "drop table if exists bulk$n;
		create unlogged table bulk$n with (autovacuum_enabled = off) as
		select (select string_agg(sha512((seed || part)::bytea), '') from generate_series(1, 8) part) || repeat('x', 1440)::bytea
		from (select gen_random_uuid()::text seed from generate_series(1, 4 * $3)) seeds;"
done | psql -h localhost -Xq -v ON_ERROR_STOP=1
psql -h localhost -Xqc checkpoint
`

// A directoryBench is a shop on one server, with a database and a library in host directories.
type directoryBench struct {
	*trialBench
	data     string
	library  fileSet
	excluded bool // the directories get no snapshots
	color    int
	changes  int // the number of calls to change
}

// directorySnapshots measures what the snapshots of host directories cost, and how fast they return.
func directorySnapshots(ctx context.Context, b *bench) error {
	data := filepath.Join(b.dir, "directory-snapshots")
	defer func() { _ = os.RemoveAll(data) }() // temporary

	return b.withLab(ctx, 1, func(l *lab) error {
		if err := checkRoom(b.backupMB*4, "BACKUP_MB"); err != nil { // the data, its copy and the snapshots
			return err
		}

		d := &directoryBench{trialBench: newTrialBench(l), data: data, library: b.smallFiles(), excluded: true}
		if err := d.open(); err != nil {
			return err
		}
		without, err := d.measureReleases()
		if err != nil {
			return err
		}

		d.excluded = false
		if err := d.apply(); err != nil {
			return err
		}
		if err := d.measureSpace(); err != nil {
			return err
		}
		with, err := d.measureReleases()
		if err != nil {
			return err
		}

		b.report(with.outage.relativeTo(without.outage, "added by a snapshot to a trial's outage", "1 s"))
		b.report(with.variable.relativeTo(without.variable, "added by snapshots to a release of a variable", "0 s"))
		return d.measureReverts()
	})
}

func (d *directoryBench) project() string {
	option := ""
	if d.excluded {
		option = ", x-skein: {backup: false}"
	}
	return fmt.Sprintf(snapshottedProject, d.version, d.color, d.data, option)
}

func (d *directoryBench) apply(flags ...string) error { return d.applyShop(d.project(), flags...) }

func (d *directoryBench) open() error {
	database := filepath.Join(d.data, "db")
	if err := errors.Join(os.MkdirAll(database, 0o755), os.Chmod(database, 0o777)); err != nil { // for the image's user
		return err
	}
	if err := d.library.write(d.ctx, filepath.Join(d.data, "library"), 0, 1); err != nil {
		return err
	}
	for _, program := range []string{"postgres", "python"} {
		if _, err := d.skein("image", "import", filepath.Join(".cache", "images", program+".tar")); err != nil {
			return err
		}
	}

	if err := d.apply("--node", releaseNode, "--allow"); err != nil {
		return err
	}
	return d.refill(1, bulkTables)
}

func (d *directoryBench) refill(first, last int) error {
	const pageSize = 8192
	pages := d.b.backupMB * 1e6 / bulkTables / pageSize
	_, err := d.skein("exec", "-n", outageNamespace, "deploy/db", "--", "sh", "-ec", refillScript, "sh", strconv.Itoa(first), strconv.Itoa(last), strconv.Itoa(pages))
	return err
}

// change rewrites one in 100 tables and files, other ones each time.
func (d *directoryBench) change() error {
	table := d.changes%bulkTables + 1
	d.changes++
	if err := d.refill(table, table); err != nil {
		return err
	}
	return d.library.write(d.ctx, filepath.Join(d.data, "library"), d.changes%changedFiles, changedFiles)
}

type releaseFigures struct{ outage, variable figure }

// relativeTo returns by how much each value exceeds the median of base.
func (f figure) relativeTo(base figure, name, goal string) figure {
	median := slices.Sorted(slices.Values(base.values))[len(base.values)/2]
	out := figure{name: name, unit: f.unit, goal: goal, baseline: "to " + number(median) + " " + f.unit}
	for _, value := range f.values {
		out.values = append(out.values, value-median)
	}
	return out
}

// measureReleases changes 1% of the data before each trial.
func (d *directoryBench) measureReleases() (f releaseFigures, _ error) {
	suffix := ", with snapshots"
	if d.excluded {
		suffix = ", without snapshots"
	}

	f.outage = figure{name: "outage of a trial" + suffix, unit: "s"}
	for range d.b.runs {
		if err := d.change(); err != nil {
			return f, err
		}
		d.version++
		got, err := d.measureTrial(d.project(), true)
		if err != nil {
			return f, err
		}
		f.outage.values = append(f.outage.values, seconds(got.longestWait))
	}
	d.b.report(f.outage)

	f.variable = figure{name: "release of a variable" + suffix, unit: "s"}
	for range d.b.runs {
		d.color++
		took, err := timed(func() error { return d.apply() })
		if err != nil {
			return f, err
		}
		f.variable.values = append(f.variable.values, seconds(took))
	}
	d.b.report(f.variable)
	return f, nil
}

// onDirectories runs a command of "skein volume" on the database. That includes the library, which its
// service also mounts.
func (d *directoryBench) onDirectories(command string, args ...string) error {
	common := []string{"volume", command, "-n", outageNamespace, "--timeout", "10m", filepath.Join(d.data, "db")}
	_, err := d.skein(append(common, args...)...)
	return err
}

// measureSpace needs a store without snapshots.
func (d *directoryBench) measureSpace() error {
	var sizes []float64
	for n := range keptSnapshots {
		if err := d.change(); err != nil {
			return err
		}
		if err := d.onDirectories("snapshot", "--name", fmt.Sprint("kept-", n)); err != nil {
			return err
		}
		size, err := diskUsage(snapshotStore)
		if err != nil {
			return err
		}
		sizes = append(sizes, float64(size)/1e6)
	}

	name := fmt.Sprintf("space of %d snapshots of %d MB and %d files, relative to one", keptSnapshots, d.b.backupMB, d.library.count)
	ratio := sizes[keptSnapshots-1] / sizes[0]
	d.b.report(figure{name: name, unit: "times", goal: "1.2", values: []float64{ratio}, baseline: "one takes " + number(sizes[0]) + " MB"})
	return nil
}

// diskUsage is like du. It skips the files that are deleted meanwhile.
func diskUsage(dir string) (bytes int64, _ error) {
	if _, err := os.Stat(dir); err != nil {
		return 0, err
	}

	err := filepath.Walk(dir, func(_ string, info fs.FileInfo, err error) error {
		if errors.Is(err, fs.ErrNotExist) {
			return nil
		}
		if err != nil {
			return err
		}
		if stat, ok := info.Sys().(*syscall.Stat_t); ok {
			bytes += stat.Blocks * 512
		}
		return nil
	})
	return bytes, err
}

// measureReverts times the whole command: its plan, the snapshot of the present state, and the writes. The
// services are stopped, as they would be for a copy.
func (d *directoryBench) measureReverts() error {
	revert := figure{name: "revert of 1%", unit: "s"}
	copying := figure{name: "cp -a of all data, with a sync", unit: "s"}
	ratio := figure{name: "revert of 1%, relative to cp -a", unit: "times", goal: "0.2"}
	defer func() { // report partial results on failure
		for _, f := range []figure{revert, copying, ratio} {
			d.b.report(f)
		}
	}()

	for run := range min(d.b.runs, maxRevertRuns) {
		own, other, err := d.measureRevert(fmt.Sprint("target-", run))
		if err != nil {
			return err
		}
		revert.values = append(revert.values, seconds(own))
		copying.values = append(copying.values, seconds(other))
		ratio.values = append(ratio.values, seconds(own)/seconds(other))
	}
	return nil
}

func (d *directoryBench) measureRevert(snapshot string) (revert, copying time.Duration, err error) {
	if err := d.onDirectories("snapshot", "--name", snapshot); err != nil {
		return 0, 0, err
	}
	checkReturned, err := d.recordNextChange()
	if err != nil {
		return 0, 0, err
	}
	if err := d.change(); err != nil {
		return 0, 0, err
	}
	if err := d.scale(0, "web", "db"); err != nil {
		return 0, 0, err
	}

	revert, err = timed(func() error { return d.onDirectories("revert", snapshot, "--yes") })
	if err != nil {
		return 0, 0, err
	}
	if err := checkReturned(); err != nil {
		return 0, 0, err
	}
	copying, err = d.timeCopy()
	if err != nil {
		return 0, 0, err
	}
	return revert, copying, d.scale(1, "db", "web")
}

// recordNextChange reads a file that change will rewrite. check fails unless the file has that content again.
func (d *directoryBench) recordNextChange() (check func() error, _ error) {
	path := filepath.Join(d.data, "library", "0", strconv.Itoa((d.changes+1)%changedFiles))
	before, err := os.ReadFile(path)
	return func() error {
		after, err := os.ReadFile(path)
		if err == nil && !slices.Equal(before, after) {
			return fmt.Errorf("the revert has not returned %s", path)
		}
		return err
	}, err
}

func (d *directoryBench) scale(replicas int, services ...string) error {
	for _, service := range services {
		if _, err := d.skein("scale", "deploy/"+service, "-n", outageNamespace, "--replicas", strconv.Itoa(replicas)); err != nil {
			return err
		}
	}
	return nil
}

func (d *directoryBench) timeCopy() (time.Duration, error) {
	target := d.data + "-copy"
	defer func() { _ = os.RemoveAll(target) }() // temporary
	if err := syncDisk(d.data); err != nil {
		return 0, err
	}

	return timed(func() error {
		if out, err := exec.CommandContext(d.ctx, "cp", "-a", "--reflink=never", d.data, target).CombinedOutput(); err != nil {
			return fmt.Errorf("cp: %w: %s", err, out)
		}
		return syncDisk(target)
	})
}
