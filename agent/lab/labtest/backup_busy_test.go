//go:build lab

package labtest

import (
	"encoding/json"
	"flag"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"time"

	v1 "github.com/google/go-containerregistry/pkg/v1"
	"github.com/google/go-containerregistry/pkg/v1/empty"
	"golang.org/x/sys/unix"

	"github.com/skein-dev/skein/internal/backup/clusterbackup"
	"github.com/skein-dev/skein/runtime/volume/mirror/undo"
)

var busyMB = flag.Int("busy-mb", 200, "size of the files in TestBackupOfBusyMirroredVolume")

// busyWriter changes all files of its claim in turn. The arguments are the sizes of the claim and of
// the files, in MB.
const busyWriter = `
apiVersion: v1
kind: PersistentVolumeClaim
metadata: {name: data}
spec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: %dM}}}
---
apiVersion: apps/v1
kind: Deployment
metadata: {name: writer}
spec:
  strategy: {type: Recreate}
  selector: {matchLabels: {app: writer}}
  template:
    metadata: {labels: {app: writer}}
    spec:
      volumes: [{name: data, persistentVolumeClaim: {claimName: data}}]
      containers: [{name: main, image: "filewriter:1", args: [-mb, "%d"], volumeMounts: [{name: data, mountPath: /data}]}]
`

// fileWriterImage returns the archive of the image filewriter:1.
func fileWriterImage(t *testing.T) string {
	t.Helper()
	program := filepath.Join(t.TempDir(), "filewriter")
	build := exec.CommandContext(t.Context(), "go", "build", "-trimpath", "-buildvcs=false", "-o", program, "../../agenttest/bench/filewriter")
	build.Env = append(os.Environ(), "CGO_ENABLED=0")
	if out, err := build.CombinedOutput(); err != nil {
		t.Fatalf("build filewriter: %v\n%s", err, out)
	}

	layer := guideLayer(t, map[string]string{"filewriter": program})
	return saveGuideImage(t, "filewriter:1", empty.Image, layer, v1.Config{Entrypoint: []string{"/filewriter"}})
}

// requireRoom ends a test that would leave the host less than 20 GB. A small test needs no more
// room than any other.
func (l *lab) requireRoom(megabytes int) {
	l.Helper()
	const smallMB, reserveMB = 1000, 20_000
	var disk unix.Statfs_t
	l.check(unix.Statfs(l.dir, &disk))

	free := int(int64(disk.Bavail) * disk.Bsize / 1e6)
	if megabytes > smallMB && free < megabytes+reserveMB {
		l.Fatalf("%s has %d MB free, but the test needs %d MB", l.dir, free, megabytes+reserveMB)
	}
}

// awaitWrite waits until the writer's last line has a format and a number above after, and returns
// that number.
func (l *lab) awaitWrite(format string, after int) (number int) {
	l.Helper()
	timeout := mirrorTimeout + time.Duration(*busyMB)*50*time.Millisecond // writes or reads all files
	l.await(timeout, "the writer to print "+format, func() string {
		got := l.try("logs", "deploy/writer", "--tail", "1", "--prefix=false")
		line := got.out + got.err
		if strings.Contains(line, "filewriter: ") {
			l.Fatal(line)
		}

		if _, err := fmt.Sscanf(got.out, format, &number); err != nil || number <= after {
			time.Sleep(time.Second) // the writer prints no more often
			return line + "."
		}
		return ""
	})
	return number
}

// undoFiles returns the files of the volume's snapshots, including those that are not listed.
func (v mirrored) undoFiles(nodes ...string) (files []string) {
	v.Helper()
	for _, node := range nodes {
		found, err := filepath.Glob(filepath.Join(v.copyDir(node), undo.FilePrefix+"[0-9a-f]*"))
		v.check(err)
		files = append(files, found...)
	}
	return files
}

func (v mirrored) awaitNoUndoFiles() {
	v.Helper()
	v.await(mirrorTimeout, "the snapshots of "+v.claim+" to be deleted", func() string {
		return strings.Join(v.undoFiles(threeNodes...), ", ")
	})
}

// expectPointInTime checks that a backup in a directory is neither incomplete nor marked as read
// from changing files.
func (b *backupLab) expectPointInTime(id string) {
	b.Helper()
	data, err := os.ReadFile(filepath.Join(b.destination, id, "backup.json"))
	b.check(err)
	var record clusterbackup.Record
	b.check(json.Unmarshal(data, &record))

	if len(record.Missing)+len(record.Unfrozen) > 0 {
		b.Errorf("backup %s lacks %q, and read %q while they changed", id, record.Missing, record.Unfrozen)
	}
}

// startBackup starts an incremental backup. The result is valid once exited is closed.
func (b *backupLab) startBackup() (process *os.Process, exited <-chan struct{}, got *result) {
	b.Helper()
	var out, errs strings.Builder
	cmd := b.command("skein", b.createArgs()...)
	cmd.Stdout = &out
	cmd.Stderr = &errs
	b.check(cmd.Start())
	b.Cleanup(func() { _ = cmd.Process.Kill() }) // fails if the command has exited

	got = new(result)
	done := make(chan struct{})
	go func() {
		defer close(done)
		_ = cmd.Wait() // the exit code reports a failure
		*got = result{out.String(), errs.String(), cmd.ProcessState.ExitCode()}
	}()
	return cmd.Process, done, got
}

// backUpWithoutFreeze creates a backup, and checks every few milliseconds that the writer can run.
func (b *backupLab) backUpWithoutFreeze() (id string) {
	b.Helper()
	pod := b.readyPod("writer")
	start := time.Now()
	_, exited, got := b.startBackup()
	for running := true; running; {
		if !b.canRun(pod.Spec.NodeName, string(pod.UID)) {
			b.Fatalf("the writer is frozen or stopped %v after the backup started", time.Since(start))
		}

		select {
		case <-exited:
			running = false
		case <-time.After(10 * time.Millisecond):
		}
	}
	if got.code != 0 {
		b.Fatalf("the backup failed: %s", got.failure())
	}

	id = strings.TrimSpace(got.out)
	b.Logf("backup %s took %v", id, time.Since(start).Round(time.Millisecond))
	b.expectPointInTime(id)
	return id
}

// Every file changes many times during each backup. The chapter "backup-files" of the benchmarks
// measures how long the same writer waits.
func TestBackupOfBusyMirroredVolume(t *testing.T) {
	const progress = "write %d,"
	b := &backupLab{destination: filepath.Join(t.TempDir(), "backups"), key: newBackupKey(t)}
	var (
		id            string // of the second backup, which shares most blocks with the first
		before, after int    // writes that ended before that backup started, and after it ended
	)

	passed := t.Run("backup", func(t *testing.T) { // the subtest's cleanup deletes the lab
		b.lab = startLab(t, 3)
		b.requireRoom(*busyMB * 21 / 10) // two copies, and the backups
		b.turnOnMirrorDefault()
		b.skein("image", "import", fileWriterImage(t))
		b.apply(fmt.Sprintf(busyWriter, *busyMB*11/10+100, *busyMB), "--timeout", "2m")
		b.awaitWrite(progress, 0)
		volume := b.mirrored("data")
		volume.expectThin()

		for range 2 {
			before = b.awaitWrite(progress, after)
			id = b.backUpWithoutFreeze()
			after = b.awaitWrite(progress, b.awaitWrite(progress, before))
			volume.awaitNoUndoFiles()
		}
	})
	if !passed {
		return
	}

	// The restored writer checks every byte of its files, and that they are from one point in time.
	b.lab = startLab(t, 1, "--node-prefix", "new")
	b.skein(b.restoreArgs(id)...)
	if got := b.awaitWrite("found write %d", 0); got < before || got > after {
		t.Errorf("the backup has the files after write %d, want a write from %d to %d", got, before, after)
	}
}
