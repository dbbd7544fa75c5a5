//go:build lab

package labtest

import (
	"encoding/json"
	"flag"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"strings"
	"testing"
	"time"

	"filippo.io/age"
	"github.com/google/go-cmp/cmp"
)

var (
	chainBackups = flag.Int("chain-backups", 20, "backups in each TestIncrementalChain test")
	chainSize    = flag.Int("chain-mib", 24, "size of the large file in the TestIncremental tests")
)

// filesApp is an idle Pod with two claims. Its arguments are the class and the size of the claims.
const filesApp = `
apiVersion: v1
kind: PersistentVolumeClaim
metadata: {name: data}
spec: {%[1]s accessModes: [ReadWriteOnce], resources: {requests: {storage: %[2]dMi}}}
---
apiVersion: v1
kind: PersistentVolumeClaim
metadata: {name: logs}
spec: {%[1]s accessModes: [ReadWriteOnce], resources: {requests: {storage: 32Mi}}}
---
apiVersion: apps/v1
kind: Deployment
metadata: {name: files}
spec:
  strategy: {type: Recreate}
  selector: {matchLabels: {app: files}}
  template:
    metadata: {labels: {app: files}}
    spec:
      containers:
      - name: main
        image: "busybox:1"
        volumeMounts: [{name: data, mountPath: /data}, {name: logs, mountPath: /logs}]
      volumes:
      - {name: data, persistentVolumeClaim: {claimName: data}}
      - {name: logs, persistentVolumeClaim: {claimName: logs}}
`

// changeFiles makes every kind of change once. $1 is the round, and $2 the large file's size in MiB.
const changeFiles = `cd /data
for i in 1 2 3 4 5 6 7 8; do
	dd if=/dev/urandom of=table bs=8k count=1 seek=$((($1 * 8 + i) * 7919 % ($2 * 128))) conv=notrunc status=none
done
mkdir dir$1
head -c $((($1 + 1) * 1001)) /dev/urandom >"dir$1/a file"
ln "dir$1/a file" dir$1/hard
ln -s ../table dir$1/soft
chown $1:70 dir$1
chmod 2750 dir$1
dd if=/dev/urandom of=sparse bs=1k count=1 seek=$(($1 % 5 * 300)) status=none
[ $1 -lt 1 ] || mv dir$(($1 - 1)) old$1
rm -rf old$(($1 - 3))
echo round $1 >>/logs/log`

// saveBusybox writes image.tar in the form of "docker save", which every release can import.
const saveBusybox = `mkdir bin && cp "$(command -v busybox)" bin && tar -cf layer.tar bin
cat >config.json <<EOF
{"architecture": "$1", "os": "linux", "config": {"Cmd": ["busybox", "sleep", "1d"], "Env": ["PATH=/bin"], "StopSignal": "SIGKILL"},
 "rootfs": {"type": "layers", "diff_ids": ["sha256:$(sha256sum layer.tar | cut -d' ' -f1)"]}}
EOF
echo '[{"Config": "config.json", "RepoTags": ["busybox:1"], "Layers": ["layer.tar"]}]' >manifest.json
tar -cf image.tar manifest.json config.json layer.tar`

// busyboxImage returns the archive of the image busybox:1.
func busyboxImage(t *testing.T) string {
	t.Helper()
	cmd := exec.CommandContext(t.Context(), "sh", "-ec", saveBusybox, "sh", runtime.GOARCH)
	cmd.Dir = t.TempDir()
	if out, err := cmd.CombinedOutput(); err != nil {
		t.Fatalf("build the image: %v\n%s", err, out)
	}
	return filepath.Join(cmd.Dir, "image.tar")
}

// A backupKey is an age identity. A passphrase would cost each command a second of CPU time.
type backupKey struct{ recipient, file string }

func newBackupKey(t *testing.T) backupKey {
	t.Helper()
	identity, err := age.GenerateX25519Identity()
	if err != nil {
		t.Fatal(err)
	}
	key := backupKey{identity.Recipient().String(), filepath.Join(t.TempDir(), "key.txt")}
	if err := os.WriteFile(key.file, []byte(identity.String()), 0o600); err != nil {
		t.Fatal(err)
	}
	return key
}

// A backupLab runs filesApp, and remembers the files that each backup must contain.
type backupLab struct {
	*lab
	destination string
	key         backupKey
	round       int
	saved       map[string]string // the output of describeFiles, by backup ID
}

func startBackupLab(t *testing.T, class string, flags ...string) *backupLab {
	t.Helper()
	b := &backupLab{lab: startLab(t, 3, flags...), destination: filepath.Join(t.TempDir(), "backups"), key: newBackupKey(t), saved: map[string]string{}}
	b.skein("image", "import", busyboxImage(t))
	b.awaitCluster()
	b.apply(fmt.Sprintf(filesApp, class, 2**chainSize+32))
	b.rewriteTable()
	return b
}

func (b *backupLab) shell(namespace, script string) string {
	b.Helper()
	return b.skein("exec", "-n", namespace, "deploy/files", "--", "busybox", "sh", "-ec", script, "sh", fmt.Sprint(b.round), fmt.Sprint(*chainSize))
}

func (b *backupLab) rewriteTable() {
	b.Helper()
	b.shell("default", "dd if=/dev/urandom of=/data/table bs=1M count=$2 conv=fsync status=none")
}

func (b *backupLab) change() {
	b.Helper()
	b.shell("default", changeFiles)
	b.round++
}

// describeFiles returns the checksums and the metadata of the files in both claims.
func (b *backupLab) describeFiles(namespace string) string {
	b.Helper()
	return b.shell(namespace, `{
		find /data /logs -type f -exec sha256sum {} +
		find /data /logs ! -type d -exec stat -c '%N %A %u:%g %h %s %Y' {} +
		find /data /logs -type d -exec stat -c '%n %A %u:%g' {} +
	} | sort`)
}

func (b *backupLab) createArgs() []string {
	return []string{"backup", "create", b.destination, "--incremental", "--recipient", b.key.recipient, "-q"}
}

func (b *backupLab) restoreArgs(id string, flags ...string) []string {
	return append([]string{"backup", "restore", b.destination, "--from", id, "--identity-file", b.key.file, "--timeout", "2m"}, flags...)
}

// backUp creates an incremental backup, and returns its ID.
func (b *backupLab) backUp() string {
	b.Helper()
	id := strings.TrimSpace(b.skein(b.createArgs()...))
	b.saved[id] = b.describeFiles("default")
	return id
}

// restore replaces the data with that of a backup, and checks it.
func (b *backupLab) restore(id string) {
	b.Helper()
	b.shell("default", "touch /data/newer /logs/newer")
	b.skein(b.restoreArgs(id, "--replace")...)
	b.checkFiles("default", id)
}

func (b *backupLab) checkFiles(namespace, id string) {
	b.Helper()
	if diff := cmp.Diff(b.saved[id], b.describeFiles(namespace)); diff != "" {
		b.Fatalf("files in namespace %s (-backup %s +now):\n%s", namespace, id, diff)
	}
}

// A listedBackup is an item of "skein backup ls".
type listedBackup struct {
	ID          string
	Time        time.Time
	Size, Added int64
	Incomplete  bool
}

// backups returns the intact backups in a destination, newest first.
func (l *lab) backups(destination string) []listedBackup {
	l.Helper()
	var list struct{ Items []listedBackup }
	l.check(json.Unmarshal([]byte(l.skein("backup", "ls", destination, "-o", "json")), &list))
	return list.Items
}

func TestIncrementalChainOfDirectory(t *testing.T) { testIncrementalChain(startBackupLab(t, "")) }

func TestIncrementalChainOfMirroredVolume(t *testing.T) {
	b := startBackupLab(t, "storageClassName: mirrored,")
	testIncrementalChain(b)
	b.mirrored("data").awaitInSync()
}

func testIncrementalChain(b *backupLab) {
	var ids []string
	for i := range *chainBackups {
		b.change()
		ids = append(ids, b.backUp())
		// A round changes eight blocks of the large file and a few small files.
		if added := b.backups(b.destination)[0].Added; i > 0 && added > 512<<10 {
			b.Errorf("backup %d added %d bytes, want at most 512 KiB", i+1, added)
		}
	}
	last := ids[len(ids)-1]
	b.skein(b.restoreArgs(last, "-n", "default", "--into", "staging")...)
	b.checkFiles("staging", last)

	// Each backup is deleted after its restore, so most are restored from a chain with gaps.
	for _, first := range []int{1, 0} {
		for i := first; i < len(ids)-1; i += 2 {
			b.restore(ids[i])
			path := filepath.Join(b.destination, ids[i])
			if i%3 == 1 {
				b.check(os.RemoveAll(path))
			} else {
				b.skein("backup", "rm", path)
			}
		}
	}
	b.restore(last)
	b.expectError(1, "the only intact backup", "backup", "rm", filepath.Join(b.destination, last))
	b.skein("backup", "rm", filepath.Join(b.destination, last), "--force")
	if left, err := os.ReadDir(b.destination); err != nil || len(left) > 0 {
		b.Errorf("after all backups were deleted, the destination contains %v (%v)", left, err)
	}
}
