package main

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"path/filepath"
	"time"
)

// A database holds accounts and transfers money between them. The balances must always add up to
// zero. A wrong total reveals corruption that the database itself does not detect.
type database struct {
	name     string
	image    string // built by "make images"
	manifest string
	client   []string // command that replies to each line with one line, except for lists

	prepare  string
	server   string                                    // query for an ID that changes with each server start
	payment  func(n int64, from, to, cents int) string // query that returns n once the payment is durable
	payments string                                    // query that lists the payment numbers
	sum      string                                    // query for the total of all accounts
	rewrite  string                                    // command that forces the periodic rewrite of the database's files
}

// accounts is the number of accounts in a database.
const accounts = 1000

const databaseManifest = `
apiVersion: v1
kind: PersistentVolumeClaim
metadata: {name: data}
spec: {accessModes: [ReadWriteOncePod], resources: {requests: {storage: 4Gi}}}
---
apiVersion: v1
kind: Service
metadata: {name: db}
spec: {clusterIP: 10.96.77.3, selector: {app: db}, ports: [{port: 1000, targetPort: main}]}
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
      volumes: [{name: data, persistentVolumeClaim: {claimName: data}}]
`

// postgreSQL returns a database with an additional table of the given size. Each payment modifies
// one page of that table.
func postgreSQL(megabytes int) *database {
	rows := megabytes << 10
	return &database{
		name: "PostgreSQL", image: "postgres", client: []string{"psql", "-XqAt", "-h", "10.96.77.3", "-p", "1000", "-U", "postgres"},
		manifest: databaseManifest + `
      initContainers:
      - name: own
        image: "postgres:15"
        command: [sh, -ec, "date +%s%N; chown postgres /data"]
        securityContext: {runAsUser: 0}
        volumeMounts: [{name: data, mountPath: /data}]
      - name: init
        image: "postgres:15"
        command: [sh, -ec, "[ -e /data/db/made ] || { rm -rf /data/db; initdb --auth=trust -D /data/db; echo host all all all trust >>/data/db/pg_hba.conf; touch /data/db/made; sync; }"]
        volumeMounts: [{name: data, mountPath: /data}]
      containers:
      - name: main
        image: "postgres:15"
        command: [postgres, -D, /data/db, -k, /tmp, -c, "listen_addresses=*"]
        ports: [{name: main, containerPort: 5432}]
        readinessProbe: {tcpSocket: {port: main}, periodSeconds: 1}
        volumeMounts: [{name: data, mountPath: /data}]
`,
		prepare: fmt.Sprintf(`CREATE TABLE accounts AS SELECT i AS id, 0::bigint AS cents FROM generate_series(0, %d) i;
CREATE TABLE pages AS SELECT i AS id, repeat(md5(i::text), 30) AS text FROM generate_series(1, %d) i;
CREATE TABLE payments (n bigint PRIMARY KEY);
ALTER TABLE accounts ADD PRIMARY KEY (id);
ALTER TABLE pages ADD PRIMARY KEY (id);
`, accounts-1, rows),
		server: "SELECT inet_server_addr() || ' ' || pg_postmaster_start_time();",
		payment: func(n int64, from, to, cents int) string {
			return fmt.Sprintf("WITH a AS (UPDATE accounts SET cents = cents + CASE id WHEN %d THEN -%d ELSE %[2]d END WHERE id IN (%[1]d, %[3]d)), "+
				"b AS (UPDATE pages SET text = reverse(text) WHERE id = %[4]d) INSERT INTO payments VALUES (%[5]d) RETURNING n;", from, cents, to, 1+rand.IntN(rows), n)
		},
		payments: "SELECT n FROM payments;",
		sum:      "SELECT sum(cents) FROM accounts;",
		rewrite:  "CHECKPOINT; SELECT 1;",
	}
}

// redis returns a database with an append-only file that is rewritten when it grows.
func redis() *database {
	return &database{
		name: "Redis", image: "redis", client: []string{"redis-cli", "-h", "10.96.77.3", "-p", "1000"},
		manifest: databaseManifest + `
      securityContext: {fsGroup: 999}
      containers:
      - name: main
        image: "redis:7"
        args: [--protected-mode, "no", --dir, /data, --appendonly, "yes", --appendfsync, always]
        ports: [{name: main, containerPort: 6379}]
        readinessProbe: {tcpSocket: {port: main}, periodSeconds: 1}
        volumeMounts: [{name: data, mountPath: /data}]
`,
		prepare: `EVAL "for i = 1, 50000 do redis.call('set', 'page:' .. i, string.rep(i, 200)) end" 0`,
		server:  `EVAL "return string.match(redis.call('info', 'server'), 'run_id:(%w+)')" 0`,
		payment: func(n int64, from, to, cents int) string {
			return fmt.Sprintf(`EVAL "redis.call('decrby', KEYS[1], ARGV[1]) redis.call('incrby', KEYS[2], ARGV[1]) redis.call('rpush', 'payments', ARGV[2]) return ARGV[2]" 2 account:%d account:%d %d %d`, from, to, cents, n)
		},
		payments: "LRANGE payments 0 -1",
		sum:      `EVAL "local sum = 0 for _, key in ipairs(redis.call('keys', 'account:*')) do sum = sum + redis.call('get', key) end return sum" 0`,
		rewrite:  "BGREWRITEAOF",
	}
}

// durability returns a benchmark that subjects a database to node failures during payments.
func durability(db *database) func(context.Context, *bench) error {
	return func(ctx context.Context, b *bench) error {
		return b.withLab(ctx, 3, func(l *lab) error { return b.measureDurability(l, db) }, "--disk", "12G")
	}
}

// large measures replication of a 2 GB database.
func large(ctx context.Context, b *bench) error {
	return b.withLab(ctx, 3, func(l *lab) error {
		frozen := figure{name: "PostgreSQL, 2 GB: freeze for replication under load", unit: "ms", goal: "p99 1000 ms"}
		defer func() { b.report(frozen) }()
		k, err := l.startDatabase(postgreSQL(2000))
		if err != nil {
			return err
		}
		if _, err := l.copyVolume(); err != nil { // the first sync is a full copy
			return err
		}
		for range b.runs {
			_, err := k.during(func(string) error {
				ms, err := k.copyWhileRewriting()
				frozen.values = append(frozen.values, ms)
				return err
			})
			if err != nil {
				return err
			}
		}
		return nil
	})
}

// startDatabase starts a database and creates its accounts.
func (l *lab) startDatabase(db *database) (*ledger, error) {
	if _, err := l.skein("image", "import", filepath.Join(".cache", "images", db.image+".tar")); err != nil {
		return nil, err
	}
	if err := errors.Join(l.awaitNodes(3), l.apply(db.manifest, "--timeout", "3m")); err != nil {
		return nil, err
	}
	k := &ledger{lab: l, db: db, acked: map[int64]time.Time{}}
	err := l.until("wait for "+db.name, time.Minute, func() (bool, error) {
		reply, err := k.query(db.server)
		return reply != "", err
	})
	if err == nil {
		_, err = k.query(db.prepare)
	}
	return k, err
}

// measureDurability subjects a database to each kind of node failure and counts lost payments.
func (b *bench) measureDurability(l *lab, db *database) error {
	frozen := figure{name: db.name + ": freeze for replication under load", unit: "ms", goal: "p99 1000 ms"}
	cut := figure{name: "power loss and restart: payments lost", unit: "lost", goal: "0"}
	drained := figure{name: "drain: payments lost", unit: "lost", goal: "0"}
	downtime := figure{name: "drain: downtime", unit: "s"}
	restarted := figure{name: "restart: downtime", unit: "s"}
	early := figure{name: "failover: payments lost before the reported time", unit: "lost", goal: "0"}
	late := figure{name: "failover: reported time to first lost payment", unit: "s", goal: "about 1 s (rounding)"}
	inconsistent := figure{name: "all disruptions: wrong totals and split-brain payments", unit: "wrong", goal: "0"}
	defer func() { // report partial results on failure
		for _, f := range []figure{frozen, cut, drained, downtime, restarted, early, late, inconsistent} {
			b.report(f)
		}
	}()
	k, err := l.startDatabase(db)
	if err != nil {
		return err
	}
	disrupt := func(do func(node string) error) (*outcome, error) {
		p, err := k.during(do)
		if err == nil {
			inconsistent.values = append(inconsistent.values, float64(p.inconsistent))
		}
		return p, err
	}
	for range b.runs {
		p, err := disrupt(l.cutPower)
		if err != nil {
			return err
		}
		cut.values = append(cut.values, float64(len(p.lost)))

		if p, err = disrupt(func(string) error { _, err := l.skein("restart", "deploy/db"); return err }); err != nil {
			return err
		}
		restarted.values = append(restarted.values, seconds(p.pause))

		if p, err = disrupt(l.drainData); err != nil {
			return err
		}
		drained.values = append(drained.values, float64(len(p.lost)))
		downtime.values = append(downtime.values, seconds(p.pause))

		var replicaTime time.Time
		p, err = disrupt(func(node string) error {
			ms, err := k.copyWhileRewriting()
			if err != nil {
				return err
			}
			frozen.values = append(frozen.values, ms)
			time.Sleep(time.Second) // accept payments that the replica lacks
			k.off = node
			_, replicaTime, err = l.failOver(node)
			return err
		})
		if err != nil {
			return err
		}
		n := 0
		for _, ackedAt := range p.lost {
			if ackedAt.Before(replicaTime) {
				n++
			}
		}
		early.values = append(early.values, float64(n))
		if len(p.lost) > 0 {
			late.values = append(late.values, seconds(p.lost[0].Sub(replicaTime)))
		}
		// The old node returns with stale data.
		if p, err = disrupt(func(string) error { return errors.Join(l.restore(k.off), l.awaitNodes(3)) }); err != nil {
			return err
		}
		k.off = ""
		if len(p.lost) > 0 {
			return fmt.Errorf("%d payments were lost when the old node returned", len(p.lost))
		}
		if _, err := l.copyVolume(); err != nil {
			return err
		}
	}
	return nil
}
