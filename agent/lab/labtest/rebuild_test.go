//go:build lab

package labtest

import (
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"testing"

	v1 "github.com/google/go-containerregistry/pkg/v1"
	"github.com/google/go-containerregistry/pkg/v1/empty"
)

// lostShop has a database in a host directory, a built image, a constraint that names its node, a task and
// a named volume.
const lostShop = `
name: shop
services:
  db:
    image: postgres:15
    environment: {PGDATA: /data/pg}
    command: [sh, -ec, 'test -d /data/pg || initdb --no-sync --wal-segsize=1; exec postgres -k /tmp']
    healthcheck: {test: [CMD, psql, -h, localhost, -c, select 1], interval: 1s}
    volumes: [./pgdata:/data]
  app:
    build: .
    image: app:1
    depends_on: {migrate: {condition: service_completed_successfully}}
    environment: [GREETING]
    volumes: [./uploads:/uploads, ./app.conf:/app.conf:ro, cache:/cache]
  migrate: {image: "shell:1", command: [sh, -c, 'echo ran >>/uploads/migrations'], volumes: [./uploads:/uploads]}
  worker:
    image: shell:1
    deploy: {placement: {constraints: [node.hostname == n2]}}
volumes: {cache: {}}
`

const (
	rebuildPassphrase = " --passphrase-file ../pass"
	// describeFiles prints all that a restore must preserve of the files to which no service writes.
	describeFiles = `find compose.yaml .env app.conf uploads -printf '%p %y %U:%G %m %n %s %T@ %l\n' | sort; stat -c '%u:%g %a' . pgdata/pg`
)

// pushApp moves the tag app:1 to an image that has a VERSION.
func (l *lab) pushApp(version string) {
	l.Helper()
	layer := guideLayer(l.T, map[string]string{"bin/sh": hostPrograms(l.T, "busybox")["bin/busybox"]})
	config := v1.Config{Cmd: []string{"sh", "-c", "sleep 1d"}, Env: []string{"PATH=/bin", "VERSION=" + version}, StopSignal: "SIGKILL"}
	l.skein("image", "import", saveGuideImage(l.T, "app:1", empty.Image, layer, config))
}

// inSubdirectory returns a checkout whose parent has the passphrase and the backups.
func (l *lab) inSubdirectory(compose string) checkout {
	c := l.newCheckout(compose)
	c.sh("echo a-passphrase-for-this-test >pass; mkdir shop; mv compose.yaml shop")
	c.path = filepath.Join(c.path, "shop")
	return c
}

// loseServer deletes the cluster and the project's directory, and creates a cluster of new nodes. It returns
// a checkout of the parent directory.
func (c checkout) loseServer(nodes int) checkout {
	c.Helper()
	c.lab.lab("down")
	c.check(os.RemoveAll(c.path))
	c.lab.lab("up", "--nodes", strconv.Itoa(nodes), "--port", strconv.Itoa(c.port))
	return checkout{c.lab, filepath.Dir(c.path)}
}

func TestRebuildOnAnotherNode(t *testing.T) {
	l := startCheckoutLab(t, 2)
	l.skein("image", "import", filepath.Join(cmpOr(os.Getenv("SKEIN_IMAGES"), "../../../.cache/images"), "postgres.tar"))
	c := l.inSubdirectory(lostShop)
	c.sh(`echo GREETING=hello >.env; echo setting >app.conf; install -d -m 777 pgdata; mkdir uploads; chown 1000:1000 .; chmod 750 .
		echo photo >uploads/$'caf\xe9'; ln uploads/caf* uploads/link; ln -s /etc/passwd uploads/out; truncate -s 1G uploads/sparse`)

	l.pushApp("good")
	c.sh("skein apply --in-place --node n2")
	l.pushApp("bad")
	c.sh("skein apply; skein rollout undo")
	const psql = "skein exec db -- psql -h localhost -At -c "
	c.sh(psql + `'create table orders as select generate_series(1, 5000) id' -c 'create index on orders (id)'`)
	c.sh("skein exec app -- sh -c 'echo warm >/cache/state'")
	c.sh("skein backup create ../backups" + rebuildPassphrase)
	files := c.sh(describeFiles)

	out := c.loseServer(1).sh("skein backup restore backups --passphrase-file pass", "node n1 replaces node n2", "project shop restored: 3 services")
	if strings.Contains(out, "deployment/") {
		t.Error("the restore has printed the objects of the project")
	}
	if got := c.sh(describeFiles); got != files {
		t.Errorf("the files were\n%s\nand are\n%s", files, got)
	}
	c.sh(psql+"'select count(*) from orders'", "5000")
	c.sh("skein exec db -- pg_amcheck -h localhost --install-missing --heapallindexed postgres")

	c.sh("skein status", "No problems found")
	const listPods = "skein get pods -n shop -o name"
	pods := c.sh(listPods)
	c.sh("skein apply", "project shop unchanged", "has replaced node n2")
	c.sh(`skein exec app -- sh -c 'echo $VERSION $GREETING $(cat /app.conf /cache/state)'`, "good hello setting warm")
	if got := c.sh(listPods); got != pods {
		t.Errorf("the apply has changed the Pods from\n%s\nto\n%s", pods, got)
	}

	// A new push counts, and its undo stays on the new node.
	l.pushApp("next")
	c.sh(`skein apply; skein exec app -- sh -c 'echo $VERSION'`, "next")
	c.sh(`skein rollout undo; skein exec app -- sh -c 'echo $VERSION'; skein exec worker -- sh -c true`, "good")
}

const (
	wikiInPlace = `{name: wiki, services: {app: {image: "shell:1", volumes: ["./data:/data", "./media:/media"]}}}`
	// readWiki prints the files of ./data as the service sees them.
	readWiki = `skein exec -n wiki app -- sh -c 'cd /data; echo $(grep . * /dev/null)'`
)

func TestRestoreReplacesHostPaths(t *testing.T) {
	l := startCheckoutLab(t, 3)
	c := l.inSubdirectory(wikiInPlace)
	leader, node := l.leader()
	t.Logf("the leader is %s, and %s has the files", leader, node)
	c.sh("mkdir data media; echo first >data/wiki.db; echo photo >media/a; skein apply --in-place --node " + node)
	neighbor := l.newCheckout(`{name: search, services: {indexer: {image: "shell:1", volumes: ["` + c.path + `/data:/data"]}}}`)
	neighbor.sh("skein apply --in-place --node " + node)
	c.sh("skein backup create ../backups --exclude '*.log'" + rebuildPassphrase)

	const restore = "skein backup restore ../backups" + rebuildPassphrase
	c.sh(restore, "data: already has the backup's files", "project wiki unchanged")

	c.sh("echo second >data/wiki.db; echo newer >data/wiki.db-wal; echo kept >data/app.log")
	c.exits(1, restore, "have other files than the backup", "/data; nothing was changed")
	c.sh(restore+" --skip-existing; "+readWiki, "wiki.db:second")
	c.sh(restore+" -n wiki --into copy --replace --no-wait; "+readWiki, "wiki.db:second")
	c.sh(restore+" -n wiki --replace --dry-run; "+readWiki, "stops search/indexer-", "wiki.db:second")
	c.sh(restore+" --path ./data/wiki.db --to ../copy.db; cat ../copy.db", "first")

	token := strings.TrimSpace(l.skein("token", "create", "--role", "admin", "-n", "wiki", "-q"))
	c.exits(6, "SKEIN_TOKEN="+token+" "+restore+" -n wiki --replace")

	c.sh(restore+" -n wiki --replace; "+readWiki, "the previous files of", "app.log:kept wiki.db:first\n")
	c.sh("cat data.replaced-*/data/wiki.db data.replaced-*/data/wiki.db-wal; ! ls -d .skein-restore-*", "second\nnewer")
	neighbor.sh("skein wait --for condition=Available deployment/indexer; skein exec indexer -- sh -c 'cat /data/wiki.db'", "first")

	// The path keeps its name after a conversion.
	c.sh("skein volume mirror ./media --yes; skein exec app -- sh -c 'echo converted >/media/a'")
	c.exits(1, restore+" -n wiki --replace", "media keeps its current files")
	c.sh("skein backup create ../backups" + rebuildPassphrase)
	c.sh(restore+" --path ./media --to ..; cat ../media/a", "converted")
}

func TestRebuildWaitsForAMissingPath(t *testing.T) {
	c := startCheckoutLab(t, 3).inSubdirectory(wikiInPlace)
	c.sh("mkdir data media; echo first >data/wiki.db; echo photo >media/a; skein apply --in-place --node n3")
	c.sh("skein backup create ../backups" + rebuildPassphrase)
	c.sh("echo second >data/wiki.db; mv media ../unplugged")
	c.exits(1, "skein backup create ../backups"+rebuildPassphrase, "incomplete")

	const restore = "skein backup restore backups --passphrase-file pass"
	parent := c.loseServer(2)
	parent.exits(2, restore, "--node NAME")
	out := parent.exits(1, restore+" --node n2", "no service that mounts it can start", "partly restored")
	c.awaitStatus("media on node n2 had files")
	c.sh("test ! -e media")

	parent.paste(out, "--skip-existing")
	c.sh(`skein exec app -- sh -c 'cat /data/wiki.db /media/a'`, "second\nphoto")
}

// The lab's nodes share the machine's /etc, so the test only names a path there, and the node must not create it.
func TestRebuildWaitsForAPathAmongSystemFiles(t *testing.T) {
	c := startCheckoutLab(t, 1).inSubdirectory(`{name: wiki, services: {app: {image: "shell:1", volumes: [
		"./data:/data", "/etc/passwd:/host/passwd:ro",
		{type: bind, source: /etc/skein-test-missing.conf, target: /app.conf, read_only: true, bind: {create_host_path: false}}]}}}`)
	c.sh("mkdir data; echo first >data/wiki.db; skein apply --in-place --node n1 --no-wait")
	c.sh("skein backup create ../backups" + rebuildPassphrase)

	out := c.loseServer(1).exits(1, "skein backup restore backups --passphrase-file pass", "lacks /etc/skein-test-missing.conf", "no service that mounts it can start")
	if strings.Contains(out, "lacks /etc/passwd") {
		t.Error("the restore reports a file that the new server has")
	}
}

func TestRebuildKeepsADirectorySharedThroughALink(t *testing.T) {
	c := startCheckoutLab(t, 1).inSubdirectory(`{name: wiki, services: {
		app: {image: "shell:1", volumes: ["./media:/media"]},
		admin: {image: "shell:1", profiles: [tools], volumes: ["./admin:/admin"]}}}`)
	c.sh(`mkdir -p admin ../disk/media/films ../player; echo film >../disk/media/films/a; echo setting >admin/a; ln -s ../disk/media media
		skein apply --in-place --node n1
		cd ../player; echo '{name: player, services: {app: {image: "shell:1", volumes: ["../disk/media/films:/films"]}}}' >compose.yaml
		skein apply --in-place --node n1`)
	c.sh("skein backup create ../backups" + rebuildPassphrase)

	const restore = "skein backup restore backups --passphrase-file pass"
	parent := c.loseServer(1)
	parent.sh("rm -r disk player; "+restore, "shop/media: create a link to ../disk/media")
	parent.sh(`skein exec -n wiki app -- sh -c 'echo shared >>/media/films/a'; skein exec -n player app -- sh -c 'cat /films/a'`, "film\nshared")
	parent.sh("cat shop/admin/a", "setting")
	parent.sh(restore+" --replace; cat shop/media/films/a", "shop/media: already leads to ../disk/media", "film\n")
	parent.sh(restore+" -n wiki --path ./media/films/a --to copy; cat copy", "film")
}

func TestRestoreOfAProjectIncludesThePathsThatItReads(t *testing.T) {
	c := startCheckoutLab(t, 1).inSubdirectory(`{name: blog, services: {app: {image: "shell:1", volumes: ["../media:/media:ro"]}}}`)
	c.sh(`mkdir -p ../media/tv ../player; echo photo >../media/a; echo film >../media/tv/b; skein apply --in-place --node n1
		cd ../player; echo '{name: player, services: {app: {image: "shell:1", volumes: ["../media/tv:/tv"]}}}' >compose.yaml
		skein apply --in-place --node n1`)
	c.sh("skein backup create ../backups" + rebuildPassphrase)

	const restore = "skein backup restore backups --passphrase-file pass -n blog"
	parent := c.loseServer(1)
	parent.sh(restore+" --path ../media --to copy; cat copy/a copy/tv/b", "2 files", "photo\nfilm")
	parent.sh(restore+" --path ../media/tv/b --to file; cat file", "film")
	parent.sh("rm -r media player; "+restore+"; cat media/a media/tv/b", "photo\nfilm")

	parent.sh("echo newer >media/tv/b; "+restore+" --replace; cat media/tv/b", "keep the current files, which belong to player", "newer")
}

func TestBackupMissesAPathOfAProjectThatIsDown(t *testing.T) {
	c := startCheckoutLab(t, 1).inSubdirectory(`{name: wiki, services: {app: {image: "shell:1", volumes: ["./data:/data", "./old:/old"]}}}`)
	const create = "skein backup create ../backups" + rebuildPassphrase
	c.sh("mkdir data old; echo first | tee data/wiki.db old/a; skein apply --in-place --node n1; " + create)

	c.sh(`sed -i 's|, "./old:/old"||' compose.yaml; skein apply; mv old ../old; ` + create + "; mv ../old old")

	c.sh("skein down; mv data ../elsewhere")
	c.exits(1, create, "data on n1: it had files, and has vanished", "incomplete")
}

func TestRebuildRecoversANestedPath(t *testing.T) {
	c := startCheckoutLab(t, 1).inSubdirectory(`{name: wiki, services: {app: {image: "shell:1", volumes: ["./data:/data", "./data/media:/media"]}}}`)
	c.sh("mkdir -p data/media; echo first >data/wiki.db; echo photo >data/media/a; skein apply --in-place --node n1")
	c.sh("skein backup create ../backups" + rebuildPassphrase)
	c.sh("echo second >data/wiki.db; mv data/media ../unplugged; mkdir data/media")
	c.exits(1, "skein backup create ../backups"+rebuildPassphrase, "incomplete")

	const extract = "skein backup restore ../backups" + rebuildPassphrase + " --path ./data --to ../extracted"
	c.exits(1, extract, "the copy lacks", "data/media: it had files", "--from")
	c.sh("cat ../extracted/wiki.db", "second")

	parent := c.loseServer(1)
	out := parent.exits(1, "skein backup restore backups --passphrase-file pass", "data/media (it had files", "no service that mounts it can start")
	c.awaitStatus("media on node n1 had files")
	c.sh("test ! -e data/media")

	parent.paste(out, "--skip-existing")
	c.sh(`skein exec app -- sh -c 'cat /data/wiki.db /media/a'`, "second\nphoto")
}

// slowWiki takes long to stop, so that a test can interrupt a restore while the node holds its path.
const slowWiki = `{name: wiki, services: {app: {image: "shell:1", stop_signal: SIGWINCH, stop_grace_period: 8s, volumes: ["./data:/data"]}}}`

func TestInterruptedRestoreOfHostPaths(t *testing.T) {
	c := startCheckoutLab(t, 1).inSubdirectory(slowWiki)
	c.sh("mkdir data; echo first >data/wiki.db; skein apply --in-place --node n1; skein backup create ../backups" + rebuildPassphrase)
	c.sh("echo second >data/wiki.db")

	const (
		restore   = "skein backup restore ../backups -n wiki --replace" + rebuildPassphrase
		untilHeld = restore + ` >../log 2>&1 & timeout 60 sh -c 'until grep -qs stopping ../log; do sleep 0.1; done'; sleep 1; ls -d .skein-restore-*`
		unchanged = `timeout 120 sh -c 'until ! ls -d .skein-restore-* && skein exec app -- sh -c true; do sleep 1; done' >/dev/null 2>&1
			rm ../log; test -z "$(find . -name 'data.replaced-*')"; ` + readWiki
	)
	c.sh(untilHeld + "; kill -KILL $!")
	c.sh(unchanged, "wiki.db:second")

	c.sh(untilHeld)
	c.killAgent("n1")
	c.sh(unchanged, "wiki.db:second")

	c.sh(untilHeld)
	c.killUnpredicted("the only node loses power", "n1")
	c.lab.lab("start", "n1")
	c.sh(unchanged, "wiki.db:second")

	c.sh(restore+"; "+readWiki+"; cat data.replaced-*/data/wiki.db", "wiki.db:first\nsecond")
}
