//go:build lab && hosts

package labtest

import (
	"encoding/json"
	"fmt"
	"net/http"
	"os"
	"regexp"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"
)

const (
	nasHost = "h2"

	// staticDirectories and projectFiles are saved, and no service writes to them.
	staticDirectories = "/srv/media/albums /srv/stacks/studio/theme"
	projectFiles      = "/srv/stacks/*/.env /srv/stacks/studio/compose.yaml /srv/stacks/library/compose.yaml"

	withPassphrase = " --passphrase-file /root/backup.pass"
)

// A server moves from Docker, and schedules backups to a disk, a NAS and a bucket while a visitor writes.
// It is then lost, and each destination rebuilds it on a new host.
func TestRebuildOfAMovedServer(t *testing.T) {
	s := &movedServer{dockerServer: startDockerServer(t, dockerServerOptions{projects: []string{"studio", "library"}})}
	s.visitor = s.startVisitor("studio")
	s.python("h1", "create.py", staticDirectories+" /var/lib/docker/volumes/studio_fonts/_data/serif")
	s.files = s.python("h1", "describe.py", staticDirectories+" "+projectFiles)

	s.run(0, moveInCommand, "skein backup create")
	s.expectInSkein("library", "studio")
	s.visitor.verify("the move")
	s.volumeFiles = s.describeVolume("h1")

	s.hostCommand("up", "--hosts", "5")
	spares := []string{"h3", "h4", "h5"}
	disk := s.newLoopDisk()
	destinations := []backupDestination{disk, s.newNAS(nasHost), s.newBucket()}
	ordersBefore := map[string][]string{} // by the URL of the destination
	for _, d := range destinations {
		s.giveAccess("h1", d)
		ordersBefore[d.url] = s.visitor.awaitOrder()
		s.schedule(d)
	}
	s.visitor.verify("the backups")
	s.on("h1", "skein status")

	s.sh("umount " + usbMountPoint)
	s.run(1, "skein backup create "+disk.url+withPassphrase, "had backups and now has none")
	if left := s.sh("ls -A " + usbMountPoint); left != "" {
		t.Errorf("a backup without the disk has created %q below its mount point", left)
	}
	s.hostCommand("kill", "h1")

	host := spares[0]
	t.Cleanup(func() {
		if t.Failed() {
			s.tryOn(host, "journalctl --unit 'skein*' --lines 40 --no-pager; skein status")
		}
	})
	for i, d := range destinations {
		host = spares[i]
		s.install(host, "current", ".deb")
		s.giveAccess(host, d)

		s.on(host, "skein cluster up localhost --yes")
		s.on(host, "skein backup restore "+d.url+withPassphrase,
			"node "+host+" replaces node h1", "project studio restored", "project library restored")

		s.checkSites(host, ordersBefore[d.url])
		s.checkData(host)
		s.checkApplyChangesNothing(host)
		s.resumeSchedule(host, d)
		s.hostCommand("kill", host)
	}
}

type movedServer struct {
	*dockerServer
	visitor *stackVisitor

	// These describe the static files on the first server.
	files, volumeFiles string
}

// on runs a script that must succeed and print the texts. It logs and returns the output.
func (s *movedServer) on(host, script string, texts ...string) string {
	s.Helper()
	got := s.tryOn(host, script)
	if got.code != 0 {
		s.Fatalf("exit code %d, want 0", got.code)
	}
	contains(s.lab, script, got.out, texts...)
	return got.out
}

func (s *movedServer) tryOn(host, script string) result {
	s.Helper()
	got := s.trySSH(host, fmt.Sprintf("[ ! -e %[1]s ] || . %[1]s; {\n%s\n} </dev/null 2>&1", bucketVariables, script))
	s.Logf("%s# %s\n%s%s", host, script, got.out, got.err)
	return got
}

// python runs a program of testdata/rebuild on a host.
func (s *movedServer) python(host, program, args string) string {
	s.Helper()
	text, err := os.ReadFile("testdata/rebuild/" + program)
	s.check(err)
	return s.ssh(host, "python3 - "+args+" <<'END'\n"+string(text)+"END")
}

// describeVolume describes the static files of the named volume, as the service sees them.
func (s *movedServer) describeVolume(host string) string {
	s.Helper()
	text, err := os.ReadFile("testdata/rebuild/describe.py")
	s.check(err)
	return s.ssh(host, "skein exec -i -n studio web -- python3 - /fonts/serif <<'END'\n"+string(text)+"END")
}

func (s *movedServer) giveAccess(host string, d backupDestination) {
	s.Helper()
	s.ssh(host, "echo a-passphrase-for-this-test >/root/backup.pass")
	d.connect(host)
}

var authorizedKeyLine = regexp.MustCompile(`restrict,command=.*`)

// schedule creates a schedule on the first server, and waits for its first backup.
func (s *movedServer) schedule(d backupDestination) {
	s.Helper()
	create := "skein backup create " + d.url + withPassphrase + " --schedule @daily"
	if strings.HasPrefix(d.url, "sftp:") {
		s.authorizeOnNAS(nasHost, authorizedKeyLine.FindString(s.tryOn("h1", create).out))
	}
	s.on("h1", create, "includes /srv/media on h1", "includes /srv/stacks/studio/pgdata on h1")

	s.awaitBackupAfter("h1", d, "")
	s.on("h1", "skein backup verify "+d.url+withPassphrase)
	if list := s.on("h1", "skein backup ls "+d.url); strings.Contains(list, "not one instant") {
		s.Errorf("the backup in %s is not from one instant", d.url)
	}
}

type listedSchedule struct{ Name, Destination, Status, LastBackup string }

func (s *movedServer) findSchedule(host string, d backupDestination) listedSchedule {
	s.Helper()
	var list struct{ Items []listedSchedule }
	text := s.ssh(host, "skein backup schedules -o json")
	s.check(json.Unmarshal([]byte(text), &list))
	for _, schedule := range list.Items {
		if schedule.Destination == d.url {
			return schedule
		}
	}
	s.Fatalf("no schedule has the destination %s:\n%s", d.url, text)
	return listedSchedule{}
}

// awaitBackupAfter waits until a schedule has created another backup than the previous one.
func (s *movedServer) awaitBackupAfter(host string, d backupDestination, previous string) {
	s.Helper()
	s.await(moveTimeout, "a backup in "+d.url, func() string {
		if schedule := s.findSchedule(host, d); schedule.Status != "OK" || schedule.LastBackup == previous {
			return fmt.Sprintf("%+v", schedule)
		}
		return ""
	})
}

// checkSites checks that both sites serve the orders, and then that the studio accepts new ones.
func (s *movedServer) checkSites(host string, orders []string) {
	s.Helper()
	var stores map[string][]string
	s.check(json.Unmarshal([]byte(s.getFrom(host, "studio", "/orders")), &stores))
	s.Logf("%d orders were placed before the backup; %s has %d", len(orders), host, len(stores["sqlite"]))

	// Each order reaches these stores in turn. At any instant, a store has all orders of the previous one.
	required := orders
	for _, store := range []string{"sqlite", "postgres", "uploads"} {
		if lost := absentOrders(required, stores[store]); len(lost) > 0 {
			s.Errorf("on %s, %s lacks the orders %v", host, store, lost)
		}
		required = stores[store]
	}

	last := orders[len(orders)-1]
	if got := s.getFrom(host, "library", "/uploads/"+last); got != strings.Repeat("upload "+last+"\n", 1000) {
		s.Errorf("on %s, the library serves %.40q as the upload of order %s", host, got, last)
	}

	// The projects must still share their directory.
	s.visitor.switchTo(host)
	all := s.visitor.awaitOrder()
	s.getFrom(host, "library", "/uploads/"+all[len(all)-1])
}

func (s *movedServer) getFrom(host, project, path string) (body string) {
	s.Helper()
	s.await(moveTimeout, project+" to serve "+path+" on "+host, func() string {
		var status int
		status, body = requestStack(host, project, http.MethodGet, path, "")
		if status != http.StatusOK {
			return fmt.Sprint(status, " ", body)
		}
		return ""
	})
	return body
}

func (s *movedServer) checkData(host string) {
	s.Helper()
	if diff := cmp.Diff(s.files, s.python(host, "describe.py", staticDirectories+" "+projectFiles)); diff != "" {
		s.Errorf("the files on %s differ (-lost +restored):\n%s", host, diff)
	}
	if diff := cmp.Diff(s.volumeFiles, s.describeVolume(host)); diff != "" {
		s.Errorf("the files of the volume on %s differ (-lost +restored):\n%s", host, diff)
	}

	s.on(host, "skein exec -n studio db -- pg_amcheck --host 127.0.0.1 --username postgres --install-missing --heapallindexed postgres")
	const integrityCheck = `import sqlite3; print(sqlite3.connect("/data/studio.db", timeout=60).execute("PRAGMA integrity_check").fetchall())`
	s.on(host, "skein exec -n studio web -- python3 -c '"+integrityCheck+"'", "[('ok',)]")
}

func (s *movedServer) checkApplyChangesNothing(host string) {
	s.Helper()
	const listPods = "skein get pods -A -o name"
	before := s.ssh(host, listPods)
	for _, project := range []string{"studio", "library"} {
		s.on(host, "cd /srv/stacks/"+project+"; skein apply", "project "+project+" unchanged")
	}
	if after := s.ssh(host, listPods); after != before {
		s.Errorf("the apply has changed the Pods from\n%s\nto\n%s", before, after)
	}
}

// resumeSchedule checks that the new server continues the backups. The other destinations are needed later,
// so their schedules stay paused.
func (s *movedServer) resumeSchedule(host string, d backupDestination) {
	s.Helper()
	schedule := s.findSchedule(host, d)
	s.on(host, "skein status || true", "skein backup resume "+schedule.Name)
	s.on(host, "skein backup resume "+schedule.Name)
	s.awaitBackupAfter(host, d, schedule.LastBackup)
	s.on(host, "skein backup verify "+d.url+withPassphrase)
}
