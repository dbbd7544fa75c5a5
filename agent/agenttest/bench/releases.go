package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"math/rand/v2"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/skein-dev/skein/agent/lab/place"
)

const (
	// releaseNode is the node from which the clients connect, and releaseAddress is its address.
	releaseNode    = "n1"
	releaseAddress = "10.213.0.1"
	// badReleaseTime is how long the database takes commits between a migration and its undo.
	badReleaseTime = 5 * time.Second

	noMigration  = "SELECT 1"
	badMigration = "ALTER TABLE pgbench_accounts DROP COLUMN filler"
)

// releaseProject runs the shop of the drill. The arguments are the migration, which also versions
// the web service, and the published ports of that service and of the database.
const releaseProject = `
services:
  web:
    image: python:3.11
    command: python3 /shop.py
    init: true
    environment: {SCHEMA: %[1]q}
    ports: ["%[2]s:8000"]
    volumes: ["./shop.py:/shop.py:ro"]
    healthcheck: {test: [CMD, bash, -c, "</dev/tcp/127.0.0.1/8000"]}
    depends_on: {migrate: {condition: service_completed_successfully}}
  migrate:
    image: postgres:15
    command: [psql, -h, db, -c, %[1]q]
    depends_on: {db: {condition: service_healthy}}
` + shopDatabase + ` -c max_wal_size=128MB
    ports: ["%[3]s:5432"]
    healthcheck: {test: "pg_isready -h localhost"}
    volumes: ["data:/var/lib/postgresql"]
volumes:
  data:
`

// A shopProject is one instance of releaseProject.
type shopProject struct{ name, webPort, dbPort string }

var productionShop = shopProject{"shop", "8101", "5445"}

// A releaseBench is a shop whose database is on a volume that is mirrored by default.
type releaseBench struct {
	*lab
	dir       string // of the project's files
	scale     int    // of pgbench
	client    *http.Client
	lastOrder int
}

// releases measures the undo of a release with its data, and the start of a copy of a project.
func releases(ctx context.Context, b *bench) error {
	return b.withLab(ctx, 3, func(l *lab) error {
		r := &releaseBench{
			lab: l, dir: filepath.Join(b.dir, "releases"), scale: max(1, b.backupMB/pgbenchScaleMB),
			client: place.Node(labName, releaseNode).Client(false),
		}
		r.client.Timeout = time.Second // a request to a stopped Pod must not hide the new one

		for _, step := range []func() error{r.prepareCluster, r.openShop, r.measureUndos, r.measureCopies} {
			if err := step(); err != nil {
				return err
			}
		}
		return nil
	})
}

func (r *releaseBench) prepareCluster() error {
	// Both projects have two copies of the data, and a new copy briefly has a third.
	if err := checkRoom(5*volumeSizeFor(r.b.backupMB), "BACKUP_MB"); err != nil {
		return err
	}
	if err := r.awaitNodes(3); err != nil {
		return err
	}

	for _, image := range []string{"postgres:15", "python:3.11"} {
		program, _, _ := strings.Cut(image, ":")
		if _, err := r.skein("image", "import", filepath.Join(".cache", "images", program+".tar")); err != nil {
			return err
		}
		if err := r.unpackEverywhere(image); err != nil {
			return err
		}
	}

	_, err := r.skein("volume", "mirror", "--default")
	return err
}

func (r *releaseBench) openShop() error {
	code, err := os.ReadFile(filepath.Join("docs", "examples", "drill", "shop.py"))
	if err != nil {
		return err
	}
	if err := os.MkdirAll(r.dir, 0o700); err != nil {
		return err
	}
	if err := os.WriteFile(filepath.Join(r.dir, "shop.py"), code, 0o600); err != nil {
		return err
	}

	if err := r.release(productionShop, noMigration); err != nil {
		return err
	}
	if err := r.inDatabase("pgbench", "-i", "-q", "-s", fmt.Sprint(r.scale)); err != nil {
		return err
	}
	return r.inDatabase("psql", "-Xc", "CHECKPOINT")
}

// release applies a version of a project.
func (r *releaseBench) release(p shopProject, migration string, flags ...string) error {
	file := filepath.Join(r.dir, "compose.yaml")
	if err := os.WriteFile(file, fmt.Appendf(nil, releaseProject, migration, p.webPort, p.dbPort), 0o600); err != nil {
		return err
	}
	_, err := r.skein(append([]string{"apply", "-f", file, "-p", p.name, "--timeout", "10m"}, flags...)...)
	return err
}

// inDatabase runs a PostgreSQL client in production's database container.
func (r *releaseBench) inDatabase(program string, args ...string) error {
	_, err := r.skein(append([]string{"exec", "-n", productionShop.name, "deploy/db", "--", program, "-h", "127.0.0.1"}, args...)...)
	return err
}

func (r *releaseBench) request(p shopProject, method, path string) (string, error) {
	req, err := http.NewRequestWithContext(r.ctx, method, "http://"+releaseAddress+":"+p.webPort+path, nil)
	if err != nil {
		return "", err
	}
	resp, err := r.client.Do(req)
	if err != nil {
		return "", err
	}
	defer resp.Body.Close()

	body, err := io.ReadAll(resp.Body)
	if err == nil && resp.StatusCode != http.StatusOK {
		err = fmt.Errorf("%s %s: status %d: %s", method, path, resp.StatusCode, body)
	}
	return string(body), err
}

// placeOrder stores a new order in production, and returns its number.
func (r *releaseBench) placeOrder() (string, error) {
	r.lastOrder++
	number := fmt.Sprint(r.lastOrder)
	return number, r.until("place an order", time.Minute, func() (bool, error) {
		time.Sleep(50 * time.Millisecond)
		_, err := r.request(productionShop, http.MethodPut, "/orders/"+number)
		return true, err
	})
}

// timeUntilServed runs a command, and returns how long after its start a project first lists the
// order present, but not the order absent.
func (r *releaseBench) timeUntilServed(p shopProject, present, absent string, command func() error) (time.Duration, error) {
	group, ctx := errgroup.WithContext(r.ctx)
	polling := *r.lab
	polling.ctx = ctx // a failed command ends the polling

	start := time.Now()
	group.Go(command)
	err := polling.until("wait for project "+p.name+" to serve its data", 10*time.Minute, func() (bool, error) {
		time.Sleep(50 * time.Millisecond)
		body, err := r.request(p, http.MethodGet, "/orders")
		orders := strings.Fields(body)
		return slices.Contains(orders, present) && !slices.Contains(orders, absent), err
	})
	took := time.Since(start)

	if err := group.Wait(); err != nil {
		return 0, err
	}
	return took, err
}

// underLoad runs action while four clients update production's rows, and returns the longest commit.
func (r *releaseBench) underLoad(action func() error) (time.Duration, error) {
	const clients = 4
	ctx, stop := context.WithCancel(r.ctx)
	defer stop()

	var load errgroup.Group
	longest := make([]time.Duration, clients)
	for i := range longest {
		load.Go(func() (err error) {
			longest[i], err = r.commitRows(ctx)
			return err
		})
	}

	sleep(ctx, 2*time.Second) // leaves dirty pages for a snapshot to write back
	actionErr := action()

	stop()
	err := errors.Join(actionErr, load.Wait())
	return slices.Max(longest), err
}

// commitRows updates up to 50 random rows a second until ctx is done, and returns the longest commit.
func (r *releaseBench) commitRows(ctx context.Context) (longest time.Duration, _ error) {
	db := &database{client: []string{"psql", "-XqAt", "-h", releaseAddress, "-p", productionShop.dbPort, "-U", "postgres"}}
	session, err := (&ledger{lab: r.lab, db: db}).connect(r.ctx, releaseNode)
	if err != nil {
		return 0, err
	}
	defer session.end()
	if _, err := session.ask("SELECT 1;", time.Minute); err != nil { // the login is not part of a commit
		return 0, fmt.Errorf("connect to PostgreSQL: %w", err)
	}

	for sleep(ctx, 20*time.Millisecond) {
		row := 1 + rand.IntN(r.scale*pgbenchScaleRows)
		update := fmt.Sprintf("UPDATE pgbench_accounts SET abalance = abalance + 1 WHERE aid = %d RETURNING aid;", row)

		start := time.Now()
		if _, err := session.ask(update, time.Minute); err != nil {
			return 0, fmt.Errorf("commit: %w", err)
		}
		longest = max(longest, time.Since(start))
	}
	return longest, nil
}

func (r *releaseBench) measureUndos() error {
	served := figure{name: fmt.Sprintf("undo with %d MB of data: the old data is served", r.b.backupMB), unit: "s", goal: "10 s"}
	defer func() { r.b.report(served) }() // report partial results on failure

	for range r.b.runs {
		took, err := r.undoBadRelease()
		if err != nil {
			return err
		}
		served.values = append(served.values, seconds(took))
	}
	return nil
}

func (r *releaseBench) undoBadRelease() (time.Duration, error) {
	if _, err := r.awaitInSync(1, 1); err != nil {
		return 0, err
	}
	older, err := r.placeOrder()
	if err != nil {
		return 0, err
	}

	_, err = r.underLoad(func() error {
		if err := r.release(productionShop, badMigration); err != nil {
			return err
		}
		sleep(r.ctx, badReleaseTime)
		return nil
	})
	if err != nil {
		return 0, err
	}
	newer, err := r.placeOrder()
	if err != nil {
		return 0, err
	}

	took, err := r.timeUntilServed(productionShop, older, newer, func() error {
		_, err := r.skein("rollout", "undo", "-p", productionShop.name, "--data", "--yes", "--timeout", "10m")
		return err
	})
	if err != nil {
		return 0, err
	}
	return took, r.inDatabase("psql", "-Xc", "SELECT filler FROM pgbench_accounts LIMIT 1")
}

// measureCopies compares production's longest commit during a copy with that in a window of the same
// length. The window lasts until the copy's mirror is in sync, which also loads the disks.
func (r *releaseBench) measureCopies() error {
	served := figure{name: fmt.Sprintf("copy of %d MB: it serves the data", r.b.backupMB), unit: "s", goal: "30 s"}
	with := figure{name: "copy: longest commit of production", unit: "ms"}
	without := figure{name: "copy: longest commit in an equal window without one", unit: "ms"}
	added := figure{name: "copy: added to the longest commit", unit: "ms", goal: "200 ms"}
	defer func() { // report partial results on failure
		for _, f := range []figure{served, with, without, added} {
			r.b.report(f)
		}
	}()

	for i := range r.b.runs {
		preview := shopProject{fmt.Sprint("copy-", i), "8102", "5446"}
		var untilServed, window time.Duration
		during, err := r.underLoad(func() (err error) {
			start := time.Now()
			untilServed, err = r.startCopy(preview)
			window = time.Since(start)
			return err
		})
		if err != nil {
			return err
		}
		if err := r.deleteCopy(preview); err != nil {
			return err
		}

		baseline, err := r.underLoad(func() error {
			sleep(r.ctx, window)
			return nil
		})
		if err != nil {
			return err
		}

		served.values = append(served.values, seconds(untilServed))
		with.values = append(with.values, millis(during))
		without.values = append(without.values, millis(baseline))
		added.values = append(added.values, millis(during-baseline))
	}
	return nil
}

// startCopy returns how long a copy takes to serve production's newest order. It returns once the
// copy's mirror is in sync.
func (r *releaseBench) startCopy(p shopProject) (time.Duration, error) {
	order, err := r.placeOrder()
	if err != nil {
		return 0, err
	}
	took, err := r.timeUntilServed(p, order, "", func() error {
		return r.release(p, noMigration, "--data-from", productionShop.name, "--ttl", "1h")
	})
	if err != nil {
		return 0, err
	}

	_, err = r.awaitInSync(2, 1)
	return took, err
}

func (r *releaseBench) deleteCopy(p shopProject) error {
	if _, err := r.skein("delete", "namespace", p.name); err != nil {
		return err
	}
	_, err := r.awaitInSync(1, 1)
	return err
}
