//go:build long

package agenttest

import (
	"path/filepath"
	"testing"
	"time"
)

func TestHintsLeadFromABackupToAFailover(t *testing.T) {
	inNotes(t, asDirectory, func(n notes) {
		n.lose(n.home)
		refusal := n.refused(exitFailed, "volume", "backup", "notes", filepath.Join(n.dir, "backup"))
		n.paste(n.pasteRefused(refusal, "to list the replicas"), "hint:")
		n.expectNotes(n.second, 1)
	})
}

func TestHintForcesAFailoverOfInconsistentClaims(t *testing.T) {
	inNotes(t, asDirectory, func(n notes) {
		n.runAtHome("index", asDirectory)
		n.manage("volume", "copy", "index")
		n.lose(n.second)
		n.manage(runArgs("search", "notes:/data", "index:/index")...)
		n.addNote()
		n.loseHomeAfterSecond()

		refusal := n.refused(exitFailed, "volume", "failover", "notes", "--node-is-off")
		n.expectText(refusal, "may be inconsistent")
		n.paste(refusal, "hint:")
		n.expectNotes(n.second, 1)
		n.awaitService("search")

		n.Start(n.home)
		n.awaitStatus("blog/notes failed over to a replica, and node " + n.home.Name + " still has the data")
	})
}

func TestHintsReturnToTheDataOfAnEarlierOwner(t *testing.T) {
	t.Parallel()
	for name, follow := range map[string]func(notes){
		"status":   func(n notes) { n.paste(n.awaitStatus("to switch to that data"), "still has the data") },
		"failover": func(n notes) { n.paste(n.refused(exitFailed, "volume", "failover", "notes"), "); run") },
		"preview": func(n notes) {
			n.paste(n.refused(exitFailed, "volume", "failover", "notes", "--remains", n.home.Name), "hint:")
		},
	} {
		t.Run(name, func(t *testing.T) {
			inNotes(t, asDirectory, func(n notes) {
				n.addNote()
				n.lose(n.home)
				n.manage("volume", "failover", "notes", "--node-is-off")
				n.expectNotes(n.second, 1)
				n.manage("annotate", "pvc/notes", "skein.dev/copies=0")
				n.Start(n.home)
				n.awaitStatus("still has the data")
				n.pass(10 * time.Second)
				n.lose(n.second)

				follow(n)
				n.expectNotes(n.home, 2)
			})
		})
	}
}

func TestHintsContinueWithARestoredDisk(t *testing.T) {
	t.Parallel()
	for name, follow := range map[string]func(notes){
		"status":   func(n notes) { n.paste(n.awaitStatus("to continue with older data"), "restored to an earlier state") },
		"failover": func(n notes) { n.paste(n.refused(exitFailed, "volume", "failover", "notes"), "hint:") },
	} {
		t.Run(name, func(t *testing.T) {
			inNotes(t, asMirror, func(n notes) {
				n.lose(n.second)
				n.cutPower(n.home)
				n.alterCopy(n.home, func(c *mirrorCopy) { c.restored = true })
				n.Start(n.home)
				n.pass(untilLost)

				follow(n)
				n.expectNotes(n.home, 1)
			})
		})
	}
}

func TestHintsSaveTheDataOfAReadOnlyDisk(t *testing.T) {
	inNotes(t, asDirectory, func(n notes) {
		n.addNote()
		n.home.disk.ReadOnly()
		advice := n.awaitOutput("is read-only", "volume", "failover", "notes")

		n.paste(advice, "is read-only")
		n.lose(n.home)
		n.paste(advice, "power off node")
		n.expectNotes(n.second, 2)
	})
}

func TestHintLeavesADiskThatHangs(t *testing.T) {
	inNotes(t, asDirectory, func(n notes) {
		n.home.disk.Hang()
		n.pass(time.Minute)
		advice := n.awaitOutput("power off node", "volume", "failover", "notes")

		n.lose(n.home)
		n.paste(advice, "power off node")
		n.expectNotes(n.second, 1)
	})
}

// addVoter adds a node that takes the vote of a lost one, so that another node can be removed.
func (b *blog) addVoter() {
	m := b.add(99, b.dir)
	b.equip(m)
	b.Start(m)
	b.await("the new node votes", func() string {
		if !b.isVoter(m) {
			return "it does not"
		}
		return ""
	})
}

func TestHintRescuesAnOrphanedReplica(t *testing.T) {
	t.Parallel()
	for name, kind := range map[string]string{"directory": asDirectory, "stale mirror": asMirror} {
		t.Run(name, func(t *testing.T) {
			inNotes(t, kind, func(n notes) {
				n.lose(n.second)
				n.loseHomeAfterSecond()
				n.addVoter()
				n.pass(10 * time.Second)
				n.depose(n.second)

				refusal := n.refused(exitUnsafe, "node", "rm", n.second.Name, "--force")
				if kind == asMirror {
					n.expectText(refusal, "shows how to continue")
					refusal = n.pasteRefused(refusal, "hint:")
				}
				n.paste(refusal, "hint:")
				n.expectNotes(n.second, 1)
			})
		})
	}
}

func TestHintContinuesAPausedResync(t *testing.T) {
	inNotes(t, asMirror, func(n notes) {
		n.manage("volume", "snapshot", "notes", "--name", "first")
		n.lose(n.second)
		n.addNote()
		n.alterCopy(n.second, func(c *mirrorCopy) { c.resyncPaused = true })
		n.Start(n.second)

		n.paste(n.awaitStatus("to continue without one"), "free some space there")
		n.await("the mirrors are in sync", n.mirrorsInSync)
		n.lose(n.home)
		n.expectNotes(n.second, 2)

		n.manage("volume", "revert", "notes", "first", "--yes")
		n.expectNotes(n.second, 1)
	})
}
