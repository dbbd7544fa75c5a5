//go:build long

package agenttest

import (
	"fmt"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/skein-dev/skein/agent/object/storage"
)

func TestHintMovesAVolumeInsteadOfAFailover(t *testing.T) {
	t.Parallel()
	for name, kind := range map[string]string{"directory": asDirectory, "mirror": asMirror} {
		t.Run(name, func(t *testing.T) {
			inNotes(t, kind, func(n notes) {
				n.addNote()
				n.paste(n.refused(exitFailed, "volume", "failover", "notes"), "hint:")
				n.expectNotes(n.second, 2)
			})
		})
	}
}

func TestHintMovesAVolumeToItsSnapshot(t *testing.T) {
	inNotes(t, asMirror, func(n notes) {
		n.manage("volume", "snapshot", "notes", "--name", "first")
		n.addNote()
		n.alterCopy(n.home, func(c *mirrorCopy) { c.deleteSnapshot(c.snapshots[0].ID) })
		n.pass(10 * time.Second)

		n.paste(n.refused(exitFailed, "volume", "revert", "notes", "first", "--yes"), "hint:")
		n.expectNotes(n.second, 2)
		n.manage("volume", "revert", "notes", "first", "--yes")
		n.expectNotes(n.second, 1)
	})
}

func TestHintMovesAVolumeToARestoredOne(t *testing.T) {
	inNotes(t, asDirectory, func(n notes) {
		n.runAtHome("index", asDirectory)
		n.writeTo("index") // the cluster checks that the claims of one Pod have equally many writes
		file := n.backUpPost("index", "saved")
		n.manage(runArgs("search", "notes:/data", "index:/index")...)

		output := n.manage("volume", "restore", "index", file, "--replace", "--node", n.second.Name, "--no-wait")
		n.pass(2 * time.Second)
		n.writeTo("index") // a backup has only the files

		n.paste(output, "restore it too")
		n.awaitService("search")
		n.expectNotes(n.second, 1)
		n.expectStored("index", "saved")
	})
}

// queueOnDirectories writes the manifest of a StatefulSet, and returns its path.
func (b *blog) queueOnDirectories(replicas int) string {
	return b.writeFile("queue.yaml", strings.NewReplacer(
		"{name: data}", `{name: data, annotations: {skein.dev/mirrored: "false"}}`,
		"selector:", fmt.Sprintf("replicas: %d, selector:", replicas),
	).Replace(blogQueue))
}

func TestHintMovesAVolumeThatARebalanceSkips(t *testing.T) {
	inNotes(t, asDirectory, func(n notes) {
		n.manageAtHome("apply", "-f", n.queueOnDirectories(2))

		n.followHint("would have to be copied", "rebalance", "sts/queue")
		n.expectText(n.manage("get", "pod/queue-1", "-o", "wide"), n.second.Name, "Running")
		n.expectNotes(n.home, 1)
	})
}

func TestHintMovesAVolumeForAStuckUpdate(t *testing.T) {
	inNotes(t, asDirectory, func(n notes) {
		n.manageAtHome("apply", "-f", n.queueOnDirectories(1))
		n.manageAtHome(append(runArgs("large"), "--memory", "10Gi")...)
		n.manage("patch", "sts/queue", "--no-wait", "--type", "json", "--patch",
			`[{"op": "add", "path": "/spec/template/spec/containers/0/resources", "value": {"requests": {"memory": "10Gi"}}}]`)

		advice := n.awaitOutput("To move its data", "explain", "sts/queue")
		n.paste(strings.ReplaceAll(advice, "queue-N", "queue-0"), "To move its data")
		n.manage("rollout", "status", "-w", "sts/queue")
		n.expectNotes(n.home, 1)
	})
}

func TestHintsMirrorADirectory(t *testing.T) {
	t.Parallel()
	useWithMirror := func(n notes) { n.manage(runArgs("search", "notes:/data", "index:/index"+asMirror)...) }

	for name, follow := range map[string]func(notes){
		"run": func(n notes) { n.paste(n.refused(exitFailed, runArgs("search", "notes:/data"+asMirror)...), "hint:") },
		"cp": func(n notes) {
			n.paste(n.refused(exitFailed, "cp", "notes@first:.", filepath.Join(n.dir, "files")), "hint:")
		},
		"all": func(n notes) {
			n.manage("annotate", "pvc/notes", "skein.dev/mirrored-")
			n.paste(n.expectExit(n.launch(n.owner, "volume", "mirror", "-A"), exitUsage), "hint:")
		},
		"survival": func(n notes) {
			manifest := n.queueManifest("Deployment", "persistentVolumeClaim: {claimName: notes}")
			n.paste(n.manage("apply", "-f", manifest), "would not survive")
		},
		"snapshot": func(n notes) {
			useWithMirror(n)
			n.paste(n.manage("volume", "snapshot", "index"), "leaves out")
		},
		"status": func(n notes) {
			useWithMirror(n)
			n.paste(n.awaitStatus("which is not mirrored"), "which is not mirrored")
		},
		"reused data": func(n notes) {
			n.manage("delete", "deploy/notes")
			n.manage("delete", "pvc/notes")
			n.pass(time.Second)
			n.paste(n.manage(runArgs("notes", "notes:/data"+asMirror)...), "that data is in a directory")
		},
	} {
		t.Run(name, func(t *testing.T) {
			inNotes(t, asDirectory, func(n notes) {
				follow(n)
				n.expectMirrored()
			})
		})
	}
}

func TestHintMirrorsAVolumeThatHadNoRoom(t *testing.T) {
	inBlog(t, func(b *blog) {
		n := notes{blog: b, home: b.machines[0]}
		b.fillDisks(mirrorDiskSize / 100 * 99)
		b.manage("run", "notes", "--image", "registry.test/db:1", "--volume", "notes:/data")
		n.addNote()
		b.fillDisks(0)

		b.followHint("To convert it", "explain", "pvc/notes")
		n.expectMirrored()
	})
}

func (b *blog) fillDisks(bytes int64) {
	b.mirrors.diskUsed.Store(bytes)
	b.pass(2 * mirrorReportInterval)
}

func TestHintsDeleteOnlyTheNamedSnapshot(t *testing.T) {
	inBlog(t, func(b *blog) {
		take := func(name string) []string { return []string{"volume", "snapshot", "db", "--name", name} }
		b.manage(take("kept")...)
		b.store("db", "newer")
		b.manage(take("spare")...)

		for _, args := range [][]string{take("spare"), {"volume", "mirror", "db", "--off"}} {
			b.paste(fillIn(b.refused(exitFailed, args...), "NAME", "spare"), "delete a snapshot")
			b.manage(take("spare")...)
		}

		for i := 2; i < storage.MaxSnapshots; i++ {
			b.manage(take(fmt.Sprint("extra-", i))...)
		}
		b.paste(fillIn(b.refused(exitFailed, take("last")...), "NAME", "spare"), "which is the limit")
		b.manage(take("last")...)

		b.expectStored("db", "newer")
		b.manage("volume", "revert", "db", "kept", "--yes")
		b.expectPost()
	})
}
