//go:build lab

package labtest

import (
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"
)

// movedDatabase runs PostgreSQL on the directory $DATA.
const movedDatabase = `
name: shop
services:
  db:
    image: postgres:15
    environment: {PGDATA: /data, PGHOST: localhost}
    command: [sh, -ec, 'test -f /data/PG_VERSION || initdb --no-sync; exec postgres -k /tmp']
    healthcheck: {test: pg_isready, interval: 1s, retries: 120}
    volumes: ["${DATA:-./pgdata}:/data"]
`

func TestLocalPostgreSQLMovesInUnharmed(t *testing.T) {
	l := startLab(t, 1)
	l.skein("image", "import", filepath.Join(cmpOr(os.Getenv("SKEIN_IMAGES"), "../../../.cache/images"), "postgres.tar"))
	l.skein("volume", "mirror", "--default")
	c := l.newCheckout(movedDatabase)
	const count = `skein exec db -- psql -Atc "select count(*) || ' orders' from orders"`

	// The project "docker" runs on ./pgdata itself, as a host path.
	docker := l.newCheckout(movedDatabase)
	c.sh(`install -d -m 700 -o "$(skein run id -n default --rm --image postgres:15 -- id -u)" pgdata`)
	docker.sh("DATA=" + c.path + "/pgdata skein apply -f . -p docker --allow")
	docker.sh(`skein exec deploy/db -n docker -- psql -c "create table orders as select generate_series(1, 500)"`)

	c.sh("skein apply -f . --dry-run", "PostgreSQL is running")
	c.exits(1, "skein apply -f .", "PostgreSQL is running")
	c.exits(1, "skein run --rm db true", "PostgreSQL is running")
	docker.sh("skein down -p docker")

	refusal := c.exits(1, "user skein apply -f .", "./pgdata cannot be copied", "permission denied")
	c.without("shop", "skein get pvc,pods -A")
	c.paste(refusal, "volume import")
	c.without("hint:", "user skein apply -f .", "./pgdata is no longer live")
	c.sh(count, "500 orders")
	l.awaitNoDirectoryWith("PG_VERSION")

	// Neither the stale directory nor an edit in it harms the database.
	c.sh(`skein exec db -- psql -c "insert into orders values (501)" -c checkpoint`)
	c.without("./pgdata", "skein apply -f .")
	c.sh("echo 'work_mem = 7MB' >>pgdata/postgresql.conf")
	c.sh("skein apply -f .", "updated from", "1 file")
	c.sh("echo stale >>pgdata/global/pg_control")
	c.paste(c.sh("skein apply -f .", "global/pg_control has also changed"), " cp ")
	c.sh("truncate -s 65M pgdata/large")
	c.without("pgdata/.", "skein apply -f .", "too large", "only the files that you edited")
	c.sh("skein restart db")
	c.sh(count, "501 orders")

	c.paste(c.sh("skein down", "./pgdata is no longer live"), "volume")
	c.sh("test -s dir-pgdata.tar.zst; skein apply -f .")
	c.sh(count, "501 orders")
}

// awaitNoDirectoryWith waits until no directory volume, replica or quarantined data on n1 has a file of that name.
func (l *lab) awaitNoDirectoryWith(name string) {
	l.Helper()
	l.await(90*time.Second, "the removal of "+name, func() (found string) {
		filepath.WalkDir(filepath.Join(l.dataDir("n1"), "persistent"), func(path string, _ os.DirEntry, _ error) error {
			if filepath.Base(path) == name {
				found = path
			}
			return nil
		})
		return found
	})
}

func TestConflictIsReportedUntilResolved(t *testing.T) {
	c := startCheckoutLab(t, 1).newCheckout(`
name: shop
services:
  web: {image: "shell:1", volumes: ["./my config:/my config", ./app.ini:/app.ini, ~/app:/app]}`)
	const apply = "HOME=$PWD-home skein apply -f ."
	c.sh("mkdir 'my config'; echo first | tee app.ini 'my config/site.ini'")
	c.sh(apply, "~/app does not exist", "./my config is no longer live")

	for _, file := range []string{"my config/site.ini", "app.ini"} {
		c.sh(`skein exec web -- sh -c "echo theirs >'/` + file + `'"; echo mine >'` + file + `'`)
		read := `skein exec web -- sh -c "cat '/` + file + `'"`
		c.sh(apply, "has also changed")
		c.without("recorded", apply, "has also changed")
		c.paste(c.sh(apply), " cp ")
		c.sh(read, "theirs")

		c.without("warning", "mv *.from-volume '"+file+"'; "+apply)
		c.without("warning", "echo merged >'"+file+"'; "+apply)
		c.sh(read, "merged")
	}
}

func TestImportSupersedesLocalFiles(t *testing.T) {
	c := startCheckoutLab(t, 1).newCheckout(`{name: shop, services: {web: {image: "shell:1", environment: [V], volumes: [./data:/data]}}}`)
	const list = "skein exec web -- sh -c 'ls /data'"
	c.sh("mkdir data server; touch data/stale server/current; skein volume import ./data server")
	c.without("warning", "V=1 skein apply -f .")
	c.without("stale", list, "current")

	// An undo of the code keeps the files of a later import.
	c.sh("V=2 skein apply -f .; touch data/imported; skein volume import $PWD/data data --replace")
	c.sh("skein rollout undo -p shop", "./data keeps its files")
	c.sh(list, "imported")

	// The command that undoes an import brings no local file back.
	c.sh("skein exec web -- sh -c 'rm /data/stale'")
	replaced := c.sh("skein volume import ./data server --replace; skein down")
	c.paste(replaced, "undelete")
	c.sh("skein apply")
	c.without("stale", list, "imported")
}

func TestHintsOfARenamedDirectoryWork(t *testing.T) {
	c := startCheckoutLab(t, 1).newCheckout(`{name: shop, services: {web: {image: "shell:1", volumes: ["./${DIR}:/data"]}}}`)
	c.sh("echo DIR=data >.env; mkdir data; echo stale >data/orders; skein apply")
	c.sh("skein exec web -- sh -c 'echo current >/data/orders'")

	renamed := c.sh("mv data files; echo DIR=files >.env; skein apply", "./data is no longer mounted")
	c.paste(renamed, "annotate")
	c.without("warning", "skein apply")
	c.sh("skein exec web -- sh -c 'cat /data/orders'", "current")
}

func TestVanishedHostPath(t *testing.T) {
	l := startCheckoutLab(t, 1)
	disk := t.TempDir() + "/disk"
	c := l.newCheckout(strings.ReplaceAll(`
name: shop
services:
  strict: {image: "shell:1", volumes: [{type: bind, source: DISK/photos, target: /data, bind: {create_host_path: false}}]}
  plain: {image: "shell:1", volumes: [DISK/music:/data, DISK-cache:/cache]}`, "DISK", disk))
	onDisk := func(script string) { c.sh("d=" + disk + "; " + script) }
	awaitStatus := func(word string, want bool) (status string) {
		t.Helper()
		l.await(time.Minute, "a change of "+word, func() string {
			status = l.try("status").out
			if strings.Contains(status, word) != want {
				return status
			}
			return ""
		})
		return status
	}
	onDisk("mkdir -p $d/{photos,music}; touch $d/{photos,music}/one")
	c.sh("skein apply -f . --allow", "disk-cache did not exist on node n1")

	onDisk("mv $d $d.unplugged")
	c.sh("skein restart strict plain --no-wait")
	awaitStatus("photos does not exist", true)
	awaitStatus("music on node n1 had files", true)
	l.await(time.Minute, "plain to wait", func() string {
		if pods := l.try("get", "pods", "-n", "shop").out; strings.Count(pods, "CreateContainerConfigError") != 2 {
			return pods
		}
		return ""
	})
	onDisk("test ! -e $d")

	onDisk("mv $d.unplugged $d")
	awaitStatus("music", false)
	c.sh("skein rollout status deploy/strict -n shop; skein exec strict -- sh -c 'ls /data'", "one")
	c.sh("skein rollout status deploy/plain -n shop; skein exec plain -- sh -c 'ls /data'", "one")

	// A directory that was only emptied is no loss.
	onDisk("rm $d/photos/one")
	c.sh("skein restart strict")

	onDisk("rm -r $d/music; mkdir $d/music")
	c.sh("skein restart plain --no-wait")
	c.paste(awaitStatus("to continue with what is there now", true), "annotate")
	c.sh("skein rollout status deploy/plain -n shop")
	awaitStatus("music", false)
}

func TestVanishedPathOfPersistentVolume(t *testing.T) {
	l := startCheckoutLab(t, 1)
	disk := t.TempDir() + "/disk"
	c := l.newCheckout("services: {}")
	c.sh("mkdir " + disk + "; touch " + disk + "/one")
	c.sh("skein apply -f - <<EOF\n" + strings.ReplaceAll(`
apiVersion: v1
kind: PersistentVolume
metadata: {name: photos}
spec: {capacity: {storage: 1Gi}, accessModes: [ReadWriteOnce], storageClassName: manual, hostPath: {path: DISK}}
---
apiVersion: v1
kind: PersistentVolumeClaim
metadata: {name: photos}
spec: {accessModes: [ReadWriteOnce], storageClassName: manual, resources: {requests: {storage: 1Gi}}}
---
apiVersion: apps/v1
kind: Deployment
metadata: {name: album}
spec:
  selector: {matchLabels: {app: album}}
  strategy: {type: Recreate}
  template:
    metadata: {labels: {app: album}}
    spec:
      terminationGracePeriodSeconds: 1
      volumes: [{name: photos, persistentVolumeClaim: {claimName: photos}}]
      containers: [{name: album, image: "shell:1", volumeMounts: [{name: photos, mountPath: /data}]}]
EOF`, "DISK", disk))

	c.sh("mv " + disk + " " + disk + ".unplugged; mkdir " + disk)
	c.sh("skein restart deploy/album -n default --no-wait")
	l.await(time.Minute, "album to wait", func() string {
		out := l.try("get", "pods").out + l.try("status").out
		if !strings.Contains(out, "CreateContainerConfigError") || !strings.Contains(out, "disk on node n1 had files") {
			return out
		}
		return ""
	})

	c.sh("rmdir " + disk + "; mv " + disk + ".unplugged " + disk)
	c.sh("skein rollout status deploy/album -n default -w; skein exec deploy/album -n default -- sh -c 'ls /data'", "one")
}
