//go:build lab

package labtest

import (
	"flag"
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"
)

var postgresRounds = flag.Int("postgres-rounds", 20, "failovers and restores in TestPostgreSQL")

// PostgreSQL starts only if its data and its write-ahead log are from the same point in time. The
// sidecar runs pgbench, whose transactions add the same amount to four tables. Frequent checkpoints
// make any mismatch between the two volumes fatal.
const postgresSet = `
apiVersion: apps/v1
kind: StatefulSet
metadata: {name: db}
spec:
  serviceName: db
  selector: {matchLabels: {app: db}}
  volumeClaimTemplates:
  - metadata: {name: data}
    spec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: 1Gi}}}
  - metadata: {name: wal}
    spec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: 1Gi}}}
  template:
    metadata: {labels: {app: db}}
    spec:
      terminationGracePeriodSeconds: 2
      securityContext: {fsGroup: 2000}
      containers:
      - name: postgres
        image: postgres:15
        env: [{name: PGDATA, value: /data/pg}]
        command: [sh, -ec, 'test -d /data/pg || initdb --no-sync --wal-segsize=1 --waldir=/wal/pg; exec postgres -k /tmp -c min_wal_size=4MB -c max_wal_size=4MB']
        readinessProbe: {exec: {command: [psql, -h, localhost, -c, 'select 1 from pgbench_branches for update']}, periodSeconds: 1, timeoutSeconds: 5}
        volumeMounts: [{name: data, mountPath: /data}, {name: wal, mountPath: /wal}]
      - name: load
        image: postgres:15
        env: [{name: PGHOST, value: localhost}]
        command:
        - sh
        - -c
        - |
          until pg_isready -q; do sleep 0.1; done
          psql -c 'select 1 from pgbench_branches' || pgbench -i -I dtGp
          while sleep 0.1; do pgbench -n -c 4 -R 300 -T 600; done
`

// transactions checks that the balances match the history, and returns the length of the history.
func (l *lab) transactions() int {
	l.Helper()
	out := l.skein("exec", "db-0", "-c", "postgres", "--", "psql", "-h", "localhost", "-At", "-F", " ", "-c", `select count(*), coalesce(sum(delta), 0),
		(select sum(abalance) from pgbench_accounts), (select sum(tbalance) from pgbench_tellers), (select sum(bbalance) from pgbench_branches) from pgbench_history`)
	var count, history, accounts, tellers, branches int
	if _, err := fmt.Sscan(out, &count, &history, &accounts, &tellers, &branches); err != nil || history != accounts || history != tellers || history != branches {
		l.Fatalf("count and sums are %q (%v), want four equal sums", out, err)
	}
	return count
}

// awaitPostgres waits until a Pod other than the one with the given UID is ready.
func (l *lab) awaitPostgres(oldUID string) {
	l.Helper()
	l.await(2*time.Minute, "PostgreSQL to be ready", func() string {
		if pods := l.pods("app=db"); len(pods) == 1 && string(pods[0].UID) != oldUID && isReady(&pods[0]) {
			return ""
		}
		return l.try("logs", "db-0", "-c", "postgres", "--tail", "5").out + "(not ready)"
	})
}

// awaitLoad waits until more transactions are committed, and returns their total.
func (l *lab) awaitLoad() (count int) {
	l.Helper()
	before := l.transactions()
	l.await(time.Minute, "pgbench to commit", func() string {
		count = l.transactions()
		if count < before+300 {
			return fmt.Sprintf("%d transactions", count)
		}
		return ""
	})
	return count
}

var frozenFor = regexp.MustCompile(`([0-9.]+m?s)\W*$`)

func TestPostgreSQL(t *testing.T) {
	l := startLab(t, 3)
	l.skein("image", "import", filepath.Join(cmpOr(os.Getenv("SKEIN_IMAGES"), "../../../.cache/images"), "postgres.tar"))
	l.apply(postgresSet, "--timeout", "3m")

	var freezes []time.Duration
	for round := range *postgresRounds {
		committed := l.awaitLoad()
		pod := l.pod("db-0")
		var copied result
		l.await(time.Minute, "the volume to be replicated", func() string { // the previous owner may still be starting
			copied = l.try("volume", "copy", "data-db-0")
			if copied.code != 0 {
				return copied.err
			}
			return ""
		})
		frozen, err := time.ParseDuration(strings.Join(frozenFor.FindStringSubmatch(copied.out)[1:], ""))
		if err != nil {
			t.Fatal(err)
		}
		freezes = append(freezes, frozen)
		l.lab("kill", pod.Spec.NodeName)
		l.await(time.Minute, "the failover to be accepted", func() string { return l.try("volume", "failover", "wal-db-0", "--node-is-off").failure() })
		l.awaitPostgres(string(pod.UID))
		if got := l.transactions(); got < committed {
			t.Fatalf("failover %d: %d transactions, but %d were committed before the replica was made", round+1, got, committed)
		}
		l.lab("heal")
	}
	slices.Sort(freezes)
	t.Logf("%d failovers; frozen for %v (median), %v (longest)", len(freezes), freezes[len(freezes)/2], freezes[len(freezes)-1])

	for round := range *postgresRounds {
		committed := l.awaitLoad()
		file := filepath.Join(t.TempDir(), "db.tar.zst")
		l.skein("volume", "backup", "data-db-0", file)
		l.awaitLoad()
		l.skein("exec", "db-0", "-c", "postgres", "--", "psql", "-h", "localhost", "-c", "create table after_backup ()") // fails if the previous restore kept the table
		pod := l.pod("db-0")
		l.skein("volume", "restore", "data-db-0", file, "--replace")
		l.awaitPostgres(string(pod.UID))
		if got := l.transactions(); got < committed {
			t.Fatalf("restore %d: %d transactions, but %d were committed before the backup", round+1, got, committed)
		}
	}
}

// failure describes the command's failure, or returns "" if it succeeded.
func (r result) failure() string {
	if r.code == 0 {
		return ""
	}
	return fmt.Sprintf("exit code %d: %s", r.code, r.err)
}
