//go:build lab

package labtest

import (
	"bytes"
	"encoding/json"
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"time"
)

// A damageResult is what happens to a damaged file. In every case, the shop must be intact afterwards.
type damageResult struct {
	name string
	// prepare runs before the nodes start. It may be nil.
	prepare func(*sweptShop, []damagedFile)
	// remedy waits for the message about the damage, and follows it. It may be nil.
	remedy func(*sweptShop)
	// verify returns what is still missing once the shop is intact. It may be nil.
	verify func(*sweptShop, []damagedFile) string
}

// repairWarning matches the problems of "status" that only announce a repair.
var repairWarning = regexp.MustCompile(`Raft log was damaged`)

var (
	// harmless is for a file that is discarded or rebuilt when it is needed, or is not needed again.
	harmless = &damageResult{name: "harmless"}

	unnoticed = &damageResult{name: "unnoticed, as the guarantees state"}

	restored = &damageResult{name: "restored", verify: func(_ *sweptShop, files []damagedFile) string {
		for _, f := range files {
			if now := readStart(f.path); !bytes.Equal(now, f.before) {
				return fmt.Sprintf("%s holds %.200q, want %.200q", f.path, now, f.before)
			}
		}
		return ""
	}}

	rewritten = &damageResult{name: "rewritten", verify: func(_ *sweptShop, files []damagedFile) string {
		for _, f := range files {
			now := readStart(f.path)
			if now == nil || bytes.Equal(now, f.after) && !bytes.Equal(f.before, f.after) {
				return f.path + " is still damaged"
			}
		}
		return ""
	}}

	snapshotKept = &damageResult{name: "repaired, with the snapshot", verify: func(s *sweptShop, _ []damagedFile) string {
		return s.checkSnapshot()
	}}

	replicaSynced = &damageResult{name: "repaired by the next sync", verify: func(s *sweptShop, files []damagedFile) string {
		write := s.tryOn("n1", "exec", "store", "--", "sh", "-c", "date >>/files/changes")
		return write.failure() + s.tryOn("n1", "volume", "copy", "files").failure() + rewritten.verify(s, files)
	}}

	backupWorks = &damageResult{name: "replaced by the next backup", verify: func(s *sweptShop, _ []damagedFile) string {
		s.sh(`dir=$(mktemp -d -p .); cp -a backups/. $dir
			skein backup create $dir --incremental --passphrase-file passphrase -n shop
			skein backup restore $dir --passphrase-file passphrase -n shop --path db:orders --to $dir/orders
			cat $dir/orders`, currentOrders)
		return ""
	}}

	undoWorks = &damageResult{name: "read from another node", verify: func(s *sweptShop, _ []damagedFile) string {
		s.sh("skein rollout undo -p shop; skein exec web -- sh -c 'cat /site/index.html'", "first-page")
		return ""
	}}

	versionLost = &damageResult{name: "reported by an undo, and applied again", verify: func(s *sweptShop, _ []damagedFile) string {
		s.sh("skein rollout undo -p shop", "./site keeps its newer version", "apply that from your files")

		page := filepath.Join(s.path, "site", "index.html")
		defer os.WriteFile(page, []byte("second-page"), 0o644)
		s.check(os.WriteFile(page, []byte("first-page"), 0o644))
		s.sh("skein apply -q; skein exec web -- sh -c 'cat /site/index.html'", "first-page")
		return ""
	}}

	imagesRebuilt = &damageResult{name: "rebuilt and announced", verify: func(s *sweptShop, _ []damagedFile) string {
		if events := s.tryOn("n1", "events", "-A"); !strings.Contains(events.out, "ImageStoreRebuilt") {
			return "there is no Event: " + events.err
		}
		return ""
	}}

	imageLost = &damageResult{name: "reported, and pushed again", remedy: func(s *sweptShop) {
		s.awaitPrinted("image shell:1: No node has a complete copy of the image. Push it again.", "status")
		s.sh("skein image import " + s.image)
	}}

	snapshotLost = &damageResult{name: "reported as a lost snapshot", verify: func(s *sweptShop, _ []damagedFile) string {
		if s.checkSnapshot() == "" {
			return "the snapshot is still readable"
		}
		if status := s.tryOn("n1", "status").out; !strings.Contains(status, "has lost") || !strings.Contains(status, "kept") {
			return status
		}
		return ""
	}}

	noFalseAlarm = &damageResult{name: "treated as unknown", verify: func(s *sweptShop, _ []damagedFile) string {
		s.without("damaged", fullBackup)
		return s.checkStatus()
	}}

	mirrorRepaired = &damageResult{name: "repaired by a scrub or a resync", prepare: makeScrubDue, verify: checkImages}

	primaryRepaired = &damageResult{name: "repaired from the mirror", verify: checkImages, remedy: func(s *sweptShop) {
		s.awaitRunning()
		s.without("damaged", fullBackup) // it reads the block before the Pod does
	}}

	volumeRestored = &damageResult{name: "reported, and restored from the backup", remedy: func(s *sweptShop) {
		if s.way == "truncate" || s.way == "delete" {
			status := s.awaitPrinted("shop/db has no data on node n1", "status")
			contains(s.lab, "the status", status, `"skein volume restore db FILE -n shop"`)
			s.exits(1, "skein volume restore db db.backup -n shop", "use --replace") // the Pod has a second claim
			s.sh("skein volume restore db db.backup -n shop --replace")
			return
		}

		s.awaitRunning()
		s.exits(1, fullBackup, `1 damaged file: "orders"`)
		s.paste(s.awaitPrinted("replace the file", "status"), "--path")
		s.sh("rm -r intact-*")
	}}

	raftRepaired = &damageResult{name: "repaired and announced", verify: func(s *sweptShop, _ []damagedFile) string {
		if status := s.tryOn("n1", "status").out; !strings.Contains(status, "Raft log was damaged") {
			return status + "."
		}
		return ""
	}}

	raftRecovered = &damageResult{name: "reported, and recovered", remedy: func(s *sweptShop) {
		status := s.awaitPrinted("is damaged", "--socket", filepath.Join(s.dir, "n1", "skein.sock"), "status")
		contains(s.lab, "the status", status, "skeind recover")
		s.sh(s.recoverCommand())
	}}
)

const fullBackup = "skein backup create $(mktemp -d -p .) --passphrase-file passphrase -n shop"

// makeScrubDue moves the last scrub of the damaged copies into the past.
func makeScrubDue(s *sweptShop, images []damagedFile) {
	for _, image := range images {
		path := filepath.Join(filepath.Dir(image.path), "copy.json")
		var meta map[string]json.RawMessage
		s.check(json.Unmarshal(readStart(path), &meta))

		meta["scrubbed"] = fmt.Appendf(nil, "%q", time.Now().AddDate(0, 0, -8).Format(time.RFC3339))
		text, err := json.Marshal(meta)
		s.check(err)
		s.check(os.WriteFile(path, text, 0o600))
	}
}

// checkImages checks that two nodes have the orders in their images of the volume db.
func checkImages(s *sweptShop, _ []damagedFile) string {
	var intact []string
	for _, node := range s.nodeNames {
		image, err := os.Open(mirrored{lab: s.lab, id: s.db}.image(node))
		if err != nil {
			continue
		}
		if len(damageOffsets(image, currentOrders)) > 0 {
			intact = append(intact, node)
		}
		image.Close()
	}

	if len(intact) != 2 {
		time.Sleep(2 * time.Second) // reading the images is expensive
		return fmt.Sprintf("only %v have the orders", intact)
	}
	return ""
}
