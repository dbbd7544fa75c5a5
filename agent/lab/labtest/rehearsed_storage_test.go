//go:build lab

package labtest

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	v1 "github.com/google/go-containerregistry/pkg/v1"
	"github.com/google/go-containerregistry/pkg/v1/empty"
)

// "make lab-rehearsals" runs the tests whose names begin with TestRehearsal or TestGitea.

// siteDirectory returns a host directory with a front page, and a log with the line "old".
func (l *lab) siteDirectory() string {
	return l.writeProjectFiles(map[string]string{"index.html": "welcome\n", "log": "old\n"})
}

func TestRehearsalProtectsDirectories(t *testing.T) {
	l := startScriptLab(t, 1)
	dir := l.siteDirectory()
	app := l.scriptedProject("app", dir+":/data", "directory:/directory", "mirrored:/mirrored")
	app.deploy("true")
	app.shell("echo old | tee /directory/log /mirrored/log")

	expectIdentical := l.recordTree(dir)
	app.trial("rm -f /data/* /directory/log /mirrored/log; chown 7 /data; echo destroyed; exit 1",
		applyUndone, "destroyed", "no acknowledged write was lost")
	expectIdentical()

	app.trial("echo migrated | tee -a /data/log /directory/log /mirrored/log", applyPassed)
	app.shell("cat /directory/log /mirrored/log >/data/volumes")
	l.expectHostFile(dir+"/log", "old migrated")
	l.expectHostFile(dir+"/volumes", "old migrated old migrated")
}

func TestRehearsalThatFillsTheDisk(t *testing.T) {
	l := startScriptLab(t, 1, "--disk", "1G")
	dir := l.siteDirectory()
	app := l.scriptedProject("app", dir+":/data")
	app.deploy("true")

	expectIdentical := l.recordTree(dir)
	app.trial("rm -f /data/log; dd if=/dev/zero of=/data/bulk bs=1M count=1100", applyUndone, "node n1", "no room")
	expectIdentical()
	app.awaitFile("log", "old")
	contains(l, "status", l.try("status").out, "the trial of project app was aborted")

	app.trial("dd if=/dev/zero of=/data/bulk bs=1M count=100; echo migrated >>/data/log", applyPassed)
	l.expectHostFile(dir+"/log", "old migrated")
}

func TestRehearsalKeepsWritesOfAnotherProject(t *testing.T) {
	l := startScriptLab(t, 1)
	dir := l.siteDirectory()
	gates := t.TempDir()
	app := l.scriptedProject("app", dir+":/data", gates+":/gates:ro")
	app.deploy("true")
	other := l.scriptedProject("other", dir+":/data")
	other.deploy("true")

	for _, version := range []struct {
		name, end     string
		code          int
		during, after string // the log
	}{
		{"bad", "exit 1", applyUndone, "old other", "old other"},
		{"good", "true", applyPassed, "old other other", "old other other good"},
	} {
		script := "echo NAME >>/data/log; echo wrote NAME; until [ -e /gates/NAME ]; do sleep 0.2; done; " + version.end
		finish := l.startSkein(app.applyArgs(strings.ReplaceAll(script, "NAME", version.name), "--trial")...)
		l.awaitServiceLog("app", "app", "wrote "+version.name)

		other.shell("echo other | tee -a /data/log /data/during-" + version.name)
		other.awaitFile("log", version.during)
		l.check(os.WriteFile(filepath.Join(gates, version.name), nil, 0o600))
		finish(version.code)

		app.awaitFile("during-"+version.name, "other")
		l.expectHostFile(dir+"/log", version.after)
	}
}

func TestRehearsalIsRefusedWhileAnotherProjectHoldsALock(t *testing.T) {
	l := startLab(t, 1)
	programs := hostPrograms(t, "busybox", "flock")
	programs["bin/sh"] = programs["bin/busybox"]
	l.skein("image", "push", "box:1", "-f", saveGuideImage(t, "box:1", empty.Image, guideLayer(t, programs), v1.Config{Env: []string{"PATH=/bin"}}))

	dir := l.siteDirectory()
	app := l.scriptedProject("app", dir+":/data")
	app.deploy("exec 9>/data/own.lock; /bin/flock 9")
	other := l.scriptedProject("other", dir+":/data")
	other.deploy("exec 9>/data/other.lock; /bin/flock 9")
	other.awaitFile("log", "old")
	app.expectRefusal("holds a lock on " + dir + "/other.lock")

	l.skein("delete", "namespace", "other")
	app.trial("echo migrated >>/data/log", applyPassed)
	l.expectHostFile(dir+"/log", "old migrated")
}

// The mounted path is itself a link. Links in it lead to another mount, and to a directory that only the
// host has.
func TestRehearsalWithSymbolicLinks(t *testing.T) {
	l := startScriptLab(t, 1)
	root := l.writeProjectFiles(map[string]string{"disk/index.html": "welcome", "media/log": "old\n", "private/log": "old\n"})
	for link, target := range map[string]string{"data": "disk", "disk/media": "../media", "disk/private": root + "/private"} {
		l.check(os.Symlink(target, filepath.Join(root, link)))
	}
	app := l.scriptedProject("app", root+"/data:/data", root+"/media:/media")
	app.deploy("true")

	// Discarding the rehearsal must not follow its new link either.
	script := "echo new >>/data/media/log; echo new >>/data/private/log || true; ln -sfn " + root + "/private /data/added"
	expectIdentical := l.recordTree(root)
	app.trial(script+"; echo linked; exit 1", applyUndone, "linked")
	expectIdentical()

	app.trial(script, applyPassed)
	l.expectHostFile(root+"/media/log", "old new")
	l.expectHostFile(root+"/private/log", "old")
}
