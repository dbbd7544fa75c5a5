//go:build lab

package labtest

import (
	"os"
	"os/exec"
	"path/filepath"
	"reflect"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	v1 "github.com/google/go-containerregistry/pkg/v1"
	"github.com/google/go-containerregistry/pkg/v1/empty"

	"github.com/skein-dev/skein/internal/storage/volumename"
)

const exitDenied = 6

const adoptedShop = `
name: shop
services:
  db: {image: "shell:1", stop_grace_period: 1s, volumes: ["ledger:/ledger", "plain:/plain", "./seed:/seed"]}
  web: {image: "shell:1", stop_grace_period: 1s}
volumes:
  ledger: {x-skein: {mirrored: true, size: 64M}}
  plain: {x-skein: {mirrored: false}}
`

// replaceCluster cuts the power of all nodes, and starts a new cluster with as many. disks has the former
// node whose volumes each new one gets. edit, if not nil, may change the disks of the former nodes.
func (l *lab) replaceCluster(disks map[string]string, edit func(dirOf func(node string) string)) {
	l.Helper()
	nodes := threeNodes[:len(l.nodes())]
	saved := l.TempDir()
	dirOf := func(node string) string { return filepath.Join(saved, node) }
	copyDir := func(from, to string) {
		if out, err := exec.Command("cp", "-a", "--sparse=always", "-T", from, to).CombinedOutput(); err != nil {
			l.Fatalf("copy %s: %v\n%s", from, err, out)
		}
	}

	l.killUnpredicted("the cluster is lost", nodes...)
	for _, node := range nodes {
		copyDir(filepath.Join(l.dataDir(node), "persistent"), dirOf(node))
	}
	if edit != nil {
		edit(dirOf)
	}

	l.lab("down")
	l.lab("up", "--nodes", strconv.Itoa(len(nodes)), "--port", strconv.Itoa(l.port))
	(&snapshotLab{lab: l}).importShell(l.T)
	l.killUnpredicted("their disks are replaced", nodes...)
	for node, former := range disks {
		copyDir(dirOf(former), filepath.Join(l.dataDir(node), "persistent"))
	}
	for _, node := range nodes {
		l.lab("start", node)
	}
}

// importNewerShell moves the tag shell:1 to an image that has VERSION=newer.
func (l *lab) importNewerShell() {
	l.Helper()
	layer := guideLayer(l.T, map[string]string{"bin/sh": hostPrograms(l.T, "busybox")["bin/busybox"]})
	config := v1.Config{Cmd: []string{"sh", "-c", "sleep 1d"}, Env: []string{"PATH=/bin", "VERSION=newer"}, StopSignal: "SIGKILL"}
	l.skein("image", "import", saveGuideImage(l.T, "shell:1", empty.Image, layer, config))
}

// awaitStatus waits until the output of "skein status" has all the words, and returns it.
func (l *lab) awaitStatus(words ...string) (status string) {
	l.Helper()
	l.await(90*time.Second, "status to print "+strings.Join(words, " and "), func() string {
		got := l.try("status")
		status = got.out
		if slices.ContainsFunc(words, func(word string) bool { return !strings.Contains(status, word) }) {
			return got.out + got.err + "."
		}
		return ""
	})
	return status
}

// awaitNames waits until the lab's nodes have this many files that name a claim and the image of db.
func (l *lab) awaitNames(claim string, want int) (dirs []string) {
	l.Helper()
	l.await(time.Minute, "the names of "+claim, func() string {
		dirs = nil
		for _, pattern := range []string{"pvc-*", ".*/pvc-*"} {
			found, _ := filepath.Glob(filepath.Join(l.dataDir("n*"), "persistent", pattern))
			for _, dir := range found {
				if name, _ := volumename.Read(dir); name.Claim == claim && name.Ran.Digests()["shell:1"] != "" {
					dirs = append(dirs, dir)
				}
			}
		}
		if len(dirs) != want {
			return "found " + strings.Join(dirs, ", ") + "."
		}
		return ""
	})
	return dirs
}

func TestNewClusterAdoptsVolumesOfOneServer(t *testing.T) {
	l := startCheckoutLab(t, 1)
	c := l.newCheckout(adoptedShop)
	const read = "skein exec db -- sh -c 'cat /ledger/* /plain/* /seed/*'"
	c.sh("mkdir seed; echo seeded >seed/a; echo unwanted >seed/b; skein apply -f .")
	deleted := filepath.Base(l.awaitNames("ledger", 1)[0])
	c.sh("skein exec db -- sh -c 'echo first >/ledger/f; sync'; skein down; skein volume rm ledger -n shop; skein apply -f .")
	c.sh("skein exec db -- sh -c 'echo second >/ledger/f; echo plain >/plain/f; echo edited >/seed/a; rm /seed/b; sync'")
	l.awaitNames("ledger", 2)
	plain := filepath.Base(l.awaitNames("plain", 1)[0])
	c.without("does not know", "skein status")

	l.replaceCluster(map[string]string{"n1": "n1"}, func(dirOf func(string) string) {
		l.check(os.Truncate(filepath.Join(dirOf("n1"), plain, volumename.File), 100))
	})
	l.awaitStatus(`has volume shop/ledger ("volume:ledger")`, "the deleted volume shop/ledger", `"dir:seed"`, "without a readable name", plain)

	// An apply before the adoption starts on new volumes.
	warning := c.sh("skein apply -f .", "persistentvolumeclaim/ledger does not get its earlier data")
	c.sh("skein exec db -- sh -c 'echo interim >/ledger/f; sync'")
	l.importNewerShell()
	c.sh("skein apply -f . --pull; skein exec db -- sh -c 'echo $VERSION'", "newer")

	editor := l.token("--role", "edit")
	c.exits(exitDenied, "skein volume undelete ledger -n shop --token "+editor.Token, "admin role")
	c.paste(c.exits(1, "skein volume undelete ledger -n shop", "nothing was changed"), "down")
	adopted := c.paste(warning, "undelete ledger")
	c.paste(c.exits(1, "skein apply -f .", "has not been adopted"), "undelete dir-seed")
	c.sh("skein volume undelete plain -n shop --volume " + plain)
	c.without("populated", "skein apply -f .")
	c.without("unwanted", read, "second\nplain\nedited\n")
	c.without("newer", "skein exec db -- sh -c 'echo $VERSION'")
	l.awaitNames("plain", 2)

	// The interim data was kept, and so was the volume that had been deleted.
	c.sh("skein down")
	c.paste(adopted, "volume rm")
	c.sh("skein apply -f .; "+read, "interim")
	c.sh("skein down")
	c.without("undelete", "skein status", "the deleted volume shop/ledger")
	undelete := "skein volume undelete ledger -n shop --volume " + deleted
	c.paste(c.exits(1, undelete, "had been deleted"), "volume rm")
	c.sh(undelete)
	c.sh("skein apply -f .; "+read, "first")
	c.without("does not know", "skein status")
}

func TestAdoptionCreatesNamespaceAndKeepsLocalFiles(t *testing.T) {
	l := startCheckoutLab(t, 1)
	c := l.newCheckout(`{name: shop, services: {db: {image: "shell:1", volumes: ["./seed:/seed"]}}}`)
	c.sh("mkdir seed; echo seeded >seed/a; echo unwanted >seed/b; skein apply -f .")
	c.sh("skein exec db -- sh -c 'echo edited >/seed/a; rm /seed/b; sync'")
	l.awaitNames("dir-seed", 1)

	l.replaceCluster(map[string]string{"n1": "n1"}, nil)
	l.awaitStatus("shop/dir-seed")
	c.sh("skein volume ls -A", "does not know")
	adopted := c.paste(c.exits(1, "cd /; skein volume undelete dir-seed"), "undelete")
	contains(l, "undelete", adopted, "namespace/shop created", "shell:1@sha256:")
	c.without("populated", "skein apply -f .")
	c.without("unwanted", "skein exec db -- sh -c 'cat /seed/*'", "edited")
}

func TestAdoptionUsesNewestCopy(t *testing.T) {
	l := startCheckoutLab(t, 3)
	c := l.newCheckout(`
name: default
services:
  db: {image: "shell:1", stop_grace_period: 1s, volumes: ["ledger:/ledger"]}
  files: {image: "shell:1", stop_grace_period: 1s, volumes: ["plain:/plain"]}
volumes:
  ledger: {x-skein: {mirrored: true, size: 64M}}
  plain: {x-skein: {mirrored: false}}
`)
	c.sh("skein apply -f .")
	c.sh("skein exec db -- sh -c 'echo stale >/ledger/f; sync'; skein exec files -- sh -c 'echo replicated >/plain/f'; skein volume copy plain")
	ledger := l.mirrored("ledger")
	primary, stale := ledger.awaitInSync()
	l.awaitNames("ledger", 2)
	plain := filepath.Base(l.awaitNames("plain", 2)[0])

	l.killUnpredicted("its mirror must miss a write", stale)
	l.await(mirrorTimeout, "a write without the mirror", func() string {
		return l.try("exec", "deploy/db", "--", "sh", "-c", "echo newest >/ledger/f; sync").failure()
	})

	// The nodes swap their disks, and the owner's directory is lost.
	other := slices.DeleteFunc(slices.Clone(threeNodes), func(node string) bool { return node == primary || node == stale })[0]
	l.replaceCluster(map[string]string{stale: primary, primary: stale, other: other}, func(dirOf func(string) string) {
		for _, node := range threeNodes {
			l.check(os.RemoveAll(filepath.Join(dirOf(node), plain)))
		}
	})
	l.awaitStatus("node "+stale+" has volume default/ledger", "has volume default/plain")

	c.without("warning", "skein volume undelete ledger", "on "+stale)
	c.sh("skein volume undelete plain", "only a replica was found")
	c.sh("skein apply -f .")
	c.sh("skein exec db -- sh -c 'cat /ledger/f'; skein exec files -- sh -c 'cat /plain/f'", "newest\nreplicated")

	// The stale copy is kept for a while, and the volume survives the loss of its primary again.
	primary, _ = ledger.awaitInSync()
	l.await(time.Minute, "the stale copy to be retired", func() string {
		if found, _ := filepath.Glob(filepath.Join(l.dataDir("n*"), "persistent", ".mirrors", ".retired-*")); len(found) != 1 {
			return "found " + strings.Join(found, ", ") + "."
		}
		return ""
	})
	l.killUnpredicted("only the data matters", primary)
	l.await(mirrorTimeout, "the mirror to take over", func() string {
		if got := l.try("exec", "deploy/db", "--", "sh", "-c", "cat /ledger/f"); got.out != "newest\n" {
			return got.out + got.err + "."
		}
		return ""
	})
}

func TestUpgradeNamesExistingVolumes(t *testing.T) {
	current := bin
	bin = releasedBin(t, release060)
	t.Cleanup(func() { bin = current })

	l := startCheckoutLab(t, 1)
	l.newCheckout(adoptedShop).sh("mkdir seed; touch seed/a; skein apply -f .")
	containers := pids(t, "n1")

	bin = current
	rebooted := l.upgrade(release060, "n1")
	for _, claim := range []string{"ledger", "plain", "dir-seed"} {
		l.awaitNames(claim, 1)
	}
	if got := pids(t, "n1"); !rebooted && !reflect.DeepEqual(got, containers) {
		t.Errorf("the containers have the processes %v, want %v", got, containers)
	}
}
