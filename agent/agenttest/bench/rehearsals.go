package main

import (
	"context"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"sync"
	"time"

	"golang.org/x/sys/unix"
)

const (
	rehearsalSettle = time.Second
	bulkTables      = 100 // in the larger database
	libraryPerMB    = 20  // files for each MB of that database

	readNoTable = "select 1"
	// PostgreSQL opens a table's file for writing even to read one row, so an overlay copies it.
	readEachTable = "select count(*) from pg_tables, query_to_xml('table ' || tablename || ' limit 1', false, false, '') where schemaname = 'public'"
)

// rehearsedProject is like trialProject, with its data in host directories. The arguments are a version,
// the parent of those directories, a migration and the settling time. Python caches no bytecode, so that
// the instance that timePrograms starts does the same work as a new container.
const rehearsedProject = `
x-skein: {trial: {settle: %[4]s}}
services:
  web:
    image: python:3.11
    command: [python3, /shop.py]
    init: true
    restart: unless-stopped
    environment: {VERSION: "%[1]d", PYTHONDONTWRITEBYTECODE: "1"}
    expose: [8000]
    labels: {skein.dev/host: ` + trialHost + `, skein.dev/tls: "off"}
    volumes: ["./shop.py:/shop.py:ro", "%[2]s/library:/library"]
    healthcheck: {test: [CMD, bash, -c, "</dev/tcp/127.0.0.1/8000"]}
    depends_on: {migrate: {condition: service_completed_successfully}}
  migrate:
    image: postgres:15
    command: [psql, -h, db, -c, %[3]q]
    environment: {VERSION: "%[1]d"}
    depends_on: {db: {condition: service_healthy}}
` + shopDatabase + `
    restart: unless-stopped
    healthcheck: {test: "pg_isready -h localhost"}
    volumes: ["%[2]s/db:/var/lib/postgresql"]
`

// growScript adds tables until there are $1, each with $2 pages. Copying the first table's file is many
// times faster than inserting the rows.
const growScript = `
sql() { psql -h localhost -XAtqc "$1"; }
cd "$PGDATA"
sql "create table if not exists bulk1 with (autovacuum_enabled = off) as select repeat('x', 1980) from generate_series(1, 4 * $2)"
sql "vacuum freeze bulk1"
sql checkpoint
first=$(sql "select pg_relation_filepath('bulk1')")
for n in $(seq 2 "$1"); do
	file=$(sql "create table if not exists bulk$n (like bulk1) with (autovacuum_enabled = off); select pg_relation_filepath('bulk$n')")
	[ -s "$file" ] || cp --reflink=never "$first" "$file"
done
sync -f .
`

// A rehearsalBench is a shop on one server, whose trials run twice.
type rehearsalBench struct {
	*trialBench
	data string
}

// rehearsals measures the pause of a repeated trial, and what a library and a large database add to it.
func rehearsals(ctx context.Context, b *bench) error {
	data := filepath.Join(b.dir, "rehearsals")
	defer func() { _ = os.RemoveAll(data) }() // temporary

	return b.withLab(ctx, 1, func(l *lab) error {
		if err := checkRoom(b.rehearsalMB*22/10, "REHEARSAL_MB"); err != nil { // the database, its copy and the library
			return err
		}

		r := &rehearsalBench{newTrialBench(l), data}
		own, err := r.open()
		if err != nil {
			return err
		}
		plain, err := r.measure("repeated trial", readNoTable, own, "8 s")
		if err != nil {
			return err
		}

		files := libraryPerMB * b.rehearsalMB
		if err := r.fillLibrary(files); err != nil {
			return err
		}
		withLibrary, err := r.measure(fmt.Sprintf("library of %d files", files), readNoTable, plain, "1 s")
		if err != nil {
			return err
		}

		if err := r.measureDatabase(bulkTables/10, withLibrary); err != nil {
			return err
		}
		return r.measureDatabase(bulkTables, withLibrary)
	})
}

func (r *rehearsalBench) nextProject(migration string) string {
	r.version++
	return fmt.Sprintf(rehearsedProject, r.version, r.data, migration, rehearsalSettle)
}

// open deploys the shop, and returns the part of a pause that skein does not add.
func (r *rehearsalBench) open() (own time.Duration, _ error) {
	database := filepath.Join(r.data, "db")
	if err := os.MkdirAll(database, 0o700); err != nil {
		return 0, err
	}
	if err := os.Chmod(database, 0o777); err != nil { // for the image's user
		return 0, err
	}
	for _, program := range []string{"postgres", "python"} {
		if _, err := r.skein("image", "import", filepath.Join(".cache", "images", program+".tar")); err != nil {
			return 0, err
		}
	}
	if err := r.applyShop(r.nextProject(readNoTable), "--node", releaseNode, "--allow"); err != nil {
		return 0, err
	}

	if err := r.timePrograms(); err != nil {
		return 0, err
	}
	migration, err := r.timeIn("db", "true", "psql -h localhost -c 'select 1'")
	return 2*(r.database+migration+r.shop) + rehearsalSettle, err
}

// fillLibrary writes files of one block each.
func (r *rehearsalBench) fillLibrary(files int) error {
	content := make([]byte, 4096)
	for i := range files {
		album := filepath.Join(r.data, "library", strconv.Itoa(i/100))
		if err := os.MkdirAll(album, 0o755); err != nil {
			return err
		}
		if err := os.WriteFile(filepath.Join(album, strconv.Itoa(i)), content, 0o644); err != nil {
			return err
		}
	}
	_, err := r.skein("exec", "-n", outageNamespace, "deploy/web", "--", "sync", "-f", "/library")
	return err
}

// measureDatabase grows the database, and measures its best and its worst case.
func (r *rehearsalBench) measureDatabase(tables int, base time.Duration) error {
	const pageSize = 8192
	pages := r.b.rehearsalMB * 1e6 / bulkTables / pageSize
	_, err := r.skein("exec", "-n", outageNamespace, "deploy/db", "--", "sh", "-ec", growScript, "sh", strconv.Itoa(tables), strconv.Itoa(pages))
	if err != nil {
		return err
	}

	name := fmt.Sprintf("database of %d MB", r.b.rehearsalMB*tables/bulkTables)
	if _, err := r.measure(name+", unread", readNoTable, base, ""); err != nil {
		return err
	}
	_, err = r.measure(name+", each table read", readEachTable, base, "")
	return err
}

// measure reports by how much the pauses of good trials exceed base, and returns the median pause.
func (r *rehearsalBench) measure(name, migration string, base time.Duration, goal string) (time.Duration, error) {
	added := figure{name: name + ": added wait", unit: "s", goal: goal, baseline: "to " + number(seconds(base)) + " s"}
	space := figure{name: name + ": disk space", unit: "MB"}
	failed := figure{name: name + ": failed orders", unit: "failed", goal: "0"}
	defer func() { // report partial results on failure
		for _, f := range []figure{added, space, failed} {
			r.b.report(f)
		}
	}()

	var pauses []time.Duration
	for range r.b.runs {
		peakGrowth := r.watchDisk()
		got, err := r.measureTrial(r.nextProject(migration), true)
		grown := peakGrowth()
		if err != nil {
			return 0, err
		}

		pauses = append(pauses, got.longestWait)
		added.values = append(added.values, seconds(got.longestWait-base))
		space.values = append(space.values, float64(grown)/1e6)
		failed.values = append(failed.values, float64(got.failed))
	}
	slices.Sort(pauses)
	return pauses[len(pauses)/2], nil
}

// watchDisk samples the node's disk until peakGrowth is called, which returns the largest rise of its usage
// in bytes. The usage may fall first, while the previous overlay is deleted.
func (r *rehearsalBench) watchDisk() (peakGrowth func() int64) {
	ctx, cancel := context.WithCancel(r.ctx)
	var mostFree, peak int64
	var sampler sync.WaitGroup
	sampler.Go(func() {
		for sleep(ctx, 100*time.Millisecond) {
			var disk unix.Statfs_t
			if unix.Statfs(filepath.Join("/run/skein/lab", labName), &disk) != nil {
				continue // the trial fails too
			}
			free := int64(disk.Bavail) * disk.Bsize
			mostFree = max(mostFree, free)
			peak = max(peak, mostFree-free)
		}
	})

	return func() int64 {
		cancel()
		sampler.Wait()
		return peak
	}
}
