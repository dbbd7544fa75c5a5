//go:build lab

package labtest

import (
	"crypto/sha256"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"syscall"
	"testing"

	"github.com/google/go-cmp/cmp"
	v1 "github.com/google/go-containerregistry/pkg/v1"
	"github.com/google/go-containerregistry/pkg/v1/empty"
)

const (
	// directoryShop has one service. The argument lists its mounts.
	directoryShop = `{name: shop, services: {app: {image: "app:1", volumes: [%s]}}}`

	updateApp     = "sed -i s/app:1/app:2/ compose.yaml; skein apply -f ."
	undoToRelease = "skein rollout undo -p shop --data --yes --timeout 3m --to-revision "
)

// startDirectoryLab returns a server with the images app:1 and app:2, which differ in $VERSION. It has a disk
// of its own, because a node takes no snapshots on one that is mostly full.
func startDirectoryLab(t *testing.T) *lab {
	t.Helper()
	l := startLab(t, 1, "--disk", "2G")
	layer := guideLayer(t, map[string]string{"bin/sh": hostPrograms(t, "busybox")["bin/busybox"]})
	for _, version := range []string{"1", "2"} {
		config := v1.Config{Cmd: []string{"sh", "-c", "sleep 1d"}, Env: []string{"PATH=/bin", "VERSION=" + version}, StopSignal: "SIGKILL"}
		l.skein("image", "import", saveGuideImage(t, "app:"+version, empty.Image, layer, config))
	}
	return l
}

// openDirectoryShop runs a script that creates the data, and applies release 1.
func (l *lab) openDirectoryShop(mounts, prepare string) checkout {
	l.Helper()
	c := l.newBackedUpCheckout(fmt.Sprintf(directoryShop, mounts))
	c.sh(prepare + "; " + applyInPlace + " --allow")
	return c
}

func (c checkout) expectAppVersion(version string) {
	c.Helper()
	c.sh(`skein exec app -- sh -c 'echo "version $VERSION"'`, "version "+version)
}

func (c checkout) expectFile(name, words string) {
	c.Helper()
	c.expectHostFile(filepath.Join(c.path, name), words)
}

// recordContent is like recordTree, but ignores the times that a revert cannot or need not return.
func (l *lab) recordContent(dir string) (expectIdentical func()) {
	l.Helper()
	before := l.describeContent(dir)
	return func() {
		l.Helper()
		if diff := cmp.Diff(before, l.describeContent(dir)); diff != "" {
			l.Fatalf("%s differs (-recorded +present):\n%s", dir, diff)
		}
		l.Logf("all %d files and directories in %s are identical", len(before), dir)
	}
}

func (l *lab) describeContent(dir string) map[string]string {
	l.Helper()
	files := map[string]string{}
	l.check(filepath.Walk(dir, func(path string, info fs.FileInfo, err error) error {
		if err != nil {
			return err
		}

		var content string
		switch {
		case info.Mode().IsRegular():
			var data []byte
			data, err = os.ReadFile(path)
			content = fmt.Sprintf("modified %d %x", info.ModTime().UnixNano(), sha256.Sum256(data))
		case info.Mode()&fs.ModeSymlink != 0:
			content, err = os.Readlink(path)
		}
		stat := info.Sys().(*syscall.Stat_t)
		files[path] = fmt.Sprintf("%v %d:%d %s", info.Mode(), stat.Uid, stat.Gid, content)
		return err
	}))
	return files
}

func TestUndoReturnsHostDirectory(t *testing.T) {
	c := startDirectoryLab(t).openDirectoryShop("./data:/data, cache:/cache",
		`sed -i 's/}$/, volumes: {cache: {}}}/' compose.yaml; mkdir -p data/old; echo old | tee data/orders data/old/page; ln -s orders data/link`)
	c.sh("skein exec app -- sh -c 'echo old >/cache/entry'")
	expectOld := c.recordContent(c.path + "/data")

	c.sh(updateApp)
	c.sh("skein exec app -- sh -c 'echo new | tee /data/orders /cache/entry; chown 7 /data/orders; rm -r /data/old /data/link'")
	c.sh("echo mine >data/added-by-hand")
	expectNew := c.recordContent(c.path + "/data")

	// The plan names what the undo would delete and replace.
	c.exits(2, "skein rollout undo -p shop --data", "./data", "added-by-hand", "orders", "--yes")
	expectNew()

	c.sh(undoToRelease + "1")
	expectOld()
	c.expectAppVersion("1")
	c.sh("skein exec app -- sh -c 'cat /cache/entry'", "old")

	c.sh(undoToRelease + "2")
	expectNew()
	c.expectAppVersion("2")
	c.sh("skein exec app -- sh -c 'cat /cache/entry'", "new")
}

func TestUndoLeavesSourcesAndSharedPaths(t *testing.T) {
	const kept = ".git/HEAD settings/site inbox/mail ../media/film"
	c := startDirectoryLab(t).openDirectoryShop(".:/app, ./settings:/settings:ro, ../media:/media",
		"mkdir .git settings inbox ../media ../other; echo A=1 >.env; echo old | tee orders "+kept)
	c.sh(`cd ../other; echo '{services: {app: {image: "app:1", volumes: ["../media:/media", "../shop/inbox:/inbox"]}}}' >compose.yaml
		` + applyInPlace + " --allow")
	const otherPod = "skein get pods -n other -o jsonpath={.items[*].metadata.uid}"
	before := c.sh(otherPod)

	c.sh(updateApp + "; echo A=2 >.env; echo new | tee orders .git/added " + kept)
	c.sh(undoToRelease+"1", "media", "another project", "inbox")
	c.expectFile("orders", "old")
	for name := range strings.FieldsSeq(".git/added " + kept) {
		c.expectFile(name, "new")
	}
	c.expectFile(".env", "A=2")
	c.sh("grep app:2 compose.yaml")
	c.sh(otherPod, before)
}

func TestUndoWritesNothingInPlaceOfMissingDisk(t *testing.T) {
	l := startDirectoryLab(t)
	mountPoint := t.TempDir()
	disk := l.newUSBDisk("1m")
	unmount := disk.mount(mountPoint)
	orders := filepath.Join(mountPoint, "orders")
	c := l.openDirectoryShop(mountPoint+":/data", "echo old >"+orders)
	c.sh(updateApp + "; echo new >" + orders)

	unmount()
	c.exits(1, undoToRelease+"1", mountPoint, "not mounted", "nothing was changed")
	c.sh(`test -z "$(ls -A ` + mountPoint + `)"`)
	c.expectAppVersion("2")

	disk.mount(mountPoint)
	c.sh(undoToRelease + "1")
	c.expectHostFile(orders, "old")
}

// An update that deletes all files must not be taken for a missing disk.
func TestUndoRefillsEmptiedHostDirectory(t *testing.T) {
	c := startDirectoryLab(t).openDirectoryShop("./data:/data", "mkdir data; echo old >data/orders")
	c.sh(updateApp + "; skein exec app -- sh -c 'rm /data/*'")

	c.sh(undoToRelease + "1")
	c.expectFile("data/orders", "old")
}

func TestUndoAfterConversionKeepsConvertedData(t *testing.T) {
	c := startDirectoryLab(t).openDirectoryShop("./data:/data", "mkdir data; echo old >data/orders")
	c.sh(updateApp + "; echo new >data/orders; skein volume mirror ./data --yes")

	c.exits(1, undoToRelease+"1", "./data was converted into persistentvolumeclaim/dir-data", "nothing was changed")
	c.expectAppVersion("2")
	c.sh("skein exec app -- sh -c 'cat /data/orders'", "new")

	// The snapshot is still that of the host path once the data has returned there.
	c.sh("skein volume mirror --off ./data --yes; " + undoToRelease + "1")
	c.expectAppVersion("1")
	c.expectFile("data/orders", "old")
}

func TestUndoAfterRestoreSetsRestoredDataAside(t *testing.T) {
	c := startDirectoryLab(t).openDirectoryShop("./data:/data", "mkdir data; echo old >data/orders")
	c.sh(updateApp + "; echo saved >data/orders; " + createHostBackup)
	c.sh("echo lost >data/orders; " + extractFromHost)
	c.expectFile("data/orders", "saved")

	c.sh(undoToRelease + "1")
	c.expectAppVersion("1")
	c.expectFile("data/orders", "old")

	c.sh(undoToRelease + "2")
	c.expectAppVersion("2")
	c.expectFile("data/orders", "saved")
}

// In witnessShop, each container records which versions of the files it finds when it starts.
const witnessShop = `
name: shop
services:
  app:
    image: "app:1"
    restart: always
    command: [sh, -c, 'find /data -type f | xargs cat | sort -u | tr -d "\n" >>/seen/log; echo >>/seen/log; sleep 1d']
    volumes: [./data:/data, {type: bind, source: ./seen, target: /seen, x-skein: {backup: false}}]
`

func TestUndoOfHostDirectoryContinuesAfterPowerCut(t *testing.T) {
	const files = 20000
	c := startDirectoryLab(t).newBackedUpCheckout(witnessShop)
	fill := func(word string) {
		c.sh(fmt.Sprintf("cd data; for n in $(seq %d); do echo %s >$n; done", files, word))
	}
	awaitStarts := func(count int) {
		c.sh(fmt.Sprintf("for try in $(seq 600); do [ $(wc -l <seen/log) -ge %d ] && exit; sleep 0.2; done; exit 1", count))
	}
	countOld := func() (count int) { // of a sample
		for n := 1; n <= files; n += files / 100 {
			if text, _ := os.ReadFile(filepath.Join(c.path, "data", strconv.Itoa(n))); string(text) == "old\n" {
				count++
			}
		}
		return count
	}

	c.sh("mkdir data seen; touch seen/log")
	fill("old")
	expectOld := c.recordContent(c.path + "/data")
	c.sh(applyInPlace)
	awaitStarts(1)
	c.sh(updateApp)
	awaitStarts(2)
	c.sh(": >seen/log")
	fill("new")
	expectNew := c.recordContent(c.path + "/data")

	agent := c.agentPID("n1")
	finish := c.startSkein(strings.Fields(undoToRelease + "1")[1:]...)
	c.pollFast("the revert has begun to write", func() bool { return countOld() > 0 })
	c.check(syscall.Kill(agent, syscall.SIGSTOP)) // the revert would end before "lab kill" has started
	c.killUnpredicted("an undo is running", "n1")
	if countOld() == 100 {
		t.Fatal("the revert has ended before the power cut")
	}

	c.lab.lab("heal")
	finish(0)
	expectOld()
	awaitStarts(1)

	c.sh(undoToRelease + "2")
	expectNew()
	awaitStarts(2)
	c.expectFile("seen/log", "old new")
}

// In mixedShop, "first" stores each number, and "second" then records it. At any instant, first therefore has
// the same count as second, or one more. A release of app restarts neither.
const mixedShop = `
name: shop
services:
  first:
    image: shell:1
    volumes: ["%s:/data"]
  second:
    image: shell:1
    command: [sh, -c, "nc -ll -p 5000 -e sh -c 'while read n; do echo $$n >>/data/log; sync /data/log; echo $$n; done'"]
    expose: [5000]
    volumes: ["%s:/data"]
  app:
    image: app:1
volumes: {mirrored: {x-skein: {mirrored: true, size: 64M}}}
`

func TestUndoReturnsDirectoryAndVolumeToOneInstant(t *testing.T) {
	for name, mounts := range map[string][]any{"directory first": {"./data", "mirrored"}, "volume first": {"mirrored", "./data"}} {
		t.Run(name, func(t *testing.T) {
			l := startDirectoryLab(t)
			(&snapshotLab{lab: l}).importShell(t)
			c := l.newBackedUpCheckout(fmt.Sprintf(mixedShop, mounts...))
			shell := func(service, script string) string {
				return l.skein("exec", "deploy/"+service, "-n", "shop", "--", "sh", "-c", script)
			}
			count := func(service string) int { return strings.Count(shell(service, "cat /data/log"), "\n") }
			expectOneInstant := func(least int) int {
				first := count("first")
				second := count("second")
				if second < least || first < second || first > second+1 {
					t.Fatalf("the services have counted to %d and %d, want one instant after %d", first, second, least)
				}
				return second
			}

			c.sh("mkdir data; " + applyInPlace)
			shell("first", strings.Replace(countInTurns, "nc db", "nc second", 1))
			beforeRelease := count("second")
			c.sh(updateApp)
			afterRelease := count("second")

			c.sh(undoToRelease + "1")
			if got := expectOneInstant(beforeRelease); got >= afterRelease {
				t.Errorf("the undo has returned to the count %d, want less than %d", got, afterRelease)
			}

			c.sh(undoToRelease + "2")
			expectOneInstant(afterRelease)
		})
	}
}
