//go:build lab

package labtest

import (
	"crypto/rand"
	"fmt"
	"net/http"
	"path/filepath"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/johannesboyne/gofakes3"
	"github.com/johannesboyne/gofakes3/backend/s3mem"
)

// scheduledVolume is like releasedVolume, but the claim has a schedule.
var scheduledVolume = strings.Replace(releasedVolume, "annotations: {", `annotations: {skein.dev/backup: "@hourly", `, 1)

// A countingBucket is an S3 server that counts the requests that change it.
type countingBucket struct {
	http.Handler
	writes atomic.Int64
}

func (b *countingBucket) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	if r.Method != http.MethodGet && r.Method != http.MethodHead {
		b.writes.Add(1)
	}
	b.Handler.ServeHTTP(w, r)
}

// A new cluster backs itself up to the destination of a lost one, and is then restored from it.
func TestRestoreChoosesTheRightBackupAndLeavesTheBucketAlone(t *testing.T) {
	bucket := &countingBucket{Handler: gofakes3.New(s3mem.New(), gofakes3.WithLogger(gofakes3.DiscardLog()), gofakes3.WithAutoBucket(true)).Server()}
	destination := filepath.Join(t.TempDir(), "backups")
	key := newBackupKey(t)
	create := []string{"backup", "create", destination, "--incremental", "--recipient", key.recipient, "-q"}
	restore := func(flags ...string) []string {
		return append([]string{"backup", "restore", destination, "--identity-file", key.file, "--timeout", "2m"}, flags...)
	}

	var manifest, original string
	if !t.Run("original", func(t *testing.T) { // the subtest's cleanup deletes the lab
		l := startLab(t, 1)
		l.skein("image", "import", busyboxImage(t))
		manifest = fmt.Sprintf(scheduledVolume, l.serveToNodes(bucket), rand.Text())
		l.apply(manifest)
		l.skein("exec", "deploy/db", "--", "busybox", "sh", "-c", "echo saved >/data/orders")
		l.await(2*time.Minute, "the first volume backup", func() string {
			if got := l.try("volume", "backups", "data"); !strings.Contains(got.out, "\n20") {
				return "none listed: " + got.out + got.err
			}
			return ""
		})
		original = strings.TrimSpace(l.skein(create...))
	}) {
		return
	}

	l := startLab(t, 1, "--node-prefix", "new")
	l.serveToNodes(bucket)
	expectOrders := func(want string) {
		t.Helper()
		if got := l.skein("exec", l.readyPod("db").Name, "--", "busybox", "cat", "/data/orders"); got != want+"\n" {
			t.Fatalf("the volume has %q, want %q", got, want)
		}
	}

	l.skein(create...)
	l.expectError(2, "--from "+original, restore()...)

	writes := bucket.writes.Load()
	contains(l, "the restore", l.show(restore("--from", original)...), "several clusters", "backup resume volumes/default")
	expectOrders("saved")
	l.apply(manifest)
	l.expectError(1, "paused after a restore", "volume", "backup", "data")
	contains(l, "status", l.try("status").out, "volumes/default")
	time.Sleep(45 * time.Second) // the leader looks for due backups twice
	if n := bucket.writes.Load() - writes; n > 0 {
		t.Fatalf("the rehearsal sent %d writes to the original's bucket", n)
	}

	contains(l, "resume", l.show("backup", "resume"), "volumes/default resumed")
	l.await(2*time.Minute, "a volume backup after the resumption", func() string {
		if bucket.writes.Load() == writes {
			return "the bucket is unchanged"
		}
		return ""
	})

	// The printed command brings back the data that --replace has set aside.
	l.skein("exec", "deploy/db", "--", "busybox", "sh", "-c", "echo newer >/data/orders")
	out := l.show(restore("--from", original, "--replace")...)
	contains(l, "the replacement", out, "setting aside the current data of default/data", "newer than the backup")
	expectOrders("saved")
	_, undo, found := strings.Cut(out, "to switch back to the previous data in namespace default: ")
	if !found {
		t.Fatal("the restore printed no command to switch back")
	}
	undo, _, _ = strings.Cut(undo, "\n")
	for command := range strings.SplitSeq(undo, " && ") {
		l.show(strings.Fields(command)[1:]...)
	}
	expectOrders("newer")

	// The restored cluster may delete the original's claims.
	l.skein("scale", "deployment/db", "--replicas", "0")
	l.skein("volume", "rm", "data")
	l.skein(create...)
	contains(l, "a later restore", l.show(restore("--dry-run")...), "was restored from this one")
}

func TestIncompleteBackupIsCompletedWithThePrintedCommand(t *testing.T) {
	const claimWithoutVolume = `{apiVersion: v1, kind: PersistentVolumeClaim, metadata: {name: data},
  spec: {volumeName: pvc-gone, accessModes: [ReadWriteOnce], resources: {requests: {storage: 100Mi}}}}`
	destination := filepath.Join(t.TempDir(), "backups")
	key := newBackupKey(t)
	create := []string{"backup", "create", destination, "--incremental", "--recipient", key.recipient, "-q"}

	l := startLab(t, 1)
	l.skein("image", "import", busyboxImage(t))
	l.apply(fmt.Sprintf(releasedVolume, "http://unused.invalid", rand.Text()))
	l.skein("exec", "deploy/db", "--", "busybox", "sh", "-c", "echo saved >/data/orders")
	complete := strings.TrimSpace(l.skein(create...))

	l.skein("scale", "deployment/db", "--replicas", "0")
	l.skein("volume", "rm", "data", "--now")
	l.apply(claimWithoutVolume, "--no-wait")
	l.skein("scale", "deployment/db", "--replicas", "1", "--no-wait")
	l.expectError(1, "default/data", create...)
	l.skein("delete", "deployment", "db")
	l.await(time.Minute, "the claim to be deleted", func() string { return l.try("volume", "rm", "data", "--now").failure() })

	got := l.try("backup", "restore", destination, "--identity-file", key.file)
	_, flags, found := strings.Cut(got.err, "skein backup restore "+destination+" --from "+complete)
	if got.code != 1 || !found || !strings.Contains(got.out, "partly restored") {
		t.Fatalf("restore: exit code %d, want 1 and a command with backup %s\n%s%s", got.code, complete, got.out, got.err)
	}
	l.awaitOutput(`"Pending"`, "get", "pods", "-l", "app=db", "-o", "json")

	flags, _, _ = strings.Cut(flags, "\n")
	l.show(append([]string{"backup", "restore", destination, "--from", complete}, strings.Fields(flags)...)...)
	if got := l.skein("exec", l.readyPod("db").Name, "--", "busybox", "cat", "/data/orders"); got != "saved\n" {
		t.Errorf("the volume has %q, want the data of the complete backup", got)
	}
}
