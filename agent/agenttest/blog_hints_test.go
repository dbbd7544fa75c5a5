package agenttest

import (
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"filippo.io/age"
)

// These tests take a suggested command from the real output, run it as printed, and check the data.

var suggestion = regexp.MustCompile(`skein [^"\n]+`)

// paste runs the first command line that follows intro in output, and returns its output. The extra
// flags replace the answer to a question.
func (b *blog) paste(output, intro string, extra ...string) (result string) {
	b.test.Helper()
	for line := range strings.SplitSeq(b.suggested(output, intro), " && ") {
		result += b.expectExit(b.launchLine(line, extra...), 0) + "\n"
	}
	return result
}

// suggested returns the first command line that follows intro in output.
func (b *blog) suggested(output, intro string) string {
	b.test.Helper()
	_, rest, _ := strings.Cut(output, intro)
	line := suggestion.FindString(rest)
	if line == "" {
		b.test.Fatalf("no command follows %q", intro)
	}
	return line
}

// launchLine starts a command line as the owner.
func (b *blog) launchLine(line string, extra ...string) *command {
	b.test.Helper()
	words := strings.Fields(line)
	if words[1] != "--server" { // launch always passes that flag
		b.test.Fatalf("%q would reach the cluster of the current context", line)
	}
	return b.launch(b.owner, slices.Concat(words[3:], extra)...)
}

// pasteApply is paste in a directory with a version of the project. Parallel tests share their working
// directory, so -f stands for it. The file names another project than the blog.
func (b *blog) pasteApply(output, intro, version string, extra ...string) {
	b.test.Helper()
	b.expectText(output, "in the project's directory")
	b.paste(output, intro, slices.Concat(b.checkOut(b.owner, version)[2:], extra)...)
}

// followHint waits until the output of a command contains intro, and pastes the hint after it.
func (b *blog) followHint(intro string, args ...string) string {
	b.test.Helper()
	return b.paste(b.awaitOutput(intro, args...), intro)
}

// refused runs a command like manage. It must exit with code.
func (b *blog) refused(code int, args ...string) string {
	b.test.Helper()
	return b.expectExit(b.launch(b.owner, append(args, "-n", blogName)...), code)
}

// crashWhenBroken makes broken services exit, so that they fail before their deadline.
func (b *blog) crashWhenBroken() {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.crashes = true
}

// backupCommands returns the arguments that create and restore a cluster backup.
func (b *blog) backupCommands() (create, restore []string) {
	dir := filepath.Join(b.dir, "backups")
	key, err := age.GenerateX25519Identity()
	b.check(err)

	create = []string{"backup", "create", dir, "--recipient", key.Recipient().String()}
	restore = []string{"backup", "restore", dir, "--identity-file", b.writeFile("identity", key.String()), "--replace"}
	return create, restore
}

func (b *blog) volumeOf(claim string) string {
	output := b.manage("get", "pvc/"+claim, "-o", "jsonpath={.spec.volumeName}")
	return output[strings.LastIndex(output, "\n")+1:] // a warning about a lost node may precede it
}

func (b *blog) postIn(claim string) string {
	return filepath.Join(b.mirrors.dir(b.volumeOf(claim)), "post")
}

func (b *blog) store(claim, text string) {
	b.test.Helper()
	b.check(os.WriteFile(b.postIn(claim), []byte(text), 0o600))
}

func (b *blog) expectStored(claim, want string) {
	b.test.Helper()
	if got, err := os.ReadFile(b.postIn(claim)); string(got) != want {
		b.test.Errorf("claim %s has the post %q (%v), want %q", claim, got, err, want)
	}
}

func TestHintsOfUndo(t *testing.T) {
	inBlog(t, func(b *blog) {
		b.deploy("2")
		b.store("db", "newer")

		output := b.paste(b.manage("rollout", "undo"), "to return it too", "--yes")
		b.expectVersion("1")
		b.expectPost()

		output = b.paste(output, "to undo the undo", "--yes")
		b.expectStored("db", "newer")

		b.paste(output, "to delete that data")
		b.expectStored("db", "newer")

		b.deploy("3")
		refusal := b.expectExit(b.launch(b.owner, "rollout", "undo", "--data", "--to-revision", "4", "-n", blogName), exitFailed)
		b.paste(refusal, "to return only the code")
		b.expectVersion("1")
		b.expectStored("db", "newer")
	})
}

// undoBackAndForth undoes the database's switch from the claim db to db2, and then follows three hints.
func (b *blog) undoBackAndForth(subject ...string) {
	b.store("db2", "newer")
	output := b.manage(append([]string{"rollout", "undo", "--data", "--yes"}, subject...)...)
	b.store("db", "after the undo")

	for _, step := range []struct{ claim, post string }{{"db2", "newer"}, {"db", "after the undo"}, {"db2", "newer"}} {
		output = b.paste(output, "to undo the undo", "--yes")
		mounted := b.manage("get", "deploy/db", "-o", "jsonpath={.spec.template.spec.volumes[0].persistentVolumeClaim.claimName}")
		if mounted != step.claim {
			b.test.Fatalf("the database mounts %s, want %s", mounted, step.claim)
		}
		b.expectStored(step.claim, step.post)
	}
}

func TestHintUndoesTheUndoOfAReleaseWithNewVolumes(t *testing.T) {
	inBlog(t, func(b *blog) {
		b.override = `{services: {db: {volumes: ["db2:/data"]}, worker: {volumes: !reset []}}, volumes: {db2: {}}}`
		b.expectExit(b.launchApply(b.owner, "2"), 0)
		b.undoBackAndForth()
	})
}

// afterRelease is long enough that the next rollout does not count as a part of the last release.
const afterRelease = 10 * time.Second

func TestHintUndoesTheUndoOfARevisionWithANewVolume(t *testing.T) {
	inBlog(t, func(b *blog) {
		b.pass(afterRelease)
		b.manage("create", "pvc", "db2")
		b.manage("patch", "deploy/db", "--type", "json", "--patch",
			`[{"op": "replace", "path": "/spec/template/spec/volumes/0/persistentVolumeClaim/claimName", "value": "db2"}]`)

		// An empty volume gets no snapshot, so only the second switch can be undone with its data.
		refusal := b.expectExit(b.launch(b.owner, "rollout", "undo", "deploy/db", "--data", "-n", blogName), exitFailed)
		b.paste(refusal, "to return only the code")
		b.expectPost()
		b.manage("rollout", "undo", "deploy/db")
		b.undoBackAndForth("deploy/db")
	})
}

func TestHintOfFailedReleaseKeepsItsMeaning(t *testing.T) {
	inBlog(t, func(b *blog) {
		b.source.Files["conf.d/site"] = flawMark + shopWeb
		failure := b.expectExit(b.launchApply(b.owner, "2"), exitPending, "sets aside all later writes")
		b.store("db", "damaged")

		b.source.Files["conf.d/site"] = "0"
		b.deploy("3")
		b.deploy("4")

		b.paste(failure, "to return to the earlier code and data", "--yes")
		b.expectVersion("1")
		b.expectPost()
	})
}

func TestHintOfFailedRevision(t *testing.T) {
	inBlog(t, func(b *blog) {
		b.pass(afterRelease)
		b.expectExit(b.launch(b.owner, "set", "image", "deploy/db", "db=registry.test/"+b.newTag("db", flawMark+shopDB), "-n", blogName), exitPending)
		b.store("db", "damaged")

		output := b.paste(b.run(b.owner, "status"), "to return to the earlier code and data", "--yes")
		b.expectPost()

		b.paste(output, "to undo the undo", "--yes", "--no-wait")
		b.pass(10 * time.Second)
		b.expectStored("db", "damaged")
	})
}

func TestHintsOfRevert(t *testing.T) {
	inBlog(t, func(b *blog) {
		snapshot, _, _ := strings.Cut(b.manage("volume", "snapshot", "db", "--quiet"), "\n")
		b.store("db", "newer")
		output := b.manage("volume", "revert", "db", snapshot, "--yes")
		b.expectPost()

		output = b.paste(output, "to undo the revert", "--yes")
		b.expectStored("db", "newer")

		b.paste(output, "to delete that data")
		b.expectStored("db", "newer")

		// The same hint does not delete what a later revert sets aside.
		b.pass(time.Second)
		later := b.manage("volume", "revert", "db", snapshot, "--yes")
		b.expectExit(b.launchLine(b.suggested(output, "to delete that data")), exitFailed)
		b.paste(later, "to undo the revert", "--yes")
		b.expectStored("db", "newer")
	})
}

func TestHintsRecoverDeletedData(t *testing.T) {
	inBlog(t, func(b *blog) {
		b.store("uploads", "photo")
		b.manage("scale", "deploy/db", "--replicas", "0")
		volume := b.manage("get", "pvc/db", "-o", "jsonpath={.spec.volumeName}")
		recoverWith := func(output, intro string) {
			b.test.Helper()
			b.pass(time.Second)
			b.paste(output, intro)
			b.expectPost()
		}

		recoverWith(b.manage("volume", "rm", "db"), "recover it")
		recoverWith(b.manage("delete", "pvc/db"), "recover it")

		b.manage("volume", "rm", "db")
		recoverWith(b.manage("volume", "describe", "db"), "Kept:")

		b.manage("volume", "rm", "db")
		recoverWith(b.expectExit(b.launch(b.owner, "volume", "undelete", "db"), exitFailed), "to recover the claim")

		b.paste(b.expectExit(b.launch(b.owner, "delete", "pv/"+volume), exitFailed), "delete the claim first")
		b.pass(time.Second)
		recoverWith(b.run(b.owner, "delete", "pv/"+volume), "recover it")

		recoverWith(b.run(b.owner, "delete", "namespace", blogName), "recover it")
		b.expectStored("uploads", "photo")
	})
}

func TestHintsSwitchBetweenVolumes(t *testing.T) {
	inBlog(t, func(b *blog) {
		file := filepath.Join(b.dir, "db.backup")
		b.manage("volume", "backup", "db", file)
		b.store("db", "newer")
		output := b.manage("volume", "restore", "db", file, "--replace")
		b.expectPost()

		b.manage("scale", "deploy/db", "--replicas", "0")
		b.paste(output, "to undo the restore")
		b.expectStored("db", "newer")

		b.paste(b.expectExit(b.launch(b.owner, "volume", "undelete", "db", "-n", blogName), exitFailed), "to switch to the older data")
		b.expectPost()
	})
}

func TestHintUndoesRestoreOfClusterBackup(t *testing.T) {
	inBlog(t, func(b *blog) {
		create, restore := b.backupCommands()
		b.manage(create...)
		b.store("db", "newer")
		output := b.manage(restore...)
		b.expectPost()

		b.paste(output, "to switch back")
		b.pass(10 * time.Second)
		b.expectStored("db", "newer")
		b.expectVersion("1")
	})
}

func TestHintStartsWithAnEmptyVolume(t *testing.T) {
	inBlog(t, func(b *blog) {
		b.manage("scale", "deploy/db", "--replicas", "0")
		b.manage("delete", "pvc/db")
		b.pass(time.Second)
		warning := b.expectExit(b.launchApply(b.owner, "1"), 0, "stop its Pods")

		b.manage("scale", "deploy/db", "--replicas", "0")
		removal := b.paste(warning, "to start empty")
		b.deploy("1")
		b.expectStored("db", "")

		b.manage("scale", "deploy/db", "--replicas", "0")
		b.manage("volume", "rm", "db")
		b.pass(time.Second)
		b.paste(b.paste(removal, "recover it"), "to use the previous volume")
		b.expectPost()
	})
}

func TestHintOfUnfinishedRelease(t *testing.T) {
	inBlog(t, func(b *blog) {
		apply := b.releaseHalfway(blogMigration)
		b.run(b.owner, "token", "revoke", b.tokenID(b.ci))
		b.finish(apply)
		b.finish(b.follow(b.owner))
		b.store("db", "newer")

		b.paste(b.run(b.owner, "status"), "apply it again, or run")
		b.expectVersion("1")
		b.expectStored("db", "newer")
	})
}

// launchAs applies version 1 under another project name.
func (b *blog) launchAs(user shopUser, project string, flags ...string) *command {
	files := b.checkOut(user, "1")[2:]
	return b.launch(user, slices.Concat([]string{"apply", "-p", project}, files, flags)...)
}

func TestHintFreesTheNameOfAPreview(t *testing.T) {
	inBlog(t, func(b *blog) {
		b.expectExit(b.launchAs(b.owner, "staging"), 0)
		b.run(b.owner, "delete", "namespace", "staging")
		b.pass(time.Second)

		b.paste(b.expectExit(b.launchAs(b.owner, "staging", "--data-from", blogName), exitFailed), "permanently delete that data")
		b.expectExit(b.launchAs(b.owner, "staging", "--data-from", blogName), 0)
		b.expectPost()
	})
}

func TestProjectOverAPreviewEndsTheRightsOfItsToken(t *testing.T) {
	inBlog(t, func(b *blog) {
		const name = blogName + "-api"
		b.expectExit(b.launchAs(b.ci, name, "--data-from", blogName, "--ttl", "1h"), 0)
		b.expectExit(b.launchAs(b.ci, name), 0)
		b.expectExit(b.launchAs(b.owner, name, "--data-from", blogName), 0)
		b.expectExit(b.launchAs(b.owner, name, "--dry-run"), 0, "lose their rights")
		b.run(b.ci, "get", "secrets", "-n", name)

		b.expectExit(b.launchAs(b.owner, name), 0, "lose their rights", "does not expire")
		b.expectExit(b.launch(b.ci, "get", "secrets", "-n", name), exitDenied)
		b.expectExit(b.launchAs(b.ci, name, "--data-from", blogName), exitDenied)
	})
}

func TestMirrorAllCancelsAConversionToADirectory(t *testing.T) {
	inBlog(t, func(b *blog) {
		b.manage("volume", "mirror", "db", "--off", "--no-wait")
		b.manage("volume", "mirror", "--all")
		b.pass(2 * time.Second)
		b.expectText(b.manage("events"), "a user requested the opposite")
	})
}
