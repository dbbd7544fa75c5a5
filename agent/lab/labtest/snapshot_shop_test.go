//go:build lab

package labtest

import (
	"crypto/sha256"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/google/go-cmp/cmp"
)

// splitShop is PostgreSQL with its data and its log on two volumes. Beside the shop's orders, a
// sidecar runs pgbench. That causes a checkpoint every few seconds, so a mismatch between the
// volumes damages the database. The sidecar also recovers copies of snapshots in /scratch.
const splitShop = `
apiVersion: apps/v1
kind: Deployment
metadata: {name: shop}
spec:
  strategy: {type: Recreate}
  selector: {matchLabels: {app: shop}}
  template:
    metadata: {labels: {app: shop}}
    spec:
      hostNetwork: true
      terminationGracePeriodSeconds: 5
      securityContext: {runAsUser: 65534}
      volumes:
      - {name: data, persistentVolumeClaim: {claimName: data}}
      - {name: wal, persistentVolumeClaim: {claimName: wal}}
      - {name: scratch, emptyDir: {medium: Memory}}
      containers:
      - name: db
        image: postgres:15
        env: [{name: PGDATA, value: /data/pg}]
        command:
        - sh
        - -ec
        - |
          if [ ! -d /data/pg ]; then
            initdb --no-sync --data-checksums --wal-segsize=1 --waldir=/wal/pg
            pg_ctl -o "-k /tmp -h '' -c fsync=off" start
            psql -h /tmp -c "` + sqlSchema + `" -c 'create extension amcheck' postgres
            # No check reads the templates, and they are most of the files in each snapshot.
            psql -h /tmp -c 'update pg_database set datistemplate = false' \
              -c 'drop database template0' -c 'drop database template1' postgres
            pgbench -h /tmp -i -I dtGp postgres
            pg_ctl stop
            sync -f /data /wal
          fi
          exec postgres -k /tmp -c min_wal_size=4MB -c max_wal_size=4MB -c recovery_init_sync_method=syncfs \
            -c checkpoint_warning=0 -c log_checkpoints=off
        readinessProbe: {exec: {command: [pg_isready, -h, 127.0.0.1, -d, postgres]}, periodSeconds: 1, timeoutSeconds: 5}
        volumeMounts: [{name: data, mountPath: /data}, {name: wal, mountPath: /wal}]
      - name: load
        image: postgres:15
        env: [{name: PGHOST, value: 127.0.0.1}, {name: PGDATABASE, value: postgres}]
        command: [sh, -c, 'trap exit INT TERM; while sleep 0.2; do pgbench -n -c 2 -R 150 -T 600 & wait; done']
        volumeMounts: [{name: scratch, mountPath: /scratch}]
`

// inspectDatabase checks a database, and prints the results of the queries in its arguments.
const inspectDatabase = `pg_amcheck --heapallindexed postgres >&2
psql -XAt -v ON_ERROR_STOP=1 -c "$1" -c "$2"`

// recoverCopy starts a second server on the copies in /scratch, until the script ends.
const recoverCopy = `cd /scratch
export PGHOST=/scratch PGDATA=/scratch/data/pg
rm -f log $PGDATA/postmaster.pid
ln -sfn /scratch/wal/pg $PGDATA/pg_wal
trap 'tail -n 30 log >&2; pg_ctl -s -m immediate stop' EXIT
pg_ctl -s -l log -o "-k /scratch -h '' -c fsync=off" start
`

// pgbenchIsBalanced returns "t" if each transaction of pgbench is in all four tables or in none.
const pgbenchIsBalanced = `select coalesce(sum(delta), 0) = all (array[(select sum(abalance) from pgbench_accounts),
	(select sum(tbalance) from pgbench_tellers), (select sum(bbalance) from pgbench_branches)]) from pgbench_history`

// A twoVolumeShop is a webShop that runs splitShop.
type twoVolumeShop struct {
	*webShop
	volumes []mirrored
	// noReconnect keeps the clients from a server that starts while it is set. Their established
	// connection continues.
	noReconnect atomic.Bool
}

func (l *lab) openTwoVolumeShop() *twoVolumeShop {
	l.Helper()
	l.logSnapshotsOnFailure("data", "wal")
	l.Cleanup(func() {
		if l.Failed() {
			got := l.try("logs", "deploy/shop", "-c", "db", "--tail", "40")
			l.Logf("the log of PostgreSQL:\n%s%s", got.out, got.err)
		}
	})

	l.turnOnMirrorDefault()
	l.skein("image", "import", filepath.Join(cmpOr(os.Getenv("SKEIN_IMAGES"), "../../../.cache/images"), postgres.archive))
	l.apply(claimWithoutClass("data", "192Mi")+claimWithoutClass("wal", "128Mi")+splitShop, "--timeout", "5m")
	volumes := []mirrored{l.mirrored("data"), l.mirrored("wal")}
	for _, v := range volumes {
		v.expectThin()
	}
	s := &twoVolumeShop{webShop: &webShop{mirrored: volumes[0], db: postgres}, volumes: volumes}

	var clients sync.WaitGroup
	l.Cleanup(clients.Wait)
	for _, node := range threeNodes {
		clients.Go(func() {
			for ctx := l.Context(); ctx.Err() == nil; time.Sleep(100 * time.Millisecond) {
				if !s.noReconnect.Load() {
					s.placeOrders(ctx, node)
				}
			}
		})
	}
	return s
}

// acknowledged returns the orders that the database must have now.
func (s *twoVolumeShop) acknowledged() []order {
	s.mu.Lock()
	defer s.mu.Unlock()
	return slices.Clip(s.orders)
}

// rewind replaces the orders that the database must have, after a revert.
func (s *twoVolumeShop) rewind(orders []order) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.orders = slices.Clip(orders)
}

// awaitMirrors waits until both volumes are in sync, and returns their nodes.
func (s *twoVolumeShop) awaitMirrors() (primary, secondary string) {
	s.Helper()
	for _, v := range s.volumes {
		primary, secondary = v.awaitInSync()
	}
	return primary, secondary
}

// inDatabasePod runs a script once the server accepts connections, and returns its output. The Pod's
// status is not enough, because it can be out of date after a power cut.
func (s *twoVolumeShop) inDatabasePod(script string) (out string) {
	s.Helper()
	s.await(mirrorTimeout, script, func() string {
		got := s.try("exec", s.readyPod("shop").Name, "-c", "db", "--", "sh", "-ec", "pg_isready -q -h 127.0.0.1 -d postgres; "+script)
		out = got.out
		return got.failure()
	})
	return out
}

// storedOrders has NUMBER:TEXT for each order in a database, sorted.
type storedOrders []string

func (all storedOrders) has(o order) bool {
	_, found := slices.BinarySearch(all, fmt.Sprintf("%d:%s", o.number, o.body))
	return found
}

// diff is like cmp.Diff, which is slow for this many orders even if they are equal.
func (all storedOrders) diff(other storedOrders) string {
	if slices.Equal(all, other) {
		return ""
	}
	return cmp.Diff(all, other)
}

// inspect checks the database that the sidecar reaches after the script setUp, and returns its
// orders.
func (s *twoVolumeShop) inspect(what, setUp string) storedOrders {
	s.Helper()
	got := s.try("exec", s.readyPod("shop").Name, "-c", "load", "--", "sh", "-ec", setUp+inspectDatabase, "sh", pgbenchIsBalanced, s.db.dump)
	fields := strings.Fields(got.out)
	if got.code != 0 || len(fields) < 2 {
		s.Fatalf("%s does not recover or fails pg_amcheck: exit code %d\n%s", what, got.code, got.err)
	}

	if fields[0] != "t" {
		s.Fatalf("the tables of pgbench in %s have different sums\n%s", what, got.err)
	}
	if fields[1] != "0" {
		s.Fatalf("the sum of the accounts in %s is %s, want 0\n%s", what, fields[1], got.err)
	}
	return slices.Sorted(slices.Values(fields[2:]))
}

// snapshotFiles has a tar archive of the database's files for each volume.
type snapshotFiles []string

func (s *twoVolumeShop) readSnapshotFiles(snapshot string) (files snapshotFiles) {
	s.Helper()
	for _, v := range s.volumes {
		archive := s.try("cp", inSnapshot(v.claim, snapshot, "pg"), "-")
		if archive.code != 0 {
			s.Fatalf("read %s@%s: %s", v.claim, snapshot, archive.failure())
		}
		files = append(files, archive.out)
	}
	return files
}

func (files snapshotFiles) digest() string {
	hash := sha256.New()
	for _, archive := range files {
		fmt.Fprint(hash, archive)
	}
	return string(hash.Sum(nil))
}

// inspectSnapshot recovers a copy of a snapshot's files, checks it and returns its orders.
func (s *twoVolumeShop) inspectSnapshot(snapshot string, files snapshotFiles) storedOrders {
	s.Helper()
	const unpack = `rm -rf "$0"; mkdir "$0"; tar -x -C "$0"`
	pod := s.readyPod("shop").Name
	for i, v := range s.volumes {
		cmd := s.command("skein", "exec", "-i", pod, "-c", "load", "--", "sh", "-ec", unpack, "/scratch/"+v.claim)
		cmd.Stdin = strings.NewReader(files[i])
		if got := s.do(cmd); got.code != 0 {
			s.Fatalf("unpack %s@%s: %s", v.claim, snapshot, got.failure())
		}
	}
	return s.inspect("snapshot "+snapshot, recoverCopy)
}
