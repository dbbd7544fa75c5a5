//go:build long

package agenttest

import (
	"fmt"
	"path/filepath"
	"strings"
	"testing"
	"time"
)

// backUpVolume returns a file with the data of a claim.
func (b *blog) backUpVolume(claim string) string {
	file := filepath.Join(b.dir, claim+".backup")
	b.manage("volume", "backup", claim, file, "--only")
	return file
}

// loseVolumes restores a snapshot of the objects after some claims were deleted with their data, and
// returns the output of the restore.
func (b *blog) loseVolumes(claims ...string) string {
	file := filepath.Join(b.dir, "cluster.snap")
	b.run(b.owner, "snapshot", "save", file)
	b.run(b.owner, "down", "-p", blogName)
	b.manage(append([]string{"volume", "rm", "--now"}, claims...)...)
	time.Sleep(2 * time.Minute) // a periodic measurement confirms the deletion
	return b.run(b.owner, "snapshot", "restore", file, "--yes")
}

// expectRecovered checks that version 1 runs on the post and the photo.
func (b *blog) expectRecovered() {
	b.test.Helper()
	b.pass(20 * time.Second)
	b.expectVersion("1")
	b.expectPost()
	b.expectStored("uploads", "photo")
}

func TestHintsRestoreMissingVolumesFromFiles(t *testing.T) {
	inBlog(t, func(b *blog) {
		b.store("uploads", "photo")
		db := b.backUpVolume("db")
		uploads := b.backUpVolume("uploads")
		output := b.loseVolumes("db", "uploads")

		b.pasteFilled(b.awaitStatus("each from a file"), "each from a file", "CLAIM", "uploads", "FILE", uploads, "NAMESPACE", blogName)
		status := b.awaitStatus("has no data in this cluster")
		b.expectText(output, b.suggested(status, "has no data in this cluster"))
		b.pasteFilled(status, "has no data in this cluster", "FILE", db)
		b.expectRecovered()
	})
}

func TestHintDeletesAClaimWithoutAVolume(t *testing.T) {
	inBlog(t, func(b *blog) {
		create, _ := b.backupCommands()
		b.loseVolumes("uploads")

		b.paste(b.refused(exitFailed, create...), "restore its data, or")
		b.manage(create...)
		b.expectPost()
	})
}

func TestHintsOfABackupThatLacksAVolume(t *testing.T) {
	inBlog(t, func(b *blog) {
		b.store("uploads", "photo")
		file := b.backUpVolume("db")
		create, restore := b.backupCommands()
		b.loseVolumes("db")
		b.refused(exitFailed, append(create, "--incremental")...)

		// The claim gets a new volume, on which no container starts.
		b.run(b.owner, "down", "-p", blogName)
		b.manage("delete", "pvc/db")
		b.manage("create", "pvc", "db")
		b.manage("apply", "--no-wait", "-f", b.writeFile("visitor.yaml", strings.Replace(blogVisitor, "db:1", "missing:1", 1)))
		b.pass(5 * time.Second)

		refusal := b.awaitOutput("would start on an empty volume", restore...)
		b.manage("delete", "pod/visitor")
		b.paste(refusal, "stop its Pods")
		output := b.refused(exitFailed, restore...)
		b.pasteFilled(output, "if you have a volume backup", "FILE", file)
		b.expectRecovered()
	})
}

const (
	databaseKind = `{apiVersion: apiextensions.k8s.io/v1, kind: CustomResourceDefinition, metadata: {name: databases.example.com}, spec: {
  group: example.com, scope: Namespaced, names: {plural: databases, kind: Database},
  versions: [{name: v1, served: true, storage: true, schema: {openAPIV3Schema: {type: object}}}]}}`
	databaseMember = `
apiVersion: v1
kind: PersistentVolumeClaim
metadata: {name: %[1]s, ownerReferences: [%[2]s]}
spec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: 64Mi}}}
---
apiVersion: v1
kind: Pod
metadata: {name: %[1]s, ownerReferences: [%[2]s]}
spec:
  containers: [{name: member, image: "registry.test/db:1", volumeMounts: [{name: data, mountPath: /data}]}]
  volumes: [{name: data, persistentVolumeClaim: {claimName: %[1]s}}]`
)

func TestHintOfARestoreThatLacksAMemberOfACustomObject(t *testing.T) {
	inBlog(t, func(b *blog) {
		b.manage("apply", "-f", b.writeFile("kind.yaml", databaseKind))
		b.manage("apply", "-f", b.writeFile("main.yaml", `{apiVersion: example.com/v1, kind: Database, metadata: {name: main}}`))
		owner := fmt.Sprintf(`{apiVersion: example.com/v1, kind: Database, name: main, controller: true, uid: %q}`, b.fieldOf("database/main", ".metadata.uid"))
		addMember := func(name, post string) {
			b.manage("apply", "-f", b.writeFile("member.yaml", fmt.Sprintf(databaseMember, name, owner)))
			b.store(name, post)
		}

		addMember("main-1", "older")
		create, restore := b.backupCommands()
		b.manage(create...)
		b.store("main-1", "newer")
		addMember("main-2", "newer")

		b.followHint("could overwrite the restored data", restore...)
		b.awaitOutput("not found", "get", "pvc/main-2")
		b.manage(restore...)
		b.expectStored("main-1", "older")
		b.expectPost()

		b.manage("volume", "undelete", "main-2")
		b.expectStored("main-2", "newer")
	})
}

// interruptRestore backs up version 1, deploys version 2, and disconnects the client of a restore once
// that has stopped the worker. It returns the arguments of the restore.
func (b *blog) interruptRestore() []string {
	b.store("uploads", "photo")
	create, restore := b.backupCommands()
	b.manage(create...)
	b.deploy("2")
	b.store("db", "newer")
	b.store("uploads", "newer")

	cmd := b.launch(b.owner, append(restore, "-n", blogName)...)
	for len(b.containers(shopWorker)) > 0 && !cmd.exited() {
		b.pass(time.Millisecond)
	}
	b.net.PowerOff(cmd.host)
	cmd.interrupt() // the cluster does not see this
	b.pass(time.Minute)
	return restore
}

func TestHintRepeatsAnInterruptedRestore(t *testing.T) {
	inBlog(t, func(b *blog) {
		restore := b.interruptRestore()
		b.awaitOutput("was interrupted, run it again", "status")
		b.manage(restore...)
		b.expectRecovered()
	})
}

func TestHintsAbandonAnInterruptedRestore(t *testing.T) {
	inBlog(t, func(b *blog) {
		b.interruptRestore()
		status := b.awaitOutput("scaled to zero until a restore", "status")
		for _, hint := range strings.Split(status, "abandon it with")[1:] {
			b.paste(hint, "")
		}

		b.pass(20 * time.Second)
		b.expectVersion("2")
		b.expectStored("db", "newer")
		b.expectStored("uploads", "newer")
	})
}

func TestHintsOfBackupsInABucket(t *testing.T) {
	inBlog(t, func(b *blog) {
		b.override = `volumes: {db: {x-skein: {backup: {schedule: "@yearly", to: "s3://` + bucketName + `"}}}}`
		refusal := b.finish(b.launchApply(b.owner, "1")).output
		b.pasteFilled(refusal, "is needed for x-skein.backup", "ID=…", "ID=key", "KEY=…", "KEY=secret", "URL=…", "URL="+bucketEndpoint)
		b.deploy("1")

		b.manage("volume", "backup", "db")
		b.store("db", "newer")
		b.store("uploads", "photo")
		list := b.manage("volume", "backups", "db")
		_, rows, _ := strings.Cut(list, "STATUS\n")
		b.pasteFilled(list, "to restore a volume backup", "ID", strings.Fields(rows)[0])
		b.expectRecovered()
	})
}
