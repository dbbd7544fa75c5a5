//go:build lab && hosts

package labtest

import (
	"context"
	"flag"
	"fmt"
	"maps"
	"net/http"
	"sync"
	"testing"
	"time"
)

var moveMB = flag.Int("move-mb", 20, "size of the file in the shop's named volume in TestMoveWholeServer")

// storyProjects share the network "web", or the directory /srv/media.
var storyProjects = []string{"proxy", "gallery", "shop", "player"}

// A server moves in, updates itself, grows, loses its first host and moves back, while visitors write.
func TestMoveWholeServer(t *testing.T) {
	s := startDockerServer(t, dockerServerOptions{projects: storyProjects, durableRedis: true})
	story := &serverStory{dockerServer: s, shop: s.startVisitor("shop"), gallery: s.startVisitor("gallery")}

	// A conversion keeps each original under a new name.
	const sumFiles = `find . -maxdepth 2 -type f ! -path '*.moved-to-skein-*' | sort | xargs sha256sum`
	files := s.sh(sumFiles)

	const video = "/var/lib/docker/volumes/shop_uploads/_data/video"
	videoSum := s.sh(fmt.Sprintf("head -c %dMB /dev/urandom | tee %s | sha256sum", *moveMB, video))

	story.moveIn()
	story.applyUnchangedFiles()
	story.rebootIntoSkein()
	story.archiveDirectories()
	story.rollOutBehindLogin()
	story.update()
	story.growAndPullFirstPlug()
	story.moveBack()

	if after := s.sh(sumFiles); after != files {
		t.Errorf("the projects' files have changed from\n%s\nto\n%s", files, after)
	}
	if after := s.sh("sha256sum <" + video); after != videoSum {
		t.Errorf("the file in the named volume has the checksum %s, want %s", after, videoSum)
	}
}

type serverStory struct {
	*dockerServer
	shop, gallery *stackVisitor
}

// verifyOrders returns the shop's longest outage since the previous call.
func (s *serverStory) verifyOrders(after string) time.Duration {
	s.Helper()
	s.gallery.verify(after)
	return s.shop.verify(after)
}

// moveIn logs the outage beside that of a restart in Docker, and the time of a copy of Docker's volumes.
func (s *serverStory) moveIn() {
	s.sh("sync -f /srv")
	s.verifyOrders("the set-up")

	s.sh(`for verb in stop start; do
			for project in shop gallery player proxy; do (cd $project && docker compose --progress quiet $verb) & done
			wait
		done`)
	restart := s.verifyOrders("a restart in Docker")

	copying := s.sh(`sync -f /srv; start=$(date +%s%3N)
		cp -a /var/lib/docker/volumes /srv/copy 2>/dev/null; sync -f /srv
		echo $(($(date +%s%3N) - start)) ms; rm -r /srv/copy`)
	s.verifyOrders("the copy")

	s.run(0, moveInCommand)
	move := s.verifyOrders("the move")
	s.Logf("outage of the move: %.1f s; of a restart in Docker: %.1f s; a synced copy takes %s", move.Seconds(), restart.Seconds(), copying)

	s.expectInSkein(storyProjects...)
	s.shop.expectVersion("1")
	s.gallery.expectVersion("1") // although its tag has moved
	s.run(0, "skein status --check", "without a backup schedule")
}

func (s *serverStory) applyUnchangedFiles() {
	const listPods = `skein get pods -A -o name | sort`
	before := s.sh(listPods)

	for _, project := range storyProjects {
		s.run(0, "cd "+project+" && skein apply")
	}

	if after := s.sh(listPods); after != before {
		s.Errorf("an apply of the unchanged files has changed the Pods from\n%s\nto\n%s", before, after)
	}
}

func (s *serverStory) rebootIntoSkein() {
	s.reboot()
	s.verifyOrders("a reboot")
	s.awaitScript("docker ps && skein status --check")
	s.expectInSkein(storyProjects...)
}

// archiveDirectories runs the owner's nightly job, which must still save the current data.
func (s *serverStory) archiveDirectories() {
	orders := s.gallery.awaitOrder()
	s.sh(`cd shop && skein exec -T db -- psql -q -h 127.0.0.1 -U postgres -c "create table today as select 'after the move'" -c checkpoint`)

	s.sh("tar -cf /srv/nightly.tar -C /srv media stacks || [ $? = 1 ]") // files change meanwhile
	s.sh("tar -xOf /srv/nightly.tar media/orders | grep -cx ' " + orders[len(orders)-1] + "'")
	s.sh("tar -xOf /srv/nightly.tar stacks/shop/pgdata/base | grep -ac 'after the move'")
	s.sh("rm /srv/nightly.tar")
}

// rollOutBehindLogin replaces the protected site, and the service whose labels define the login.
func (s *serverStory) rollOutBehindLogin() {
	stop := s.visitWithoutLogin()
	s.run(0, "cd gallery && skein restart gallery")
	s.run(0, "cd proxy && skein restart login")
	s.run(0, "cd gallery && skein apply --pull")
	statuses := stop()

	s.Logf("statuses without a login: %v", statuses)
	if statuses[http.StatusUnauthorized] == 0 {
		s.Errorf("the login has refused no request")
	}
	maps.DeleteFunc(statuses, func(status, _ int) bool { return status == 0 || status >= 500 || status == http.StatusUnauthorized })
	if len(statuses) > 0 {
		s.Errorf("during the rollouts, requests without a login got the statuses %v", statuses)
	}

	s.gallery.expectVersion("2")
	s.verifyOrders("the rollouts")
}

// visitWithoutLogin requests the gallery until stop is called, which returns the count of each status.
func (s *serverStory) visitWithoutLogin() (stop func() map[int]int) {
	ctx, cancel := context.WithCancel(s.Context())
	statuses := map[int]int{}

	var visiting sync.WaitGroup
	visiting.Go(func() {
		for ctx.Err() == nil {
			status, _ := requestStack("h1", "gallery", http.MethodGet, "/version", "")
			statuses[status]++
			time.Sleep(20 * time.Millisecond)
		}
	})

	return func() map[int]int {
		cancel()
		visiting.Wait()
		return statuses
	}
}

// update publishes a version that deletes all orders, and then a good one.
func (s *serverStory) update() {
	s.sh("./retag shop bad")
	s.awaitScript(`skein status | grep "failed and was undone"`)
	s.verifyOrders("a bad update")
	s.shop.expectVersion("1")

	s.sh("./retag shop 3")
	s.await(moveTimeout, "the good update", func() string {
		if version := s.shop.get("/version"); version != "3" {
			return "the shop runs version " + version
		}
		return ""
	})
	s.verifyOrders("a good update")
	s.run(0, "skein rollout status -w -n shop; skein rollout history -p shop")
}

func (s *serverStory) growAndPullFirstPlug() {
	s.hostCommand("up", "--hosts", "3")
	for _, host := range []string{"h2", "h3"} { // each host has its own registry
		s.onWorkstation("tar -C ../hosts/docker -c stacks/retag | ssh " + host + " tar -x -C /srv")
		s.ssh(host, "/srv/stacks/retag shop 3")
	}
	s.grow()

	s.run(0, "skein status", "skein doctor failover")
	s.run(0, "! skein doctor failover", "skein volume mirror")
	s.run(0, "skein volume mirror ./shop ./proxy --yes", "persistentvolumeclaim/uploads is mirrored")
	s.sh("test ! -e shop/pgdata")
	s.verifyOrders("the conversions")

	// The owner's backup no longer has the mirrored volumes, so skein's must.
	s.awaitScript("skein status | grep 'does not show the data of volume shop/uploads'")
	s.run(0, "echo a-passphrase-for-this-test >/root/pass; mkdir /srv/backup; skein backup create /srv/backup --passphrase-file /root/pass")
	s.awaitScript("! skein volume ls -A | grep -E 'syncing|one copy'")
	s.tryRun("skein volume ls -A; skein get pods -A -o wide; skein doctor failover")

	s.shop.switchTo("h2")
	s.shop.verify("a visit to the second server")
	s.cutPower("h1")
	s.shop.verify("a power cut of the first server")
	s.shop.expectVersion("3")

	s.hostCommand("start", "h1")
	s.awaitScript("docker ps && skein status --check")
	s.shop.switchTo("h1")
	s.verifyOrders("the return of the first server")
}

func (s *serverStory) moveBack() {
	s.run(0, moveOutCommand)
	s.verifyOrders("the move back")
	s.expectInDocker(storyProjects...)
	s.shop.expectVersion("3")
	s.gallery.expectVersion("2")

	s.run(0, "apt-get purge --yes --quiet skein")
	s.verifyOrders("the purge")

	s.reboot()
	s.verifyOrders("a reboot without skein")
}
