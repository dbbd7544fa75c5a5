package backup

import (
	"bytes"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"filippo.io/age"
	"github.com/google/go-cmp/cmp"

	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

// Each directory in testdata/chains has a chain in the format of release 0.7.0. The second backup
// changes the file f from "one" to "two", and deletes the file gone.
const (
	chainFull       = "2026-12-20T030000Z"
	chainChanges    = "2026-12-21T030000Z"
	chainPassphrase = "correct horse"

	fullArchive = `-full\.tar\.zst$`
)

func chainIdentity(t *testing.T) *age.X25519Identity {
	t.Helper()
	return must(age.ParseX25519Identity(strings.TrimSpace(string(must(os.ReadFile("testdata/chains/identity.txt"))))))
}

// loadChain puts a chain in the directory of the volume v1.
func (w *fixture) loadChain(t *testing.T, name string) {
	t.Helper()
	client := must(w.backups.open(w.target)).client
	for _, path := range must(filepath.Glob(filepath.Join("testdata/chains", name, "*"))) {
		file := filepath.Base(path)
		w.at = timeOf(file[:len(idLayout)])
		if err := client.Put(t.Context(), w.target.GetPrefix()+"v1/"+file, bytes.NewReader(must(os.ReadFile(path))), 0); err != nil {
			t.Fatal(err)
		}
	}
}

func TestChainIsListedAndRestored(t *testing.T) {
	t.Parallel()
	for name, setKey := range map[string]func(*skeinv1.BackupTarget){
		"unencrypted": func(*skeinv1.BackupTarget) {},
		"recipient":   func(b *skeinv1.BackupTarget) { b.Identity = chainIdentity(t).String() },
		"passphrase":  func(b *skeinv1.BackupTarget) { b.Passphrase = chainPassphrase },
	} {
		t.Run(name, func(t *testing.T) {
			w := newFixture(t)
			setKey(w.target)
			w.loadChain(t, name)
			if b := w.mustStore(t, first).GetBackup(); b.GetBase() != "" {
				t.Errorf("the first backup in packs is %v, want a full one", b)
			}

			if diff := cmp.Diff([]string{chainFull, chainChanges, first}, w.good(t, w.target)); diff != "" {
				t.Errorf("good backups (-want +got):\n%s", diff)
			}
			for id, want := range map[string][2]string{chainFull: {"one", "deleted before the second backup"}, chainChanges: {"two", ""}} {
				volume := w.restore(t, id)
				if got := [2]string{w.read(t, volume+"/f"), w.read(t, volume+"/gone")}; got != want {
					t.Errorf("%s has %q, want %q", id, got, want)
				}
			}
		})
	}
}

func TestDamagedChainIsReported(t *testing.T) {
	t.Parallel()
	for name, tt := range damages {
		t.Run(name, func(t *testing.T) {
			w := newFixture(t)
			w.loadChain(t, "unencrypted")
			w.rewrite(t, fullArchive, tt.change)

			if good := w.good(t, w.target); len(good) > 0 {
				t.Errorf("%q are listed as good without their full backup", good)
			}
			if out := w.verify(t, chainChanges); !strings.Contains(out.GetProblem(), chainFull) {
				t.Errorf("Verify() = %v, want a problem that names the full backup", out)
			}
		})
	}
}

// The first releases wrote only the archive and its checksum.
func TestChainWithoutRecords(t *testing.T) {
	t.Parallel()
	w := newFixture(t)
	w.loadChain(t, "unencrypted")
	for _, key := range w.keys(t, `\.json$`) {
		w.rewrite(t, key, deleted)
	}

	if good, out := w.good(t, w.target), w.verify(t, chainChanges); len(good) != 2 || out.GetProblem() != "" {
		t.Errorf("good backups = %q, Verify() = %v; want two good backups and no problem", good, out)
	}
	if out := w.mustStore(t, chainChanges); out.GetBackup().GetBase() != chainFull {
		t.Errorf("a repeated request returned %v, want the existing backup", out)
	}

	w.rewrite(t, fullArchive, truncated)
	if good := w.good(t, w.target); len(good) > 0 {
		t.Errorf("%q are listed as good after their full backup was truncated", good)
	}
}

func TestChainExpiresAfterNewBackups(t *testing.T) {
	t.Parallel()
	w := newFixture(t)
	w.loadChain(t, "unencrypted")

	w.at = w.at.AddDate(1, 0, 0)
	w.mirrors.readErr = os.ErrClosed
	req := &skeinv1.StoreVolumeRequest{Source: testSource, Target: w.target, Id: formatID(w.at), KeepMs: 1}
	if _, err := w.backups.Store(t.Context(), req); err == nil || len(w.good(t, w.target)) != 2 {
		t.Errorf("a failed backup returned %v and left %q, want an error and the chain", err, w.good(t, w.target))
	}

	testChainExpires(t, newFixture(t))
}

func testChainExpires(t *testing.T, w *fixture) {
	w.loadChain(t, "unencrypted")

	// The changes are one of the three newest backups until the third new one, and need the full backup.
	for i, want := range []int{3, 4, 3} {
		time.Sleep(w.storeResolution)
		w.at = w.at.AddDate(0, 0, 1)
		req := &skeinv1.StoreVolumeRequest{Source: testSource, Target: w.target, Id: formatID(w.at), KeepMs: 1}
		out := must(w.backups.Store(t.Context(), req))
		if good := w.good(t, w.target); len(good) != want || len(out.GetNotices()) > 0 {
			t.Errorf("after %d new backups: kept %q with the notices %q, want %d backups", i+1, good, out.GetNotices(), want)
		}
	}
	if left := w.keys(t, `\.tar\.zst`); len(left) > 0 {
		t.Errorf("%q remain", left)
	}
}

func TestReleasedFormatIsWrittenUntilUpgradeIsFinal(t *testing.T) {
	t.Parallel()
	w := newFixture(t)
	w.target.Passphrase = chainPassphrase
	w.beforeUpgradeIsFinal()
	w.mustStore(t, first)

	name := w.target.GetPrefix() + "v1/" + first + "-full.tar.zst.age"
	if diff := cmp.Diff([]string{name, name + ".json", name + ".sha256"}, w.keys(t, "")); diff != "" {
		t.Errorf("objects (-want +got):\n%s", diff)
	}
	if got := w.read(t, w.restore(t, first)+"/f"); got != "one" {
		t.Errorf("restored %q", got)
	}

	w.backups.cfg.Format = nil
	if out := w.mustStore(t, first); out.GetBackup().GetId() != first || w.writes.Load() != 1 {
		t.Errorf("a repeated request returned %v after %d commits, want the archive", out, w.writes.Load())
	}
	w.mustStore(t, second)
	if len(w.keys(t, packPattern)) == 0 {
		t.Error("the final upgrade stores no packs")
	}
}
