//go:build long

package agenttest

import (
	"errors"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/skein-dev/skein/agent"
)

func TestHintsLeadThroughTheRemovalOfARunningNode(t *testing.T) {
	inNotes(t, asDirectory, func(n notes) {
		n.addNote()
		removal := n.suggested(n.refused(exitUsage, "delete", "node/"+n.home.Name), "hint:")
		n.expectExit(n.launchLine(removal), exitUnsafe)

		n.paste(n.expectExit(n.launchLine(removal, "--force"), exitUnsafe, "newer data"), "hint:")
		n.expectExit(n.launchLine(removal), 0)
		n.expectNotes(n.second, 2)
	})
}

func TestHintFailsOverAfterARemovalWithVolumes(t *testing.T) {
	inNotes(t, asDirectory, func(n notes) {
		n.addNote()
		n.expectText(n.refused(exitUnsafe, "node", "rm", n.home.Name, "--force"), "pass --volumes to discard it and keep only the older replicas")
		output := n.manage("node", "rm", n.home.Name, "--force", "--volumes")
		n.cutPower(n.home)

		n.paste(output, "fail over blog/notes")
		n.expectNotes(n.second, 1)
	})
}

func TestHintDiscardsOnlyTheDataOfALostNode(t *testing.T) {
	inNotes(t, asDirectory, func(n notes) {
		n.runAtHome("cache", asDirectory)
		n.manage("annotate", "pvc/cache", "skein.dev/copies=0")
		n.lose(n.home)
		n.expectText(n.refused(exitUnsafe, "node", "rm", n.home.Name), "blog/cache", "pass --volumes")

		output := n.manage("node", "rm", n.home.Name, "--volumes")
		n.expectText(output, "blog/cache is lost")
		n.paste(output, "fail over blog/notes")
		n.expectNotes(n.second, 1)
	})
}

func TestHintsRecoverADeletedClaimBeforeARemoval(t *testing.T) {
	inNotes(t, asDirectory, func(n notes) {
		n.manage("annotate", "pvc/notes", "skein.dev/copies=0")
		n.manage("scale", "deploy/notes", "--replicas", "0")
		n.manage("volume", "rm", "notes")
		n.pass(5 * time.Second)
		refusal := func() string {
			return n.expectExit(n.launch(n.owner, "node", "rm", n.home.Name, "--force"), exitUnsafe)
		}

		n.paste(refusal(), "recover what you need")
		n.paste(refusal(), "hint:")
		n.manage("node", "rm", n.home.Name)
		n.manage("scale", "deploy/notes", "--replicas", "1")
		n.expectNotes(n.second, 1)
	})
}

// backUpPost stores a post in a directory volume, and returns the path of a backup.
func (b *blog) backUpPost(claim, text string) string {
	b.check(os.MkdirAll(filepath.Dir(b.postIn(claim)), 0o700))
	b.store(claim, text)

	file := filepath.Join(b.dir, claim+".backup")
	b.manage("volume", "backup", claim, file)
	return file
}

func TestHintsStartAPodWithRestoredData(t *testing.T) {
	t.Parallel()
	for name, follow := range map[string]func(n notes, restore []string){
		"lost before the restore": func(n notes, restore []string) {
			n.lose(n.home)
			n.paste(n.refused(exitUnsafe, restore...), "will stay off")
		},
		"lost after the restore": func(n notes, restore []string) {
			n.Kill(n.home)
			n.manage(append(restore, "--node", n.second.Name, "--no-wait")...)
			n.lose(n.home)
			n.paste(unwrap(n.manage("explain", "pod/queue-0")), "has been restored on another node")
		},
	} {
		t.Run(name, func(t *testing.T) {
			inNotes(t, asDirectory, func(n notes) {
				n.manage("apply", "-f", n.queueManifest("StatefulSet", "persistentVolumeClaim: {claimName: notes}"))
				file := n.backUpPost("notes", "saved")
				n.store("notes", "newer")

				follow(n, []string{"volume", "restore", "notes", file, "--replace"})
				n.awaitService("queue")
				n.expectStored("notes", "saved")
			})
		})
	}
}

// unwrap joins the lines of an output.
func unwrap(output string) string { return strings.Join(strings.Fields(output), " ") }

func TestHintReplacesAPodThatCannotBeFenced(t *testing.T) {
	inNotes(t, asMirror, func(n notes) {
		n.manageAtHome("apply", "--allow", "-f", n.queueManifest("StatefulSet", "nfs: {server: 192.0.2.1, path: /queue}"))
		n.lose(n.home)

		n.paste(n.refused(exitFailed, "delete", "pod/queue-0", "--force"), "can still write")
		n.awaitService("queue")
		n.expectNotes(n.second, 1)
	})
}

func TestHintRemovesThePodOfADaemonSet(t *testing.T) {
	inNotes(t, asMirror, func(n notes) {
		n.manage("apply", "-f", n.queueManifest("DaemonSet", "emptyDir: {}"))
		pod := n.manage("get", "pods", "-l", "app=queue", "--field-selector", "spec.nodeName="+n.home.Name, "-o", "name")
		n.lose(n.home)

		n.paste(unwrap(n.manage("explain", pod)), "will stay off")
		n.awaitOutput("not found", "get", pod)
		n.expectNotes(n.second, 1)
	})
}

func TestHintsLetAReinstalledHostJoin(t *testing.T) {
	t.Parallel()
	for name, initializes := range map[string]bool{"join": false, "init": true} {
		t.Run(name, func(t *testing.T) {
			inNotes(t, asDirectory, func(n notes) {
				n.lose(n.home)
				n.home.eraseVolumes()
				n.home.eraseSystem(1)
				n.equip(n.home)
				n.Start(n.home)
				err := n.exitError(n.home)
				if initializes {
					n.home.start(true, []string{n.spare.addr.String()}, "")
					err = n.exitError(n.home)
				}
				usage, ok := errors.AsType[*agent.UsageError](err)
				if !ok {
					n.test.Fatalf("the agent exited with %v, want a hint", err)
				}

				// An agent's hint cannot name the user's context.
				output := n.run(n.owner, strings.Fields(n.suggested(usage.Hint, "remove the old node"))[1:]...)
				n.Kill(n.home)
				n.Start(n.home)
				n.pass(10 * time.Second)
				n.expectText(n.manage("get", "node/"+n.home.Name), " Ready")

				n.paste(output, "fail over blog/notes")
				n.expectNotes(n.second, 1)
			})
		})
	}
}
