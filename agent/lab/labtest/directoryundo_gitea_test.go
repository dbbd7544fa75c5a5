//go:build lab && hosts

package labtest

import (
	"maps"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/skein-dev/skein/agent/object/release"
)

// The Compose files have no setting for snapshots.
func TestGiteaUpdateIsUndoneTwoReleasesLater(t *testing.T) {
	t.Setenv("UPDATE", "auto")
	f := openForge(t, "-f", forgeFiles+"undo.yaml")
	f.wikiAdmin("create", "--username", "author", "--email", "author@example.com", "--random-password")

	resume := f.hold(2)
	beforeUpdate := time.Now()
	f.publish(newGitea, "good")
	f.awaitPhase("forge", release.TrialClosing, release.TrialSaving, release.TrialStarting)
	expectOld := f.recordContent(f.data)
	resume()
	f.show("rollout", "status", "-n", "forge", "-w", "--timeout", updateTimeout.String())
	f.awaitVersion(newGitea)

	f.inForge("db", "psql", "-h", "localhost", "-U", "postgres", "-c", "delete from comment")
	f.inForge("gitea", "sh", "-c", "rm -r /data/data/attachments/*")
	f.wikiAdmin("delete", "--username", "author")

	t.Setenv("UPDATE", "off")
	f.show(f.applyArgs...)
	f.publish(newGitea, "good")
	f.show(append(slices.Clone(f.applyArgs), "--pull")...)
	f.awaitVersion(newGitea)

	// The programs do not start during a hold, so the files are as the undo finds or leaves them.
	resumeNew := f.hold(3)
	f.skein("delete", "pods", "--all", "-n", "forge", "--timeout", updateTimeout.String())
	expectNew := f.recordContent(f.data)

	f.undoWithData("1", f.hold(1), "1", expectOld)
	f.awaitVersion(oldGitea)
	f.expectItemsUntil(beforeUpdate)
	contains(f.lab, "the users in SQLite", f.wikiAdmin("list"), "author")

	f.undoWithData("4", resumeNew, "3", expectNew)
	f.awaitVersion(newGitea)
	if users := f.wikiAdmin("list"); strings.Contains(users, "author") {
		t.Errorf("SQLite still has the deleted user:\n%s", users)
	}
}

// A release without a trial takes its snapshots while the customer writes.
func TestGiteaReleaseIsUndoneWithMirroredAttachments(t *testing.T) {
	f := openForge(t, "-f", forgeFiles+"attachments.yaml")
	beforeRelease := time.Now()
	f.publish(newGitea, "good")
	f.show(append(slices.Clone(f.applyArgs), "--pull")...)
	f.awaitVersion(newGitea)
	afterRelease := time.Now()
	f.customer.awaitService(2)
	later := f.customer.uploads.filter(func(item customerItem) bool { return item.acknowledged() && item.sent.After(afterRelease) })

	f.show(forgeUndoArgs("1")...)
	f.awaitVersion(oldGitea)
	f.expectItemsUntil(beforeRelease)
	f.expectFileForEachAttachment()
	if f.customer.uploads.stored(forgeHost)[later[0].number] {
		t.Errorf("the undo has kept upload %d, which is newer than the release", later[0].number)
	}

	f.show(forgeUndoArgs("2")...)
	f.awaitVersion(newGitea)
	stored := f.customer.uploads.stored(forgeHost)
	if !stored[later[0].number] {
		t.Errorf("the second undo has returned the uploads %v, want %d too", slices.Sorted(maps.Keys(stored)), later[0].number)
	}
}

func forgeUndoArgs(number string) []string {
	return []string{"rollout", "undo", "-p", "forge", "--data", "--yes", "--to-revision", number, "--timeout", updateTimeout.String()}
}

// undoWithData returns to a release whose build is held. It calls check once a container of that has started.
func (f *forge) undoWithData(number string, resume func(), build string, check func()) {
	f.Helper()
	finish := f.startSkein(forgeUndoArgs(number)...)
	f.await(drillTimeout, "a container of build "+build, func() string {
		if got := f.try("exec", "-n", "forge", "deploy/db", "--", "printenv", "BUILD"); strings.TrimSpace(got.out) != build {
			return got.out + got.err + "."
		}
		return ""
	})

	check()
	resume()
	finish(0)
}

// expectItemsUntil checks that the forge has all comments and attachments that it had acknowledged by a time.
func (f *forge) expectItemsUntil(end time.Time) {
	f.Helper()
	for _, s := range f.customer.streams() {
		if missing := s.missing(forgeHost, end); len(missing) > 0 {
			f.Errorf("the undo has not returned %s", s.describe(missing))
		}
	}
}

// expectFileForEachAttachment fails if the database is newer than the volume with the files.
func (f *forge) expectFileForEachAttachment() {
	f.Helper()
	urls, err := listGitea(f.site, "/assets", "browser_download_url")
	f.check(err)
	intact, err := intactFiles(f.site, urls)
	f.check(err)
	if len(intact) != len(urls) {
		f.Errorf("the database lists %d attachments, but only %d have their file", len(urls), len(intact))
	}
}

func (f *forge) inForge(service string, command ...string) string {
	f.Helper()
	return f.skein(slices.Concat([]string{"exec", "-n", "forge", "deploy/" + service, "--"}, command)...)
}

// wikiAdmin manages the users of the Gitea with SQLite.
func (f *forge) wikiAdmin(args ...string) string {
	f.Helper()
	return f.skein(slices.Concat([]string{"exec", "--project-name", "forge", "--user", "www-data", "wiki", "gitea", "admin", "user"}, args)...)
}
