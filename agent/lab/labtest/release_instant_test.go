//go:build lab

package labtest

import (
	"fmt"
	"strconv"
	"strings"
	"testing"
)

// instantProject has volumes on two nodes. db confirms each number once it is durable. The argument
// is the version of a third service, so a release restarts neither writer.
const instantProject = `
name: shop
services:
  db:
    image: shell:1
    restart: always
    command: [sh, -c, "nc -ll -p 5000 -e sh -c 'while read n; do echo $$n >>/data/log; sync /data/log; echo $$n; done'"]
    expose: [5000]
    volumes: [data:/data]
    deploy: {placement: {constraints: [node.hostname != n2]}}
  web:
    image: shell:1
    restart: always
    volumes: [uploads:/data]
    deploy: {placement: {constraints: [node.hostname == n2]}}
  worker:
    image: shell:1
    restart: always
    environment: {VERSION: "%d"}
volumes:
  data: {x-skein: {mirrored: true, size: 64M}}
  uploads: {x-skein: {mirrored: true, size: 64M}}
`

// countInTurns stores each number in web's volume and then in db's. At any instant, web therefore has
// the same count as db, or one more.
const countInTurns = `
cat >/data/count <<'END'
for n in $(seq 100000); do echo $n >>/data/log; sync /data/log; echo $n; read confirmed || exit; done
END
setsid nc db 5000 -e sh /data/count </dev/null >/dev/null 2>&1 &
for try in $(seq 300); do grep -qx 20 /data/log && exit; sleep 0.1; done
exit 1
`

func (l *lab) applyInstantProject(version int) {
	l.Helper()
	dir := l.writeProjectFiles(map[string]string{"compose.yaml": fmt.Sprintf(instantProject, version)})
	l.show("apply", "-f", dir, "--timeout", mirrorTimeout.String())
}

// expectUndoToOneInstant makes three releases while both volumes change, and undoes the last.
func (l *lab) expectUndoToOneInstant() {
	l.Helper()
	shell := func(service, script string) string {
		return l.skein("exec", "deploy/"+service, "-n", "shop", "--", "sh", "-c", script)
	}
	expectOneInstant := func(when, dbLog, webLog string) {
		rows := strings.Count(dbLog, "\n")
		uploads := strings.Count(webLog, "\n")
		if rows < 19 || uploads < rows || uploads > rows+1 {
			l.Errorf("%s: db has counted to %d and web to %d, want one instant", when, rows, uploads)
		}
	}

	shell("web", countInTurns)
	var dbLog string
	for version := 2; version <= 4; version++ {
		l.applyInstantProject(version)

		snapshot := "before-release-" + strconv.Itoa(version)
		newLog, dbFailure := l.readFromSnapshot("shop/data", snapshot, "log")
		webLog, webFailure := l.readFromSnapshot("shop/uploads", snapshot, "log")
		if len(newLog) <= len(dbLog) || webLog == "" {
			l.Fatalf("%s has no new writes; %s %s", snapshot, dbFailure, webFailure)
		}
		dbLog = newLog
		expectOneInstant(snapshot, dbLog, webLog)
	}

	l.show("rollout", "undo", "-p", "shop", "--data", "--yes", "--timeout", mirrorTimeout.String())
	if got := shell("db", "cat /data/log"); got != dbLog {
		l.Errorf("after the undo, db has %d bytes, want the snapshot's %d", len(got), len(dbLog))
	}
	expectOneInstant("after the undo", dbLog, shell("web", "cat /data/log"))
}

func TestUndoReturnsVolumesOnTwoNodesToOneInstant(t *testing.T) {
	l := startShellLab(t)
	l.applyInstantProject(1)
	l.expectUndoToOneInstant()
}

// The volume moves to a node that has no copy yet.
func TestUndoAfterMoveToNewNode(t *testing.T) {
	l := startShellLab(t)
	l.turnOnMirrorDefault()
	shop := upgradedProject{l, "shop"}
	shop.deploy(1)
	shop.appendLine("order-1")
	primary, secondary := shop.volume().awaitInSync()
	shop.deploy(2)

	for _, node := range threeNodes {
		if node != primary && node != secondary {
			shop.run("volume", "move", "data", "--to", node, "--timeout", mirrorTimeout.String())
		}
	}
	l.awaitSnapshotsOnBothCopies(shop.volume(), "shop", "before-release-2")

	shop.undoWithData(1)
	shop.expect("web-1 schema-1 order-1")
}
