//go:build lab

package labtest

import (
	"encoding/json"
	"fmt"
	"net/http"
	"net/http/httptest"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/johannesboyne/gofakes3"
	"github.com/johannesboyne/gofakes3/backend/s3mem"
)

// volumeBackupID matches an ID at the start of a line, but not that of a cluster backup.
var volumeBackupID = regexp.MustCompile(`(?m)^(\d{4}-\d\d-\d\dT\d{6}Z)[: ]`)

// newMemoryBucket returns an S3 server's handler, and its URL for the CLI.
func newMemoryBucket(t *testing.T) (handler http.Handler, url string) {
	handler = gofakes3.New(s3mem.New(), gofakes3.WithLogger(gofakes3.DiscardLog()), gofakes3.WithAutoBucket(true)).Server()
	server := httptest.NewServer(handler)
	t.Cleanup(server.Close)
	return handler, server.URL
}

const bucketSecret = `
apiVersion: v1
kind: Secret
metadata: {name: volume-backup}
stringData: {AWS_ENDPOINT_URL: %q, AWS_ACCESS_KEY_ID: key, AWS_SECRET_ACCESS_KEY: secret}
`

// useVolumeBucket gives both claims of filesApp a bucket for unencrypted volume backups.
func (b *backupLab) useVolumeBucket(endpoint string) {
	b.Helper()
	b.apply(fmt.Sprintf(bucketSecret, endpoint))
	for _, claim := range []string{"data", "logs"} {
		b.skein("annotate", "pvc", claim, "skein.dev/backup-to=s3://bucket/volumes")
	}
}

// awaitFirstBackup waits until the schedule for a destination has a backup, and returns its ID.
func (l *lab) awaitFirstBackup(destination string) (id string) {
	l.Helper()
	l.await(mirrorTimeout, "a scheduled backup to "+destination, func() string {
		var list struct {
			Items []struct{ Destination, LastBackup string }
		}
		out := l.skein("backup", "schedules", "-o", "json")
		l.check(json.Unmarshal([]byte(out), &list))
		for _, schedule := range list.Items {
			if schedule.Destination == destination && schedule.LastBackup != "" {
				id = schedule.LastBackup
				return ""
			}
		}
		return out + "."
	})
	return id
}

// A releasedKind is a backup that a release created.
type releasedKind struct {
	name     string
	restores [][]string // the commands that restore it
}

// A kindsLab creates each kind of backup with a release, from files that differ each time.
type kindsLab struct {
	*backupLab
	release string
	dir     string
	kinds   []releasedKind
}

// This test compares the content and metadata of all files. It has the kinds of backup that
// TestBackupsOfReleasesAreRestored lacks: unencrypted ones, those for a recipient, and those of a
// consistency group, a namespace, a schedule and a mirrored volume.
func TestEveryKindOfReleasedBackupRestoresWhole(t *testing.T) {
	for _, release := range releasesSince(release020) {
		t.Run(release+"/directory", func(t *testing.T) { restoreKindsOf(t, release, "") })
	}
	for _, release := range releasesSince(release040) {
		t.Run(release+"/mirrored", func(t *testing.T) { restoreKindsOf(t, release, "storageClassName: mirrored,") })
	}
}

func restoreKindsOf(t *testing.T, release, class string) {
	bucket, localURL := newMemoryBucket(t)
	image := busyboxImage(t)
	k := &kindsLab{backupLab: &backupLab{key: newBackupKey(t), saved: map[string]string{}}, release: release, dir: t.TempDir()}
	deploy := func(l *lab) (endpoint string) {
		k.lab = l
		k.skein("image", "import", image)
		k.apply(fmt.Sprintf(filesApp, class, 64), "--timeout", "2m")
		endpoint = k.serveToNodes(bucket)
		k.useVolumeBucket(endpoint)
		return endpoint
	}

	passed := t.Run("backup", func(t *testing.T) { // the subtest's cleanup deletes the lab
		current := bin
		bin = releasedBin(t, release)
		t.Cleanup(func() { bin = current })

		useBucket(t, deploy(startLab(t, 1)))
		k.createVolumeBackups()
		if atLeast(release, release030) {
			k.createClusterBackups()
		}
	})
	if !passed {
		return
	}

	useBucket(t, localURL)
	deploy(startLab(t, 1, "--node-prefix", "new"))
	for _, kind := range k.kinds {
		k.shell("default", "touch /data/newer /logs/newer")
		for _, args := range kind.restores {
			k.show(args...)
			k.readyPod("files")
		}
		k.checkFiles("default", kind.name)
	}
}

// add changes the files, and calls create, which returns the commands that restore its backup.
func (k *kindsLab) add(name string, create func() [][]string) {
	k.Helper()
	k.shell("default", "set -- $1 1\n"+changeFiles) // the table has at most 1 MiB
	k.round++
	k.saved[name] = k.describeFiles("default")
	k.kinds = append(k.kinds, releasedKind{name, create()})
}

// addVolumeBackup is like add, for one claim at a time. Since release 0.3.0, the backup of one claim
// includes the other.
func (k *kindsLab) addVolumeBackup(name string, create func(claim string) (source []string)) {
	k.Helper()
	claims := []string{"data", "logs"}
	if atLeast(k.release, release030) {
		claims = claims[:1]
	}

	k.add(name, func() (restores [][]string) {
		for _, claim := range claims {
			args := append([]string{"volume", "restore", claim}, create(claim)...)
			restores = append(restores, append(args, "--replace"))
		}
		return restores
	})
}

func (k *kindsLab) createVolumeBackups() {
	k.Helper()
	k.shell("default", "head -c 8388608 /dev/urandom >/data/constant") // makes an incremental backup worthwhile

	k.addVolumeBackup("file", func(claim string) []string {
		file := filepath.Join(k.dir, claim+".tar.zst")
		k.skein("volume", "backup", claim, file)
		return []string{file}
	})
	k.addVolumeBackup("file for a recipient", func(claim string) []string {
		file := filepath.Join(k.dir, claim+".tar.zst.age")
		k.skein("volume", "backup", claim, file, "--recipient", k.key.recipient)
		return []string{file, "--identity-file", k.key.file}
	})

	for _, holds := range []string{"full", "changes since"} {
		time.Sleep(time.Second) // release 0.2.0 names a backup after the second in which it starts
		k.addVolumeBackup("bucket, "+holds, func(claim string) []string {
			out := k.skein("volume", "backup", claim)
			id := volumeBackupID.FindStringSubmatch(out)
			if id == nil || claim == "data" && !strings.Contains(out, holds) {
				k.Fatalf("got %q, want an ID and %q", out, holds)
			}
			return []string{"--from", id[1]}
		})
	}
}

func (k *kindsLab) createClusterBackups() {
	k.Helper()
	restore := func(destination, id string) [][]string {
		k.destination = destination
		return [][]string{k.restoreArgs(id, "--replace")}
	}

	formats := map[string][]string{"full": nil}
	if atLeast(k.release, release040) {
		formats["incremental"] = []string{"--incremental"}
	}
	for format, flags := range formats {
		create := func(args ...string) string {
			args = append([]string{"backup", "create", "--recipient", k.key.recipient}, args...)
			return strings.TrimSpace(k.skein(append(args, flags...)...))
		}

		k.add(format+", of a namespace", func() [][]string {
			destination := filepath.Join(k.dir, format)
			return restore(destination, create(destination, "-n", "default", "-q"))
		})
		k.add(format+", by a schedule", func() [][]string {
			destination := "s3://bucket/" + format
			create(destination, "--schedule", "0 0 1 1 *")
			return restore(destination, k.awaitFirstBackup(destination))
		})
	}
}
