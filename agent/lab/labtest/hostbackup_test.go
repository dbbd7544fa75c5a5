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

var hostBackups = flag.Int("host-backups", 3, "backups in TestBackupsOfPostgreSQLInAHostDirectory")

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

// In postgresShop, a client stores an upload, and then its row. The uploads are beside enough other files
// for their changes to be tracked.
const postgresShop = `
name: shop
services:
  db:
    image: "postgres:15"
    environment: {PGDATA: /data/pg}
    command: [sh, -ec, 'test -d /data/pg || { initdb --no-sync -A trust; echo "host all all all trust" >>/data/pg/pg_hba.conf; }; exec postgres -k /tmp -h "*" -c max_wal_size=32MB -c min_wal_size=32MB']
    healthcheck: {test: [CMD, pg_isready, -h, localhost], interval: 1s}
    volumes: ["./db:/data"]
  client:
    image: "postgres:15"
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
`

func TestBackupsOfPostgreSQLInAHostDirectory(t *testing.T) {
	l := startLab(t, 1)
	l.skein("image", "import", filepath.Join(cmpOr(os.Getenv("SKEIN_IMAGES"), "../../../.cache/images"), "postgres.tar"))
	c := l.newBackedUpCheckout(postgresShop)
	c.sh("mkdir -p db uploads/new uploads/old; chmod 777 db uploads/new; (cd uploads/old; seq 5000 | xargs touch); " + applyInPlace + " --timeout 3m")

	const query = "skein exec db -- psql -h localhost -Atc "
	countRows := func() int {
		n, _ := strconv.Atoi(strings.TrimSpace(c.try("exec", "-n", "shop", "db", "--", "psql", "-h", "localhost", "-Atc", "select count(*) from uploads").out))
		return n
	}
	l.await(2*time.Minute, "uploads", func() string {
		if countRows() < 20 {
			return "few rows"
		}
		return ""
	})

	rowsBefore := map[string]int{} // by backup
	for range *hostBackups {
		rows := countRows()
		rowsBefore[strings.TrimSpace(c.sh(createHostBackup+" -q"))] = rows
	}

	for id, rows := range rowsBefore {
		c.sh(extractFromHost + " --yes --from " + id + "; rm -rf ./*.replaced-*")
		c.sh("skein exec db -- pg_amcheck -h localhost --install-missing --heapallindexed postgres")
		c.sh(query + `'select name from uploads' | sort >../rows; ls uploads/new | sort >../files; test -z "$(comm -23 ../rows ../files)"`)
		c.sh(query + "'select (select sum(abalance) from pgbench_accounts) = (select sum(delta) from pgbench_history)' | grep -x t")
		if got := countRows(); got < rows {
			t.Errorf("backup %s has %d rows, but %d were committed before it", id, got, rows)
		}
	}
}

// busyShop keeps changing a file that takes a while to read, and counts in another.
const busyShop = `
name: shop
services:
  app:
    image: "shell:1"
    stop_grace_period: 1s
    command: [sh, -c, 'n=0; while :; do n=$$((n+1)); echo $$n | dd of=/data/table conv=notrunc 2>/dev/null; echo $$n >/data/t; mv /data/t /data/n; sleep 0.01; done']
    volumes: ["./data:/data"]
`

func TestFailureDuringThePauseOfABackup(t *testing.T) {
	l := startCheckoutLab(t, 1)
	c := l.newBackedUpCheckout(busyShop)
	c.sh("mkdir data; head -c 300M /dev/urandom >data/table; " + applyInPlace)
	first := strings.TrimSpace(c.sh(createHostBackup + " -q"))

	duringPause := func(fail func()) {
		t.Helper()
		cmd := l.command("skein", "backup", "create", filepath.Join(c.path, "../backups"), "--passphrase-file", filepath.Join(c.path, "../pass"))
		l.check(cmd.Start())
		exited := make(chan error, 1)
		go func() { exited <- cmd.Wait() }()

		for !l.hasFrozenPod("n1") {
			select {
			case err := <-exited:
				t.Fatalf("the backup ended without a pause: %v", err)
			case <-time.After(time.Millisecond):
			}
		}
		fail()
		if err := <-exited; err == nil {
			t.Error("the interrupted backup succeeded")
		}
	}
	expectRecovery := func() {
		t.Helper()
		c.sh(`before=$(cat data/n); for i in $(seq 300); do sleep 0.1; test "$(cat data/n)" = "$before" || exit 0; done; exit 1`)
		c.sh(createHostBackup + "; skein backup verify ../backups --passphrase-file ../pass")
		c.sh("skein backup verify ../backups --passphrase-file ../pass --from " + first)
	}

	duringPause(func() { l.killAgent("n1") })
	expectRecovery()

	duringPause(func() { l.killUnpredicted("the only node fails", "n1") })
	l.lab("up")
	l.awaitNode(recoveryTimeout, "n1", "True AgentReady")
	expectRecovery()
}

func (l *lab) hasFrozenPod(node string) bool {
	pods, _ := os.ReadDir(filepath.Join(l.dir, node, "data/keeper/memory/freezes")) // the first freeze creates it
	return len(pods) > 0
}
