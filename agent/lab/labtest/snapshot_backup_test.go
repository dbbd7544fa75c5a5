//go:build lab

package labtest

import (
	"crypto/rand"
	"fmt"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/johannesboyne/gofakes3"
	"github.com/johannesboyne/gofakes3/backend/s3mem"
	"golang.org/x/sys/unix"

	"github.com/skein-dev/skein/runtime/volume/mirror/undo"
)

// holdingHook keeps a backup just after its snapshot, for as long as the Pod has the file /hold.
const holdingHook = `annotations: {skein.dev/after-copy: "while test -e /hold; do touch /held; sleep 1; done"}, `

// countOnBoth raises the count in the claim data, and then that in logs, until the Pod has /stop.
const countOnBoth = `i=$(cat /logs/count)
until test -e /stop; do
	i=$((i + 1))
	for claim in data logs; do echo $i | dd of=/$claim/count conv=notrunc,fsync status=none; done
done
rm /stop`

// A snapshotBackupLab has a Pod with holdingHook, and the mirrored claims data and logs.
type snapshotBackupLab struct {
	*snapshotLab
	key backupKey
	dir string // for backups
}

func startSnapshotBackupLab(t *testing.T) *snapshotBackupLab {
	t.Helper()
	s := &snapshotBackupLab{snapshotLab: startSnapshotLab(t, "2G", "128Mi", "data", "logs"), key: newBackupKey(t), dir: t.TempDir()}

	const volumes = "{name: data, persistentVolumeClaim: {claimName: data}}, {name: logs, persistentVolumeClaim: {claimName: logs}}"
	const mounts = "{name: data, mountPath: /data}, {name: logs, mountPath: /logs}"
	deployment := fmt.Sprintf(idleDeployment, volumes, mounts, "hooked")
	s.apply(strings.Replace(deployment, "metadata: {labels:", "metadata: {"+holdingHook+"labels:", 1), "--timeout", "2m")
	s.skein("volume", "snapshot", "data", "--delete", "before-revision-2") // so that only backups have undo files
	primary, _ := s.awaitMirrors()
	s.awaitNoUndoFiles(primary)

	bucket := gofakes3.New(s3mem.New(), gofakes3.WithLogger(gofakes3.DiscardLog()), gofakes3.WithAutoBucket(true)).Server()
	s.skein("create", "secret", "generic", "volume-backup", "--from-literal", "AWS_ENDPOINT_URL="+s.serveToNodes(bucket),
		"--from-literal", "AWS_ACCESS_KEY_ID=key", "--from-literal", "AWS_SECRET_ACCESS_KEY=secret")
	for _, claim := range s.claims {
		s.skein("annotate", "pvc", claim, "skein.dev/backup-to=s3://bucket/volumes")
	}
	return s
}

// A backupFormat has the commands for one kind of backup.
type backupFormat struct {
	name    string
	create  []string
	restore func(output string) []string // is passed the output of create
}

func (s *snapshotBackupLab) toFile() backupFormat {
	file := filepath.Join(s.dir, "data.tar.zst")
	return backupFormat{
		name:    "file",
		create:  []string{"volume", "backup", "data", file},
		restore: func(string) []string { return []string{"volume", "restore", "data", file} },
	}
}

func (s *snapshotBackupLab) toBucket() backupFormat {
	return backupFormat{
		name:   "bucket",
		create: []string{"volume", "backup", "data"},
		restore: func(output string) []string {
			id, _, _ := strings.Cut(output, ":")
			return []string{"volume", "restore", "data", "--from", id}
		},
	}
}

func (s *snapshotBackupLab) ofCluster(name string, flags ...string) backupFormat {
	destination := filepath.Join(s.dir, name)
	return backupFormat{
		name:   name,
		create: append([]string{"backup", "create", destination, "--recipient", s.key.recipient, "-q"}, flags...),
		restore: func(output string) []string {
			return []string{"backup", "restore", destination, "--from", strings.TrimSpace(output), "--identity-file", s.key.file}
		},
	}
}

func (s *snapshotBackupLab) restore(format backupFormat, output string) {
	s.Helper()
	s.skein(append(format.restore(output), "--replace", "--timeout", "3m")...)
	s.readyPod("db")
	s.awaitMirrors()
}

// start runs a command in the background.
func (s *snapshotBackupLab) start(args ...string) <-chan result {
	done := make(chan result, 1)
	go func() { done <- s.try(args...) }()
	return done
}

// finish returns the output of a command from start.
func (s *snapshotBackupLab) finish(done <-chan result) string {
	s.Helper()
	got := <-done
	if got.code != 0 {
		s.Fatal(got.failure())
	}
	return got.out
}

// startHeld starts a backup, and returns when it has its snapshot. Removing /hold continues it.
func (s *snapshotBackupLab) startHeld(format backupFormat) <-chan result {
	s.Helper()
	s.shell("rm -f /held; touch /hold")
	done := s.start(format.create...)
	s.await(mirrorTimeout, "the after-copy hook", func() string {
		return s.try("exec", "deploy/db", "--", "sh", "-c", "test -e /held").failure()
	})

	primary, _ := s.awaitMirrors()
	if files := s.undoFiles(primary); len(files) != len(s.claims) {
		s.Fatalf("%s: the primary has the undo files %v, want one for each claim", format.name, files)
	}
	return done
}

func (s *snapshotBackupLab) undoFiles(node string) (files []string) {
	for _, claim := range s.claims {
		found, err := filepath.Glob(filepath.Join(s.mirrored(claim).copyDir(node), undo.FilePrefix+"[0-9a-f]*"))
		s.check(err)
		files = append(files, found...)
	}
	return files
}

func (s *snapshotBackupLab) awaitNoUndoFiles(node string) {
	s.Helper()
	s.await(mirrorTimeout, "the snapshots on "+node+" to be deleted", func() string { return strings.Join(s.undoFiles(node), " ") })
}

func (s *snapshotBackupLab) counts() (data, logs int) {
	s.Helper()
	text := s.shell("cat /data/count /logs/count")
	if _, err := fmt.Sscan(text, &data, &logs); err != nil {
		s.Fatalf("parse the counts %q: %v", text, err)
	}
	return data, logs
}

// awaitCount waits until the writer has gone past a count, and returns its count.
func (s *snapshotBackupLab) awaitCount(past int) (logs int) {
	s.Helper()
	s.await(mirrorTimeout, "the writer", func() string {
		_, logs = s.counts()
		if logs <= past {
			return fmt.Sprintf("its count is %d", logs)
		}
		return ""
	})
	return logs
}

func TestMirroredVolumesAreBackedUpFromSnapshot(t *testing.T) {
	s := startSnapshotBackupLab(t)

	// The counts must keep their length. A snapshot between a write and its fsync can have a file's
	// new contents with its old size.
	s.shell("echo 1000000 | tee /data/count >/logs/count")

	for _, format := range []backupFormat{s.toFile(), s.toBucket(), s.ofCluster("incremental", "--incremental")} {
		large := s.overwriteLarge(8)
		s.shell("echo " + format.name + " | tee /data/version >/logs/version") // without a sync

		_, count := s.counts()
		writer := s.start("exec", "deploy/db", "--", "sh", "-ec", countOnBoth)
		before := s.awaitCount(count)
		backup := s.startHeld(format)

		// The backup has read nothing yet, and the Pod keeps writing.
		_, count = s.counts()
		after := s.awaitCount(count + 1)
		s.writeVersion("later")
		s.overwriteLarge(8)
		s.awaitSnapshots("data")

		s.shell("rm /hold")
		output := s.finish(backup)
		s.shell("touch /stop")
		s.finish(writer)
		primary, _ := s.awaitMirrors()
		s.awaitNoUndoFiles(primary)

		s.restore(format, output)
		s.expectVersion(format.name)
		s.expectLarge(large)
		if data, logs := s.counts(); data-logs < 0 || data-logs > 1 || logs < before || data >= after {
			t.Fatalf("%s: restored the counts %d and %d, want one instant between %d and %d", format.name, data, logs, before, after)
		}
	}
}

// readByMirrorProcess returns how many bytes a node's mirror process has read so far.
func (s *snapshotBackupLab) readByMirrorProcess(node string) (n int64) {
	s.Helper()
	text, err := os.ReadFile(fmt.Sprintf("/proc/%d/io", s.mirrorPID(node)))
	s.check(err)
	_, err = fmt.Sscanf(string(text), "rchar: %d", &n)
	s.check(err)
	return n
}

// pathInPod returns a path on this host for a file of the Pod. It is valid until leave is called.
func (s *snapshotBackupLab) pathInPod(name string) (path string, leave func()) {
	s.Helper()
	token := rand.Text()
	visitor := s.start("exec", "deploy/db", "--", "sh", "-c", "until test -e /leave; do sleep 1; done; rm /leave # "+token)

	s.await(mirrorTimeout, "a process in the Pod", func() string {
		commands, _ := filepath.Glob("/proc/[0-9]*/cmdline")
		for _, command := range commands {
			args, _ := os.ReadFile(command) // the process may have exited
			if strings.HasPrefix(string(args), "sh\x00") && strings.Contains(string(args), token) {
				path = filepath.Join(filepath.Dir(command), "root", name)
				return ""
			}
		}
		return "it has not started"
	})

	return path, func() {
		s.shell("touch /leave")
		s.finish(visitor)
	}
}

// storeThroughMap changes the start of a file in the Pod through a memory map, and leaves its
// modification time as it was. The change is not synced, and the file stays mapped during backUp.
func (s *snapshotBackupLab) storeThroughMap(name, text string, backUp func()) {
	s.Helper()
	path, leave := s.pathInPod(name)
	defer leave()

	file, err := os.OpenFile(path, os.O_RDWR, 0)
	s.check(err)
	defer file.Close()
	info, err := file.Stat()
	s.check(err)

	mapped, err := unix.Mmap(int(file.Fd()), 0, len(text), unix.PROT_READ|unix.PROT_WRITE, unix.MAP_SHARED)
	s.check(err)
	defer func() { s.check(unix.Munmap(mapped)) }()

	copy(mapped, text)
	s.check(os.Chtimes(path, time.Time{}, info.ModTime()))
	backUp()
}

func TestBackupFromSnapshotReadsOnlyChangedFiles(t *testing.T) {
	s := startSnapshotBackupLab(t)
	const largeMiB = 48

	for _, format := range []backupFormat{s.toBucket(), s.ofCluster("incremental", "--incremental")} {
		large := s.overwriteLarge(largeMiB)
		s.shell("echo old >/data/mapped; echo old >/data/direct")
		s.skein(format.create...)

		s.shell("echo new | dd of=/data/direct bs=4k conv=notrunc,sync oflag=direct status=none")
		primary, _ := s.awaitMirrors()
		var output string
		s.storeThroughMap("/data/mapped", "new", func() {
			before := s.readByMirrorProcess(primary)
			output = s.skein(format.create...)
			if read := s.readByMirrorProcess(primary) - before; read > largeMiB<<20/2 {
				t.Errorf("%s: the second backup read %d MiB", format.name, read>>20)
			}
		})

		s.shell("echo lost >/data/mapped")
		s.restore(format, output)
		s.expectLarge(large)
		if got := s.shell("cat /data/mapped; head -n 1 /data/direct"); got != "new\nnew\n" {
			t.Fatalf("%s: restored %q from the files that had changed", format.name, got)
		}
	}
}

func TestBackupsFromSnapshotsAtOnceAndAfterPowerLoss(t *testing.T) {
	s := startSnapshotBackupLab(t)
	incremental := s.ofCluster("incremental", "--incremental")
	s.overwriteLarge(32)
	s.writeVersion("first")

	var running []<-chan result
	for _, format := range []backupFormat{incremental, incremental, s.toFile()} {
		running = append(running, s.start(format.create...))
	}
	for _, backup := range running {
		s.finish(backup)
	}
	primary, _ := s.awaitMirrors()
	s.awaitNoUndoFiles(primary)

	interrupted := s.startHeld(incremental)
	large := s.overwriteLarge(8)
	s.killUnpredicted("it fails during a backup", primary)
	attempt := <-interrupted

	s.readyPod("db", primary)
	s.lab.lab("heal")
	s.awaitCluster()
	s.awaitMirrors()
	s.awaitNoUndoFiles(primary)
	s.awaitSnapshots("data")

	s.writeVersion("second")
	output := s.skein(incremental.create...)
	s.writeVersion("later")
	s.restore(incremental, output)
	s.expectVersion("second")
	s.expectLarge(large)

	// Unless the CLI has lost its own node, the backup starts over after the failover. It then has
	// what was written after its first snapshot.
	if attempt.code == 0 {
		s.restore(incremental, attempt.out)
		s.expectVersion("first")
		s.expectLarge(large)
	}
}

func TestPathOfMirroredVolumeDownloadsLittle(t *testing.T) {
	const destination, largeMiB = "s3://backups/skein", 48
	s := startSnapshotBackupLab(t)
	s.overwriteLarge(largeMiB)
	s.writeVersion("saved")
	s.shell("for claim in data logs; do mkdir /$claim/a; touch /$claim/a/b /$claim/a.txt; done") // "." sorts before "/"

	var sent atomic.Int64
	bucket := gofakes3.New(s3mem.New(), gofakes3.WithLogger(gofakes3.DiscardLog()), gofakes3.WithAutoBucket(true)).Server()
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		bucket.ServeHTTP(&countingWriter{w, &sent}, r)
	}))
	t.Cleanup(server.Close)
	useBucket(t, server.URL)
	s.skein("backup", "create", destination, "--incremental", "--recipient", s.key.recipient)

	for _, claim := range s.claims { // only one of them is the main claim of the archive
		local := filepath.Join(s.dir, claim)
		sent.Store(0)
		s.show("backup", "restore", destination, "--identity-file", s.key.file, "-n", "default", "--path", claim+":version", "--to", local)
		if got, err := os.ReadFile(local); err != nil || string(got) != "saved\n" {
			t.Errorf("%s: extracted %q, %v; want the saved version", claim, got, err)
		}
		if n := sent.Load(); n == 0 || n > largeMiB<<20/2 {
			t.Errorf("%s: downloaded %d bytes for one small file, want less than half of the volume's %d MiB", claim, n, largeMiB)
		}
	}
}
