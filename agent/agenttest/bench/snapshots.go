package main

import (
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"math/rand/v2"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync/atomic"
	"time"

	"golang.org/x/sync/errgroup"
)

const (
	// pgbenchScaleMB and pgbenchScaleRows are the size of pgbench's tables for each unit of scale.
	pgbenchScaleMB   = 15
	pgbenchScaleRows = 100_000
	// snapshotRound is how long pgbench runs at a time, in seconds. It includes about one checkpoint,
	// without which only the log would reach the device.
	snapshotRound = "10"
	// revertedMB is how much data changes between a snapshot and the revert to it.
	revertedMB = 100
)

var withSnapshots = candidate{"deploy/db", "5444"}

// snapshotManifest is a PostgreSQL server in its node's network. The arguments are the size of its
// volume in MB, and its port.
const snapshotManifest = `
apiVersion: v1
kind: PersistentVolumeClaim
metadata: {name: data}
spec: {storageClassName: mirrored, accessModes: [ReadWriteOnce], resources: {requests: {storage: %[1]dM}}}
---
apiVersion: apps/v1
kind: Deployment
metadata: {name: db}
spec:
  strategy: {type: Recreate}
  selector: {matchLabels: {app: db}}
  template:
    metadata: {labels: {app: db}}
    spec:
      hostNetwork: true
      volumes: [{name: data, persistentVolumeClaim: {claimName: data}}]
      containers:
      - name: main
        image: "postgres:15"
        env: [{name: PGDATA, value: /data/db}]
        command: [sh, -ec, 'test -d /data/db || initdb --auth=trust; exec postgres -p %[2]s -k /tmp -c "listen_addresses=*" -c max_wal_size=128MB']
        readinessProbe: {tcpSocket: {port: %[2]s}, periodSeconds: 1}
        volumeMounts: [{name: data, mountPath: /data}]
`

// A snapshotBench is a mirrored volume with a database and other files.
type snapshotBench struct {
	*lab
	node  string // of the primary
	scale int    // of pgbench
}

// snapshots measures what snapshots cost a database, and the memory that they need.
func snapshots(ctx context.Context, b *bench) error {
	return errors.Join(
		b.withLab(ctx, 3, b.measureSnapshots),
		b.withLab(ctx, 3, b.measureSnapshotMemory),
	)
}

func (b *bench) measureSnapshots(l *lab) error {
	s := &snapshotBench{lab: l, scale: b.snapshotMB / 10 / pgbenchScaleMB}
	if err := s.fill(); err != nil {
		return err
	}

	for _, measure := range []func() error{s.measureCommitDelay, s.measureRates, s.measureReverts} {
		if err := measure(); err != nil {
			return err
		}
	}
	return nil
}

// fill starts the database. Its tables are a tenth of the data, and files of random bytes are the
// rest, because those are much faster to write.
func (s *snapshotBench) fill() error {
	databaseMB := s.scale * pgbenchScaleMB
	volumeMB := volumeSizeFor(s.b.snapshotMB)
	undoMB := 2*databaseMB + 500
	if err := checkRoom(2*(volumeMB+undoMB), "SNAPSHOT_MB"); err != nil {
		return err
	}

	if _, err := s.skein("image", "import", filepath.Join(".cache", "images", "postgres.tar")); err != nil {
		return err
	}
	manifest := fmt.Sprintf(snapshotManifest, volumeMB, withSnapshots.port)
	if err := errors.Join(s.awaitNodes(3), s.apply(manifest, "--timeout", "3m")); err != nil {
		return err
	}
	if err := s.awaitDatabase(); err != nil {
		return err
	}
	if _, err := s.postgresClient(withSnapshots, "pgbench", "-i", "-q", "-s", fmt.Sprint(s.scale)); err != nil {
		return err
	}

	c, err := s.awaitInSync(1, 1)
	if err != nil {
		return err
	}
	s.node = c.primary

	dir, err := s.volumeDir()
	if err != nil {
		return err
	}
	return writePieces(s.ctx, dir, 0, s.b.snapshotMB-databaseMB)
}

// volumeDir returns the path of the volume in the running container.
func (s *snapshotBench) volumeDir() (string, error) {
	root, err := containerRoot(s.node, "-p", withSnapshots.port, "-k")
	return filepath.Join(root, "data"), err
}

func (s *snapshotBench) execute(statement string) error {
	_, err := s.postgresClient(withSnapshots, "psql", "-Xc", statement)
	return err
}

func (s *snapshotBench) awaitDatabase() error {
	return s.until("wait for PostgreSQL", time.Minute, func() (bool, error) { return true, s.execute("SELECT 1") })
}

func (s *snapshotBench) take(name string) error {
	_, err := s.skein("volume", "snapshot", "data", "--name", name)
	return err
}

// listSnapshots returns the names of a claim's snapshots.
func (l *lab) listSnapshots(claim string) (names []string, err error) {
	out, err := l.skein("volume", "snapshot", claim, "--list", "--no-headers")
	for line := range strings.Lines(out) {
		if columns := strings.Fields(line); len(columns) > 0 {
			names = append(names, columns[0])
		}
	}
	return names, err
}

// reset returns to a volume that is in sync and has no snapshots, and a database without dirty pages.
func (s *snapshotBench) reset() error {
	if err := s.deleteSnapshots("data"); err != nil {
		return err
	}
	if _, err := s.awaitInSync(1, 1); err != nil {
		return err
	}
	return s.execute("CHECKPOINT")
}

// deleteSnapshots deletes the snapshots of the lab's only claim, and waits for the nodes.
func (l *lab) deleteSnapshots(claim string) error {
	names, err := l.listSnapshots(claim)
	if err != nil {
		return err
	}
	for _, name := range names {
		if _, err := l.skein("volume", "snapshot", claim, "--delete", name); err != nil {
			return err
		}
	}

	return l.until("wait for the undo files to be deleted", time.Minute, func() (bool, error) {
		time.Sleep(50 * time.Millisecond)
		files, err := filepath.Glob(filepath.Join("/run/skein/lab", labName, "n*", "data", "persistent", ".mirrors", "*", "undo.[0-9a-f]*"))
		return len(files) == 0, err
	})
}

// measureCommitDelay compares the longest commit around a snapshot with that in a window of the same
// length. The window includes the first writes after the snapshot, which all save their old blocks.
func (s *snapshotBench) measureCommitDelay() error {
	command := figure{name: "snapshot: time of the command", unit: "ms"}
	with := figure{name: "snapshot: longest commit until 1 s after it", unit: "ms"}
	without := figure{name: "snapshot: longest commit in an equal window without one", unit: "ms"}
	added := figure{name: "snapshot: added to the longest commit", unit: "ms", goal: "100 ms"}
	defer func() { // report partial results on failure
		for _, f := range []figure{command, with, without, added} {
			s.b.report(f)
		}
	}()

	for range s.b.runs {
		var took time.Duration
		around, err := s.longestCommit(func() (err error) {
			took, err = timed(func() error { return s.take("delay") })
			return err
		})
		if err != nil {
			return err
		}

		baseline, err := s.longestCommit(func() error {
			time.Sleep(took)
			return nil
		})
		if err != nil {
			return err
		}

		command.values = append(command.values, millis(took))
		with.values = append(with.values, millis(around))
		without.values = append(without.values, millis(baseline))
		added.values = append(added.values, millis(around-baseline))
	}
	return nil
}

// longestCommit runs a load, and returns its longest commit from the start of action until a second
// after it.
func (s *snapshotBench) longestCommit(action func() error) (time.Duration, error) {
	const clients = 4
	if err := s.reset(); err != nil {
		return 0, err
	}

	var measuring atomic.Bool
	var load errgroup.Group
	longest := make([]time.Duration, clients)
	ctx, stop := context.WithCancel(s.ctx)
	defer stop()
	for i := range longest {
		load.Go(func() error {
			return s.commitUntil(ctx, func(latency time.Duration) {
				if measuring.Load() {
					longest[i] = max(longest[i], latency)
				}
			})
		})
	}

	sleep(ctx, 2*time.Second) // leaves dirty pages for the snapshot to write back
	measuring.Store(true)
	actionErr := action()
	sleep(ctx, time.Second)

	stop()
	err := errors.Join(actionErr, load.Wait())
	return slices.Max(longest), err
}

// commitUntil updates up to 200 random rows a second, and reports the latency of each commit. It
// completes the last commit after ctx is done.
func (s *snapshotBench) commitUntil(ctx context.Context, report func(time.Duration)) error {
	db := &database{client: []string{"psql", "-XqAt", "-h", "127.0.0.1", "-p", withSnapshots.port, "-U", "postgres"}}
	session, err := (&ledger{lab: s.lab, db: db}).connect(s.ctx, s.node)
	if err != nil {
		return err
	}
	defer session.end()

	for sleep(ctx, 5*time.Millisecond) {
		row := 1 + rand.IntN(s.scale*pgbenchScaleRows)
		update := fmt.Sprintf("UPDATE pgbench_accounts SET abalance = abalance + 1 WHERE aid = %d RETURNING aid;", row)

		start := time.Now()
		if _, err := session.ask(update, time.Minute); err != nil {
			return fmt.Errorf("commit: %w", err)
		}
		report(time.Since(start))
	}
	return nil
}

// measureRates runs pgbench with each number of snapshots in turn. Each ratio is from one round,
// because the host's speed varies.
func (s *snapshotBench) measureRates() error {
	rates := map[int][]float64{}
	order := []int{0, 1, 10}
	for range s.b.runs {
		for _, count := range order {
			rate, err := s.rateWith(count)
			if err != nil {
				return fmt.Errorf("pgbench with %d snapshots: %w", count, err)
			}
			rates[count] = append(rates[count], rate)
		}
		order = append(order[1:], order[0])
	}

	ratio := func(name string, count int) figure {
		f := figure{name: name, unit: "times", goal: "0.8 of the rate without", higherIsBetter: true}
		for i, rate := range rates[count] {
			f.values = append(f.values, rate/rates[0][i])
		}
		f.baseline = fmt.Sprintf("%s tx/s, and %s tx/s without",
			number(median(slices.Clone(rates[count]))), number(median(slices.Clone(rates[0]))))
		return f
	}
	s.b.report(ratio("pgbench, 8 clients, with a fresh snapshot", 1))
	s.b.report(ratio("pgbench, 8 clients, with ten snapshots", 10))
	return nil
}

// rateWith returns the rate of pgbench directly after the last of count snapshots.
func (s *snapshotBench) rateWith(count int) (float64, error) {
	if err := s.reset(); err != nil {
		return 0, err
	}

	for i := range count {
		if i > 0 { // gives the previous snapshot some changes
			if _, err := s.postgresClient(withSnapshots, "pgbench", "-n", "-t", "100"); err != nil {
				return 0, err
			}
			if err := s.execute("CHECKPOINT"); err != nil {
				return 0, err
			}
		}
		if err := s.take(fmt.Sprint("rate-", i)); err != nil {
			return 0, err
		}
	}

	before, err := s.mirrorRevision()
	if err != nil {
		return 0, err
	}
	rate, err := pgbench("-c", "8", "-j", "2", "-T", snapshotRound)(s.lab, withSnapshots) // the last -T applies
	if err != nil {
		return 0, err
	}

	// A volume that has dropped its mirror or a snapshot would look too fast.
	if after, err := s.mirrorRevision(); err != nil || after != before {
		return 0, errors.Join(err, errors.New("the mirror did not stay in sync"))
	}
	return rate, s.checkSnapshotCount("data", count)
}

func (l *lab) checkSnapshotCount(claim string, want int) error {
	names, err := l.listSnapshots(claim)
	if err == nil && len(names) != want {
		err = fmt.Errorf("the volume has the snapshots %q, want %d", names, want)
	}
	return err
}

func (s *snapshotBench) measureReverts() error {
	prefix := fmt.Sprintf("revert after %d MB of changes: ", revertedMB)
	ready := figure{name: prefix + "Pod is ready", unit: "s", goal: "5 s"}
	answers := figure{name: prefix + "PostgreSQL answers", unit: "s"}
	defer func() { // report partial results on failure
		s.b.report(ready)
		s.b.report(answers)
	}()

	for range s.b.runs {
		want, err := s.changeAfterSnapshot("target")
		if err != nil {
			return err
		}

		start := time.Now()
		if _, err := s.skein("volume", "revert", "data", "target", "--yes"); err != nil {
			return err
		}
		untilReady := time.Since(start)
		if err := s.awaitDatabase(); err != nil {
			return err
		}
		untilAnswer := time.Since(start)

		if got, err := s.firstPieceChecksum(); err != nil || got != want {
			return errors.Join(err, errors.New("the revert did not restore the data"))
		}
		ready.values = append(ready.values, seconds(untilReady))
		answers.values = append(answers.values, seconds(untilAnswer))
	}
	return nil
}

// changeAfterSnapshot takes a snapshot and overwrites revertedMB. It returns the checksum that the
// first piece has in the snapshot.
func (s *snapshotBench) changeAfterSnapshot(name string) (string, error) {
	if err := s.reset(); err != nil {
		return "", err
	}
	checksum, err := s.firstPieceChecksum()
	if err != nil {
		return "", err
	}
	if err := s.take(name); err != nil {
		return "", err
	}

	dir, err := s.volumeDir()
	if err != nil {
		return "", err
	}
	return checksum, writePieces(s.ctx, dir, 0, revertedMB)
}

func (s *snapshotBench) firstPieceChecksum() (string, error) {
	dir, err := s.volumeDir()
	if err != nil {
		return "", err
	}
	data, err := os.ReadFile(piecePath(dir, 0))
	return fmt.Sprintf("%x", sha256.Sum256(data)), err
}
