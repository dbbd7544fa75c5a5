//go:build lab

package labtest

import (
	"bytes"
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
	v1 "github.com/google/go-containerregistry/pkg/v1"
	"github.com/google/go-containerregistry/pkg/v1/empty"

	"github.com/skein-dev/skein/agent/auth/identity"
	"github.com/skein-dev/skein/consensus"
)

// Each start of the application appends its version to /data/starts.
const (
	versionedService = `{image: "app:1", restart: always, stop_grace_period: 1s, volumes: ["%s:/data"]}`
	readStarts       = `skein exec app -- sh -c 'echo $(cat /data/starts)'`
)

// importApp moves the tag app:1 to a version.
func (l *lab) importApp(version string) {
	l.Helper()
	l.importAppAs("app:1", version)
}

func (l *lab) importAppAs(image, version string) {
	l.Helper()
	layer := guideLayer(l.T, map[string]string{"bin/sh": hostPrograms(l.T, "busybox")["bin/busybox"]})
	config := v1.Config{
		Cmd: []string{"sh", "-c", "echo v$VERSION >>/data/starts; sync; sleep 1d"}, Env: []string{"PATH=/bin", "VERSION=" + version}, StopSignal: "SIGKILL",
	}
	l.skein("image", "import", saveGuideImage(l.T, image, empty.Image, layer, config))
}

// versionedProject returns a project whose application stores its data in a volume or, for "./data", in place.
func (l *lab) versionedProject(name, data string) checkout {
	return l.newCheckout("name: " + name + "\nservices: {app: " + strings.Replace(versionedService, "%s", data, 1) + "}\n" +
		"volumes: {mirrored: {x-skein: {mirrored: true, size: 64M}}, plain: {x-skein: {mirrored: false}}}\n")
}

// expectStarts checks the versions that have started on a project's data, without repetitions.
func (c checkout) expectStarts(want ...string) {
	c.Helper()
	var got []string
	c.await(time.Minute, "the application to run", func() string {
		output := c.sh(readStarts + " || true")
		got = slices.Compact(strings.Fields(output))
		if len(got) == 0 || !strings.HasPrefix(got[0], "v") {
			return output + "."
		}
		return ""
	})
	if !slices.Equal(got, want) {
		c.Errorf("the versions %v have started on the data, want %v", got, want)
	}
}

// A rewindPoint is the state of a node's disk from which later changes can be lost.
type rewindPoint struct {
	stateCopy []byte
	segment   string
	end       int // of the written part of the segment
}

// markRewindPoint waits until the second copy of a node's state is current.
func (l *lab) markRewindPoint(node string) (p rewindPoint) {
	l.Helper()
	path := filepath.Join(l.dataDir(node), "state-copy")
	start := time.Now()
	l.skein("label", "node", node, "--overwrite", "marked="+start.Format("150405"))
	l.await(time.Minute, "the second copy of the state", func() string {
		header, err := consensus.ReadStateCopyHeader(path)
		if err != nil || !header.Written.After(start) {
			return "it is older."
		}
		return ""
	})

	var err error
	p.stateCopy, err = os.ReadFile(path)
	l.check(err)
	segments, _ := filepath.Glob(filepath.Join(l.dataDir(node), "raft", "log", "*.wal"))
	p.segment = segments[len(segments)-1]
	log, err := os.ReadFile(p.segment)
	l.check(err)
	p.end = len(bytes.TrimRight(log, "\x00"))
	return p
}

// awaitLocalState waits until a node has saved its local state with all changes so far.
func (l *lab) awaitLocalState(node string) {
	l.Helper()
	start := time.Now()
	l.skein("label", "node", node, "--overwrite", "saved="+start.Format("150405"))
	l.await(time.Minute, "the local state to be saved", func() string {
		if info, err := os.Stat(filepath.Join(l.dataDir(node), "replica")); err != nil || !info.ModTime().After(start) {
			return "it is older."
		}
		return ""
	})
}

// loseChangesAfter zeroes one block of a stopped node's log, and makes its second copy as old as that block.
func (l *lab) loseChangesAfter(node string, p rewindPoint) {
	l.Helper()
	l.check(os.WriteFile(filepath.Join(l.dataDir(node), "state-copy"), p.stateCopy, 0o600))
	log, err := os.ReadFile(p.segment)
	l.check(err)
	clear(log[p.end:][:4096])
	l.check(os.WriteFile(p.segment, log, 0o600))
}

func (l *lab) recoverOn(node string, flags ...string) string {
	l.Helper()
	got := l.inNode(node, append([]string{"recover", "--data-dir", l.dataDir(node)}, flags...)...)
	l.Logf("$ skeind recover %s\n%s%s", strings.Join(flags, " "), got.out, got.err)
	if got.code != 0 {
		l.Fatalf("exit code %d", got.code)
	}
	return got.out
}

// startDamaged starts a node whose agent cannot become ready, and waits until it names the remedy.
func (l *lab) startDamaged(node string) {
	l.Helper()
	l.do(l.command("skeind", "lab", "start", "--name", name, node))
	l.await(time.Minute, "status to name the damage", func() string {
		got := l.tryOn(node, "status")
		if !strings.Contains(got.out, "damaged") || !strings.Contains(got.out, "skeind recover") {
			return got.out + got.err + "."
		}
		return ""
	})
}

func TestRecoverFromDamagedLogOnOneServer(t *testing.T) {
	l := startLab(t, 1)
	l.importApp("1")
	shop := l.versionedProject("shop", "mirrored")
	notes := l.versionedProject("notes", "./data")
	wiki := l.versionedProject("wiki", "plain")
	late := l.versionedProject("late", "plain")

	shop.sh("skein apply")
	notes.sh("mkdir data; skein apply --in-place --node n1")
	wiki.sh("skein apply")
	point := l.markRewindPoint("n1")

	// The log loses a release of two projects, and all of a third.
	l.importApp("2")
	for _, c := range []checkout{shop, notes, late} {
		c.sh("skein apply")
	}
	shop.expectStarts("v1", "v2")
	notes.expectStarts("v1", "v2")
	late.expectStarts("v2")

	// It also loses the conversion of a volume, and the first write after that.
	wiki.sh("skein volume mirror plain -n wiki")
	wiki.expectStarts("v1")
	wiki.sh("skein exec app -- sh -c 'echo v1-converted >>/data/starts; sync'")
	l.awaitLocalState("n1")

	l.killUnpredicted("the only server loses power", "n1")
	l.loseChangesAfter("n1", point)
	l.startDamaged("n1")

	contains(l, "the report", l.recoverOn("n1"), "damage ", "Later changes are lost", "Tokens that were revoked", "Nothing was changed",
		"shop: release 2 has run", "notes: release 2 has run", "\n  late\n", "\n  wiki\n")
	l.recoverOn("n1", "--yes")
	if kept, _ := filepath.Glob(filepath.Join(l.dataDir("n1"), "raft.damaged-*", "log", filepath.Base(point.segment))); len(kept) != 1 {
		t.Errorf("found the damaged segment at %v, want it kept", kept)
	}

	status := l.awaitStatus("project shop is stopped", "project notes is stopped", "project late is not running", "revoked tokens may be valid again")
	t.Logf("$ skein status\n%s", status)
	wiki.expectStarts("v1", "v1-converted", "v1")
	l.await(time.Minute, "only the wiki to run", func() string {
		containers := slices.Collect(maps.Values(processes(t, "n1")))
		isSettled := len(containers) == 1 && len(containers[0]) == 1 // its sync has exited
		if got := l.try("status").out; !isSettled || strings.Contains(got, "project wiki") {
			return got + "."
		}
		return ""
	})
	running := processes(t, "n1")

	// Nothing but an apply starts a held project.
	shop.sh("skein explain deploy/app -n shop", "Its project is held", "skein apply -p shop")
	shop.exits(1, "skein rollout undo -n shop --yes", "is held")
	shop.sh("skein scale deploy/app -n shop --replicas 1 --timeout 3s || true")
	if diff := cmp.Diff(running, processes(t, "n1")); diff != "" {
		t.Errorf("the containers have changed (-before +after):\n%s", diff)
	}

	shop.paste(status, "apply -p shop")
	notes.paste(status, "apply -p notes")
	late.exits(1, "skein apply --dry-run", "would start without", "skein volume undelete plain -n late")
	late.paste(late.exits(1, "skein apply", "would start without its data"), "undelete")
	l.importAppAs("app:0", "0")
	late.exits(1, "sed s/app:1/app:0/ compose.yaml >older.yaml; skein apply -f older.yaml", "may be older than the data", "app:1 last ran")
	late.paste(status, "apply -p late")
	shop.expectStarts("v1", "v2")
	notes.expectStarts("v1", "v2")
	late.expectStarts("v2")
	l.awaitStatus("No problems found")
	shop.sh("skein rollout history -n shop")
}

func TestRecoverWithoutRaftDirectoryStopsNothing(t *testing.T) {
	l := startLab(t, 1)
	l.importApp("1")
	shop := l.versionedProject("shop", "mirrored")
	shop.sh("skein apply")
	l.skein("create", "secret", "generic", "key", "--from-literal", "value=swordfish")

	// The second time, the log is that of a recovered cluster.
	for range 2 {
		l.markRewindPoint("n1")
		before := processes(t, "n1")
		l.check(os.RemoveAll(filepath.Join(l.dataDir("n1"), "raft")))
		contains(l, "the report", l.recoverOn("n1", "--yes"), "state-copy", "\n  shop\n")

		l.await(time.Minute, "the hold to end", func() string {
			if got := l.try("status"); got.code != 0 || strings.Contains(got.out, "project shop starts no") {
				return got.out + got.err + "."
			}
			return ""
		})
		if diff := cmp.Diff(before, processes(t, "n1")); diff != "" {
			t.Errorf("the containers have changed (-before +after):\n%s", diff)
		}
	}

	contains(l, "the Secret", l.skein("get", "secret", "key", "-o", "json"), "c3dvcmRmaXNo")
	l.importApp("2")
	shop.sh("skein apply")
	shop.expectStarts("v1", "v2")
}

func TestRecoverFromDamagedLogOfSurvivor(t *testing.T) {
	l := startLab(t, 3)
	l.awaitVoters(3)
	l.importApp("1")
	l.skein("node", "cordon", "n2", "n3")
	shop := l.versionedProject("shop", "plain")
	wiki := l.versionedProject("wiki", "plain")
	shop.sh("skein apply")
	wiki.sh("skein apply")
	point := l.markRewindPoint("n1")

	l.importApp("2")
	shop.sh("skein apply")
	shop.expectStarts("v1", "v2")
	l.killUnpredicted("all servers lose power", "n1", "n2", "n3")
	l.loseChangesAfter("n1", point)
	l.startDamaged("n1")

	contains(l, "the report", l.recoverOn("n1", "--yes"), "shop: release 2 has run", "Marked n2 and n3 as lost")
	status := l.awaitStatus("project shop is stopped", "project wiki starts no Pods", "may have run on n2 or n3")
	shop.paste(status, "apply -p shop")
	shop.expectStarts("v1", "v2")

	// The records of the other nodes prove that the wiki is current.
	l.lab("heal")
	l.skein("node", "uncordon", "n2", "n3")
	l.awaitStatus("No problems found")
	wiki.expectStarts("v1")
}

func TestRecoverFromDamagedLogsOfMajority(t *testing.T) {
	l := startLab(t, 3)
	l.awaitVoters(3)

	// The second copy of the state is written less often, and may still list n1 as the only voter.
	l.await(time.Minute, "n1 to record the other voters", func() string {
		id, err := identity.Load(filepath.Join(l.dataDir("n1"), "identity"))
		if err != nil {
			return err.Error()
		}
		if len(id.Peers()) != 2 {
			return fmt.Sprint("it has recorded ", id.Peers())
		}
		return ""
	})
	l.skein("create", "namespace", "kept")
	l.killUnpredicted("all servers lose power", "n1", "n2", "n3")
	for _, node := range []string{"n1", "n2"} {
		l.check(os.RemoveAll(filepath.Join(l.dataDir(node), "raft")))
		l.startDamaged(node)
	}
	l.do(l.command("skeind", "lab", "start", "--name", name, "n3"))

	l.await(time.Minute, "the damaged voter to name the intact one", func() string {
		got := l.inNode("n1", "recover", "--data-dir", l.dataDir("n1"))
		if !strings.Contains(got.err, `"skeind recover" on n3`) {
			return got.out + got.err + "."
		}
		return ""
	})
	l.startDamaged("n1")

	report := l.recoverOn("n3", "--yes")
	contains(l, "the report", report, "its Raft log is damaged", "n3 is now the only voter")
	if strings.Contains(report, "as lost") {
		t.Error("the recovery has marked running nodes as lost")
	}
	l.awaitStatus("tolerates the loss of 1 node")
	l.skein("get", "namespace", "kept")
}
