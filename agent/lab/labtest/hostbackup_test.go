//go:build lab

package labtest

import (
	"flag"
	"fmt"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"testing"
	"time"
)

var hostBackups = flag.Int("host-backups", 3, "backups in TestBackupsOfDatabasesInHostDirectories")

const (
	createHostBackup = "skein backup create ../backups --passphrase-file ../pass"
	extractFromHost  = "skein backup restore ../backups --passphrase-file ../pass -n shop --replace"
)

// newBackedUpCheckout returns a project whose directory has the passphrase file beside it.
func (l *lab) newBackedUpCheckout(compose string) checkout {
	c := checkout{l, filepath.Join(l.writeProjectFiles(map[string]string{"shop/compose.yaml": compose}), "shop")}
	c.sh("echo a-passphrase-for-this-test >../pass")
	return c
}

func TestBackupHasHostPaths(t *testing.T) {
	c := startCheckoutLab(t, 1).newBackedUpCheckout(`
name: shop
services:
  app:
    image: "shell:1"
    stop_grace_period: 1s
    env_file: app.env
    volumes:
    - ./data:/data
    - ./app.conf:/app.conf:ro
    - /etc/passwd:/host/passwd:ro
    - {type: bind, source: ./cache, target: /cache, x-skein: {backup: false}}
`)
	c.sh(`mkdir data cache; echo first >data/orders; echo log >data/app.log; echo odd >data/$'\xff'; echo 1 >cache/x
		echo port=1 >app.conf; echo A=1 >app.env; echo B=2 >.env; ` + applyInPlace)

	c.without("not in the backup", createHostBackup+" --exclude '*.log'",
		"5 host paths", "/cache on n1: the Compose file excludes it", "/etc/passwd on n1: it belongs to the operating system")
	c.sh("skein backup verify ../backups --passphrase-file ../pass")
	c.sh(extractFromHost + ` --path ./data --to ../copy; rm data/app.log; diff -r data ../copy`)
	c.sh(`for f in app.conf app.env .env compose.yaml; do ` + extractFromHost + ` --path ./$f --to ../file; cmp $f ../file; done`)

	// The next backup must notice a change that keeps the size and the modification time.
	c.sh("touch -r data/orders ../time; echo later >data/orders; touch -r ../time data/orders; " + createHostBackup)
	c.sh(extractFromHost+" --path ./data/orders --to ../file; cat ../file", "later")

	c.sh("mv compose.yaml .env ..")
	c.exits(1, createHostBackup, "/.env on n1: the project was read from it", "/compose.yaml on n1: the project was read from it")
	c.sh("mv ../compose.yaml ../.env .")

	c.sh("skein scale app=0; mv data ../unplugged; mkdir data")
	c.exits(1, createHostBackup, "/data on n1: it had files, and has vanished", "the last good copy of", "lacks 1 host path")
	c.sh("rmdir data; mv ../unplugged data; skein down; "+createHostBackup, "/data on n1")
}

func TestRestoreOfAProjectLeavesItsNeighbors(t *testing.T) {
	c := startCheckoutLab(t, 1).newBackedUpCheckout(`
name: shop
services:
  app: {image: "shell:1", stop_grace_period: 1s, volumes: ["./data:/data"]}
  tool: {image: "shell:1", stop_grace_period: 1s, volumes: ["./reports:/reports"], profiles: [tools]}
`)
	c.sh(`mkdir data reports ../wiki ../wiki/data ../browser; echo old | tee data/f reports/f ../wiki/data/f
		echo '{services: {app: {image: "shell:1", stop_grace_period: 1s, volumes: ["./data:/data"]}}}' >../wiki/compose.yaml
		echo '{services: {app: {image: "shell:1", stop_grace_period: 1s, volumes: ["..:/stacks:ro"]}}}' >../browser/compose.yaml`)
	c.sh(applyInPlace + " --profile tools; skein down --profile tools; skein apply -f .")
	c.sh("cd ../wiki; " + applyInPlace + "; cd ../browser; " + applyInPlace)
	c.sh(createHostBackup)

	c.sh("echo new | tee data/f reports/f ../wiki/data/f; " + extractFromHost)
	c.sh("grep old data/f; grep old reports/f; grep new ../wiki/data/f")
}

// In countingShop, the service "first" stores a number, and "second" then records it, as an application and
// its database do. The arguments are their settings.
const countingShop = `
name: shop
services:
  first:
    image: "shell:1"
    stop_grace_period: 1s
    command: [sh, -c, 'head -c 30m /dev/urandom >/d/bulk; echo 0 >/d/n; httpd -p 80 -h /d; n=0; while :; do n=$$((n+1)); echo $$n >/d/t; sync /d/t; mv /d/t /d/n; sync /d; sleep 0.2; done']
    %s
  second:
    image: "shell:1"
    stop_grace_period: 1s
    command: [sh, -c, 'head -c 30m /dev/urandom >/d/bulk; while sleep 0.02; do wget -qO /d/t http://first/n && mv /d/t /d/n && sync /d/n /d; done']
    %s
volumes: {one: %s, two: %[3]s}
`

func TestBackupHasOneInstantOfAProject(t *testing.T) {
	const (
		onFirst  = `deploy: {placement: {constraints: ["node.hostname == n1"]}}`
		onSecond = `deploy: {placement: {constraints: ["node.hostname == n2"]}}`
	)
	for name, tt := range map[string]struct {
		nodes                 int
		first, second, volume string
		apply                 string
		counters              [2]string
	}{
		"host paths": {
			1, `volumes: ["./a:/d"]`, `volumes: ["./b:/d"]`, "{}", applyInPlace, [2]string{"./a/n", "./b/n"},
		},
		"host path and volume on two nodes": {
			2, `volumes: ["./a:/d"]`, `volumes: ["two:/d"]` + "\n    " + onSecond, "{}", applyInPlace, [2]string{"./a/n", "two:n"},
		},
		"mirrored volumes on two nodes": {
			3, `volumes: ["one:/d"]` + "\n    " + onFirst, `volumes: ["two:/d"]` + "\n    " + onSecond, "{x-skein: {mirrored: true, size: 200M}}",
			"skein apply -f .",
			[2]string{"one:n", "two:n"},
		},
	} {
		t.Run(name, func(t *testing.T) {
			c := startCheckoutLab(t, tt.nodes).newBackedUpCheckout(fmt.Sprintf(countingShop, tt.first, tt.second, tt.volume))
			c.sh(tt.apply)
			c.await(time.Minute, "the services to count", func() string { return c.try("exec", "-n", "shop", "second", "--", "sh", "-c", "cat /d/n").err })

			for range 2 {
				c.without("different times", createHostBackup)
				first := c.extractNumber(tt.counters[0])
				second := c.extractNumber(tt.counters[1])
				if first == 0 || second > first || first-second > 1 {
					t.Errorf("the backup has the counters %d and %d, want them from one instant", first, second)
				}
			}
		})
	}
}

func (c checkout) extractNumber(path string) int {
	c.Helper()
	c.sh(extractFromHost + " --path " + path + " --to ../number")
	text, err := os.ReadFile(filepath.Join(c.path, "../number"))
	c.check(err)
	n, err := strconv.Atoi(strings.TrimSpace(string(text)))
	c.check(err)
	return n
}

// In databaseShop, a client of PostgreSQL and one of SQLite each store an upload, and then its row. The
// uploads are beside enough other files for their changes to be tracked.
const databaseShop = `
name: shop
services:
  db:
    image: $POSTGRES
    environment: {PGDATA: /data/pg}
    command: [sh, -ec, 'test -d /data/pg || { initdb --no-sync -A trust; echo "host all all all trust" >>/data/pg/pg_hba.conf; }; exec postgres -k /tmp -h "*" -c max_wal_size=32MB -c min_wal_size=32MB']
    healthcheck: {test: [CMD, pg_isready, -h, localhost], interval: 1s}
    volumes: ["./db:/data"]
  client:
    image: $POSTGRES
    stop_grace_period: 1s
    depends_on: {db: {condition: service_healthy}}
    environment: {PGHOST: db}
    command:
    - sh
    - -c
    - |
      psql -c 'create table if not exists uploads (name text)'
      psql -c 'select 1 from pgbench_branches' || pgbench -i -I dtGp
      pgbench -n -c 2 -R 200 -T 3600 &
      while :; do
        name=$$(cat /proc/sys/kernel/random/uuid)
        echo $$name >/uploads/new/$$name && psql -qc "insert into uploads values ('$$name')"
      done
    volumes: ["./uploads:/uploads"]
  wiki:
    image: $PYTHON
    stop_grace_period: 1s
    command:
    - python3
    - -c
    - |
      import pathlib, sqlite3, time, uuid
      db = sqlite3.connect("/data/wiki.db", timeout=60)
      db.executescript("""pragma journal_mode = wal; pragma wal_autocheckpoint = 50;
          create table if not exists uploads (name text primary key, body blob)""")
      while True:
          name = str(uuid.uuid4())
          pathlib.Path("/uploads/new", name).write_text(name + "\n")
          with db:
              db.execute("insert into uploads values (?, randomblob(1000))", [name])
          time.sleep(0.05)
    volumes: ["./wiki:/data", "./uploads:/uploads"]
`

// defineQueries defines shell functions that print the result of a query to a database of databaseShop.
const defineQueries = `
postgres() { skein exec db -- psql -h localhost -Atc "$1"; }
sqlite() {
	skein exec wiki -- python3 -c 'import sqlite3, sys
for row in sqlite3.connect("/data/wiki.db", timeout=60).execute(sys.argv[1]): print(*row)' "$1"
}
rows() { { postgres 'select name from uploads'; sqlite 'select name from uploads'; } | sort; }
`

func TestBackupsOfDatabasesInHostDirectories(t *testing.T) {
	l := startLab(t, 1)
	// Each restore with --replace would upload imported images again.
	registry := debianRegistry(t)
	t.Setenv("POSTGRES", upload(t, registry, "postgres:15"))
	t.Setenv("PYTHON", upload(t, registry, "python:3.11"))
	c := l.newBackedUpCheckout(databaseShop)
	c.check(os.WriteFile(filepath.Join(c.path, "../queries"), []byte(defineQueries), 0o600))
	query := func(script string) { c.sh(". ../queries; " + script) }

	c.sh("mkdir -p db wiki uploads/new uploads/old; chmod 777 db uploads/new; (cd uploads/old; seq 5000 | xargs touch); " + applyInPlace + " --timeout 3m")
	for _, database := range []string{"postgres", "sqlite"} {
		query(`for i in $(seq 120); do ` + database + ` 'select 1 from uploads limit 1 offset 20' | grep 1 && exit; sleep 1; done; exit 1`)
	}

	var backups []string
	for range *hostBackups {
		query("rows >../before")
		id := strings.TrimSpace(c.sh(createHostBackup + " -q"))
		c.sh("mv ../before ../before-" + id)
		backups = append(backups, id)
	}
	c.without("not one instant", "skein backup ls ../backups")

	for _, id := range backups {
		c.sh(extractFromHost + " --yes --from " + id + "; rm -rf ./*.replaced-*")
		c.sh("skein exec db -- pg_amcheck -h localhost --install-missing --heapallindexed postgres")
		query(`test "$(sqlite 'pragma integrity_check')" = ok`)
		query("postgres 'select (select sum(abalance) from pgbench_accounts) = (select sum(delta) from pgbench_history)' | grep -x t")

		// Each earlier row is back, and each row has its upload, which contains its name.
		query("rows >../rows; find uploads/new -type f -exec cat {} + | sort >../uploads")
		c.sh("comm -23 ../before-" + id + " ../rows | diff /dev/null -")
		c.sh("comm -23 ../rows ../uploads | diff /dev/null -")
	}
}
