//go:build lab

package labtest

import (
	"bytes"
	"encoding/json"
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/skein-dev/skein/internal/storage/dupfile"
	"github.com/skein-dev/skein/runtime/volume/mirror"
)

const (
	ledgerProject = `
name: shop
services:
  web:
    image: shell:1
    command: [sh, -c, 'ln -sf sh /bin/chown; sleep 3600']
    stop_grace_period: 1s
    volumes: [data:/data]
volumes:
  data: {x-skein: {size: 64M, mirrored: true}}`

	// The ledger's name needs quotes, and its owner is not the container's user.
	writeLedger = `skein exec web -- sh -c 'cd /data; mkdir books; echo balance=1000 >"books/the ledger"; echo total=1000 >sums
		chown 33:44 books/*; sync books/* books sums .'`
	readLedger = `skein exec web -- sh -c 'cat /data/books/*; ls -ln /data/books'`

	ledgerBucket  = "s3://bucket/all"
	ledgerProblem = "has 1 damaged file on node"
)

// A ledgerLab runs ledgerProject, and has a bucket.
type ledgerLab struct {
	checkout

	volume             mirrored
	nodesURL, localURL string // of the bucket
}

func startLedgerLab(t *testing.T, nodes int) *ledgerLab {
	bucket, localURL := newMemoryBucket(t)
	l := startCheckoutLab(t, nodes)
	if nodes > 1 {
		l.awaitCluster()
	}

	c := l.newCheckout(ledgerProject)
	c.sh("skein apply; echo a long enough passphrase >pass; " + writeLedger)
	id := l.skein("get", "pvc", "data", "-n", "shop", "-o", "jsonpath={.spec.volumeName}")
	useBucket(t, localURL)
	return &ledgerLab{checkout: c, volume: mirrored{l, "data", strings.TrimSpace(id)}, nodesURL: c.serveToNodes(bucket), localURL: localURL}
}

// damage changes the first byte of a text wherever a node's image has it, as a bad disk does.
func (l *ledgerLab) damage(node, text string) {
	l.Helper()
	content, err := os.ReadFile(l.volume.image(node))
	l.check(err)
	if !bytes.Contains(content, []byte(text)) {
		l.Fatalf("the image on %s lacks %q", node, text)
	}

	image, err := os.OpenFile(l.volume.image(node), os.O_WRONLY|os.O_SYNC, 0)
	l.check(err)
	defer image.Close()
	for _, found := range regexp.MustCompile(regexp.QuoteMeta(text)).FindAllIndex(content, -1) {
		_, err = image.WriteAt([]byte("X"), int64(found[0]))
		l.check(err)
	}
}

// forgetCache makes the next incremental backup on a node read all files, as a reboot does.
func (l *ledgerLab) forgetCache(node string) {
	l.Helper()
	caches, err := filepath.Glob(filepath.Join(l.dataDir(node), "backups", l.volume.id+".cache-*"))
	l.check(err)
	for _, cache := range caches {
		l.check(os.Remove(cache))
	}
}

// makeScrubDue backdates the last scrub of a node that is off.
func (l *ledgerLab) makeScrubDue(node string) {
	l.Helper()
	dir := mirror.Dir(l.volume.copyDir(node))
	meta, err := mirror.ReadMeta(dir)
	l.check(err)

	meta.Scrubbed = meta.Scrubbed.AddDate(0, 0, -8)
	body, err := json.Marshal(meta)
	l.check(err)
	l.check(dupfile.File{Dir: dir, Name: "copy.json"}.Write(body))
}

// backUp makes a schedule that keeps only its newest backup create one now, and returns its ID.
func (l *ledgerLab) backUp() string {
	l.Helper()
	time.Sleep(time.Second) // the unit of an ID
	start := time.Now().Truncate(time.Second).Add(-time.Nanosecond)

	useBucket(l.T, l.nodesURL)
	l.sh("skein backup create " + ledgerBucket + " --incremental --passphrase-file pass --schedule @yearly --keep 1s --keep-min 1")
	useBucket(l.T, l.localURL)
	return l.awaitScheduledBackup(ledgerBucket, start).ID
}

// awaitBackups waits until retention has left exactly some backups, newest first.
func (l *ledgerLab) awaitBackups(want ...string) {
	l.Helper()
	l.await(mirrorTimeout, "the backups "+strings.Join(want, " "), func() string {
		var got []string
		for _, b := range l.backups(ledgerBucket) {
			got = append(got, b.ID)
		}
		if !slices.Equal(got, want) {
			return "got " + strings.Join(got, " ")
		}
		return ""
	})
}

func (l *ledgerLab) awaitNoDamageProblem() {
	l.Helper()
	l.await(mirrorTimeout, "the problem to end", func() string {
		status := l.try("status", "-o", "json").out
		if status == "" || strings.Contains(status, `data:damage"`) {
			return status + "."
		}
		return ""
	})
}

// restoreLedger pastes the commands that status suggests.
func (l *ledgerLab) restoreLedger() {
	l.Helper()
	status := l.awaitPrinted("replace the file", "status")
	contains(l.lab, "the status", status, ledgerProblem, `the file "books/the ledger" is damaged`)
	l.paste(status, "--path")

	if got := strings.Join(strings.Fields(l.sh(readLedger, "balance=1000")), " "); !strings.Contains(got, " 33 44 ") {
		l.Errorf("the restored file has another owner: %s", got)
	}
	l.awaitNoDamageProblem()
}

func TestDamagedFileOfSingleCopyIsRestored(t *testing.T) {
	l := startLedgerLab(t, 1)
	l.sh("skein volume backup data data.tar.zst -n shop; cp data.tar.zst intact.tar.zst")
	l.backUp()

	// A backup reuses the file while it is unchanged.
	l.damage("n1", "balance=1000")
	intact := l.backUp()
	l.awaitBackups(intact)
	l.without("damaged", "skein backup ls "+ledgerBucket)

	// The second backup must not reuse the damage unnoticed.
	l.forgetCache("n1")
	l.backUp()
	latest := l.backUp()
	l.awaitBackups(latest, intact)
	l.sh("skein backup ls "+ledgerBucket, "damaged data: 1 volume")
	l.exits(1, "skein backup verify "+ledgerBucket+" --passphrase-file pass", `"books/the ledger"`, intact)
	l.sh("skein backup restore "+ledgerBucket+" --passphrase-file pass -n shop --path data:sums --to sums; cat sums", latest, "total=1000")

	l.exits(1, "skein backup create full --passphrase-file pass", `1 damaged file: "books/the ledger"`)
	l.exits(1, "skein volume backup data data.tar.zst -n shop", "was not replaced", `"books/the ledger"`)
	l.sh("cmp data.tar.zst intact.tar.zst; test -s data.tar.zst.damaged")
	l.sh("skein apply -p shop-preview --data-from shop", `1 damaged file: "books/the ledger"`)
	l.sh("skein volume snapshot data -n shop --name probe")
	l.exits(1, "skein cp shop/data@probe:. probe", `"books/the ledger"`)
	l.sh("cat probe/sums", "total=1000")
	l.awaitPrinted("DataDamaged", "events", "-n", "shop")
	l.sh("skein volume describe data -n shop", "4Ki damaged", "skein backup restore")

	l.restoreLedger()
	l.awaitBackups(l.backUp())

	// A file that has changed since its backup is not replaced. The problem also ends with the file.
	l.sh("skein exec web -- sh -c 'echo more >>/data/sums; sync /data/sums /data'")
	l.damage("n1", "total=1000")
	l.exits(1, "skein backup create full --passphrase-file pass", `1 damaged file: "sums"`)
	l.awaitPrinted("may have changed since", "status")
	l.without("skein cp", "skein status", ledgerProblem)
	l.sh("skein volume backups data -n shop", "has damaged data")
	l.sh("skein exec web -- sh -c 'rm /data/sums'")
	l.awaitNoDamageProblem()
	l.sh("skein backup create full --passphrase-file pass")
}

func TestDamagedFileOfMirroredVolumeIsRepaired(t *testing.T) {
	l := startLedgerLab(t, 3)
	primary, secondary := l.volume.awaitInSync()

	l.damage(primary, "balance=1000")
	intact := l.backUp()
	l.sh("skein backup restore "+ledgerBucket+" --passphrase-file pass -n shop --path 'data:books/the ledger' --to saved; cat saved", "balance=1000")
	l.awaitPrinted("on node "+primary+" were repaired", "status")
	l.awaitPrinted("BlocksRepaired", "events", "-n", "shop")
	l.awaitNoDamageProblem()

	// The next leader knows the last intact backup only from the bucket.
	l.damage(primary, "balance=1000")
	l.damage(secondary, "balance=1000")
	l.forgetCache(primary)
	l.awaitBackups(l.backUp(), intact)

	first := l.awaitCluster()
	l.lab.lab("kill", first)
	l.await(mirrorTimeout, "another leader to report the damage", func() string {
		if got := l.try("status").out; !strings.Contains(got, ledgerProblem) {
			return got + "."
		}
		return ""
	})
	l.awaitNode(recoveryTimeout, first, "Unknown NodeLost")
	l.lab.lab("heal")
	l.awaitCluster()
	l.volume.awaitInSync()
	l.awaitBackups(l.backUp(), intact)

	l.restoreLedger()
	l.awaitBackups(l.backUp())
}

func TestScrubFindsDamagedFileOfSingleCopy(t *testing.T) {
	l := startLedgerLab(t, 1)
	l.apply(fmt.Sprintf(bucketSecret, l.nodesURL), "-n", "shop")
	l.sh("skein annotate pvc data -n shop skein.dev/backup-to=s3://bucket/volumes; skein volume backup data -n shop")

	time.Sleep(time.Minute) // until the checksums are durable
	l.lab.lab("kill", "n1")
	l.damage("n1", "balance=1000")
	l.makeScrubDue("n1")
	l.lab.lab("heal")
	l.await(3*time.Minute, "the scrub", func() string {
		time.Sleep(time.Second)
		if got := l.try("status").out; !strings.Contains(got, ledgerProblem) {
			return got + "."
		}
		return ""
	})

	l.exits(1, "skein volume backup data -n shop", "the backup was created, but data has damaged data")
	l.sh("skein volume backups data -n shop", "has damaged data")
	l.paste(l.sh("skein volume describe data -n shop", `the file "books/the ledger" is damaged`), "--replace")
	l.awaitPrinted("balance=1000", "exec", "-n", "shop", "deploy/web", "--", "sh", "-c", "cat /data/books/*")
	l.awaitNoDamageProblem()
}

func TestDamagedDirectoryStopsNoOtherBackup(t *testing.T) {
	l := startLedgerLab(t, 1)
	l.sh("skein apply -p staging; skein backup create packs --incremental --passphrase-file pass")
	intact := l.backups(filepath.Join(l.path, "packs"))[0].ID

	// The name is in its directory and in the journal. The agent erases the journal, but cannot repair
	// the directory.
	l.damage("n1", "the ledger")
	const backUp = "skein backup create packs --incremental --passphrase-file pass"
	l.exits(1, backUp, "saved data of staging/data", "has damaged blocks")
	l.awaitPrinted("DataDamaged", "events", "-n", "shop")
	l.await(mirrorTimeout, "the journal to be erased", func() string {
		if image, _ := os.ReadFile(l.volume.image("n1")); bytes.Count(image, []byte("Xhe ledger")) > 1 {
			return "it still has the damage"
		}
		return ""
	})

	l.exits(1, backUp, "saved data of staging/data", "has damaged blocks")
	l.paste(l.awaitPrinted("has damaged file system metadata on node n1", "status"), "--from "+intact+" --replace")
	l.sh(readLedger, "balance=1000")
	l.awaitNoDamageProblem()
}

func TestPodReadsTheOriginalAfterARepair(t *testing.T) {
	l := startLedgerLab(t, 3)
	primary, _ := l.volume.awaitInSync()

	// A revert mounts the volume again, so the Pod has to read the disk.
	l.sh("skein volume snapshot data --name start; skein volume revert data start --yes")
	l.damage(primary, "balance=1000")
	l.sh(readLedger, "Xalance=1000")

	l.sh("skein backup create full --passphrase-file pass")
	l.await(mirrorTimeout, "the Pod to read the original", func() string {
		if got := l.try("exec", "deploy/web", "-n", "shop", "--", "sh", "-c", "cat /data/books/*"); got.out != "balance=1000\n" {
			return got.out + got.err + "."
		}
		return ""
	})
}

func TestUnnoticedDamageKeepsAVolumeMirrored(t *testing.T) {
	l := startLedgerLab(t, 1)
	const convert = "skein volume mirror data --off"

	l.damage("n1", "balance=1000")
	l.exits(1, convert, "has 1 damaged file")
	l.awaitPrinted(ledgerProblem, "status")

	l.sh("skein exec web -- sh -c 'rm /data/books/*; sync'")
	l.awaitNoDamageProblem()
	l.sh(convert, "is not mirrored")
}
