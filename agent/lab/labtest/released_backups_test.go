//go:build lab

package labtest

import (
	"crypto/rand"
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/johannesboyne/gofakes3"
	"github.com/johannesboyne/gofakes3/backend/s3mem"
)

const releasedObjects = `
{apiVersion: v1, kind: ConfigMap, metadata: {name: settings}, data: {mode: fast}}
---
apiVersion: apps/v1
kind: Deployment
metadata: {name: web}
spec:
  selector: {matchLabels: {app: web}}
  template:
    metadata: {labels: {app: web}}
    spec:
      containers: [{name: web, image: "busybox:1", volumeMounts: [{name: settings, mountPath: /settings}]}]
      volumes: [{name: settings, configMap: {name: settings}}]
`

// releasedVolume is a claim that is backed up to a bucket. Its arguments are the S3 server's URL and
// a passphrase.
const releasedVolume = `
apiVersion: v1
kind: Secret
metadata: {name: volume-backup}
stringData: {AWS_ENDPOINT_URL: %q, AWS_ACCESS_KEY_ID: key, AWS_SECRET_ACCESS_KEY: secret, AGE_PASSPHRASE: %q}
---
apiVersion: v1
kind: PersistentVolumeClaim
metadata: {name: data, annotations: {skein.dev/backup-to: "s3://bucket/volumes"}}
spec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: 100Mi}}}
---
apiVersion: apps/v1
kind: Deployment
metadata: {name: db}
spec:
  strategy: {type: Recreate}
  selector: {matchLabels: {app: db}}
  template:
    metadata: {labels: {app: db}}
    spec:
      containers: [{name: db, image: "busybox:1", volumeMounts: [{name: data, mountPath: /data}]}]
      volumes: [{name: data, persistentVolumeClaim: {claimName: data}}]
`

// Each release creates every kind of backup that it has, and a new cluster restores them.
func TestBackupsOfReleasesAreRestored(t *testing.T) {
	for _, release := range releases {
		t.Run(release, func(t *testing.T) { restoreBackupsOf(t, release) })
	}
}

func restoreBackupsOf(t *testing.T, release string) {
	dir := t.TempDir()
	secret := rand.Text()
	image := busyboxImage(t)
	snapshot, archive, backups := filepath.Join(dir, "cluster.snap"), filepath.Join(dir, "data.tar.zst.age"), filepath.Join(dir, "backups")
	bucket := gofakes3.New(s3mem.New(), gofakes3.WithLogger(gofakes3.DiscardLog()), gofakes3.WithAutoBucket(true)).Server()
	passphrase := filepath.Join(dir, "passphrase")
	if err := os.WriteFile(passphrase, []byte(secret), 0o600); err != nil {
		t.Fatal(err)
	}
	withKey := func(args ...string) []string {
		if !atLeast(release, release020) {
			return args
		}
		return append(args, "--passphrase-file", passphrase)
	}

	if !t.Run("backup", func(t *testing.T) { // the subtest's cleanup deletes the lab
		old := releasedBin(t, release)
		current := bin
		bin = old
		t.Cleanup(func() { bin = current })
		l := startLab(t, 1)
		l.skein("image", "import", image)
		l.apply(releasedObjects)
		if atLeast(release, release020) {
			l.apply(fmt.Sprintf(releasedVolume, l.serveToNodes(bucket), secret))
			write := func(file, content string) {
				l.skein("exec", "deploy/db", "--", "busybox", "sh", "-c", "echo "+content+" >/data/"+file)
			}
			write("constant", secret)
			l.skein("exec", "deploy/db", "--", "busybox", "dd", "if=/dev/urandom", "of=/data/large", "bs=1M", "count=1") // makes an incremental backup worthwhile
			write("version", "file")
			l.skein(withKey("volume", "backup", "data", archive)...)
			l.skein("volume", "backup", "data")
			write("version", "bucket")
			time.Sleep(time.Second) // release 0.2.0 names a backup after the second in which it starts
			l.skein("volume", "backup", "data")
			write("version", "cluster")
		}
		if atLeast(release, release030) {
			l.skein(withKey("backup", "create", backups)...)
		}
		l.skein(withKey("snapshot", "save", snapshot)...)
	}) {
		return
	}

	l := startLab(t, 1, "--node-prefix", "new")
	checkFiles := func(app, want string, files ...string) {
		t.Helper()
		if got := l.skein(append([]string{"exec", l.readyPod(app).Name, "--", "busybox", "cat"}, files...)...); got != want {
			t.Errorf("%v contain %q, want %q", files, got, want)
		}
	}
	l.skein("image", "import", image) // a snapshot has only the names of images
	l.skein(withKey("snapshot", "restore", snapshot, "--yes")...)
	checkFiles("web", "fast", "/settings/mode")
	if !atLeast(release, release020) {
		return
	}
	restore := func(version string, args ...string) {
		t.Helper()
		l.skein(args...)
		checkFiles("db", secret+"\n"+version+"\n", "/data/constant", "/data/version")
	}
	restore("file", withKey("volume", "restore", "data", archive)...)
	l.serveToNodes(bucket)
	list := l.skein("volume", "backups", "data")
	ids := regexp.MustCompile(`(?m)^\d\S+`).FindAllString(list, -1)
	slices.Sort(ids)
	if len(ids) != 2 || !strings.Contains(list, "changes since") {
		t.Fatalf("want a full and an incremental backup in the bucket, got\n%s", list)
	}
	restore("bucket", "volume", "restore", "data", "--from", ids[1], "--replace")
	restore("file", "volume", "restore", "data", "--from", ids[0], "--replace")
	if atLeast(release, release030) {
		// The snapshot names the release's demo images, which may differ from those of this build.
		l.skein("image", "rm", "skein/demo:v1", "skein/demo:v2", "skein/demo:bad")
		id := l.backups(backups)[0].ID
		l.skein(withKey("backup", "create", backups, "--incremental")...) // must keep the release's backup
		restore("cluster", withKey("backup", "restore", backups, "--from", id, "--replace")...)
	}
}
