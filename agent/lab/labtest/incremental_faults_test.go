//go:build lab

package labtest

import (
	"fmt"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/skein-dev/skein/internal/backup/s3bucket/s3test"
)

func (b *backupLab) packs() []string {
	packs, _ := filepath.Glob(filepath.Join(b.destination, "packs", "*", "*.age"))
	return packs
}

// checkListed checks that exactly the given backups, oldest first, are listed as intact.
func (b *backupLab) checkListed(want ...string) {
	b.Helper()
	var got []string
	for _, backup := range slices.Backward(b.backups(b.destination)) {
		got = append(got, backup.ID)
	}
	if !slices.Equal(got, want) {
		b.Fatalf("the intact backups are %v, want %v", got, want)
	}
}

func TestIncrementalBackupWithDamagedPack(t *testing.T) {
	b := startBackupLab(t, "")
	for name, damage := range map[string]func(pack string) error{
		"missing": os.Remove,
		"corrupt": func(pack string) error {
			data, err := os.ReadFile(pack)
			if err != nil {
				return err
			}
			data[len(data)/2]++
			return os.WriteFile(pack, data, 0o600)
		},
	} {
		b.destination = filepath.Join(t.TempDir(), name)
		first := b.backUp()
		older := b.packs()
		b.change()
		second := b.backUp()
		pack := slices.DeleteFunc(b.packs(), func(p string) bool { return slices.Contains(older, p) })[0]
		b.change()
		third := b.backUp()
		b.check(damage(pack))

		b.expectError(1, filepath.Base(pack), b.restoreArgs(second, "--replace")...)
		b.checkFiles("default", third)
		b.expectError(1, filepath.Base(pack), "backup", "verify", b.destination)
		b.checkListed(first)
		fourth := b.backUp()
		b.restore(first)
		b.restore(fourth)
	}
}

func TestIncrementalBackupsAtOnceAndWithAnotherKey(t *testing.T) {
	b := startBackupLab(t, "")
	var ids []string // oldest first, because the next change needs the files of the last one
	for range 2 {    // the first pair also races to create the set of packs
		b.change()
		var results [2]result
		var running sync.WaitGroup
		for i := range results {
			running.Go(func() { results[i] = b.try(b.createArgs()...) })
		}
		running.Wait()
		for _, got := range results {
			if got.code != 0 {
				t.Fatalf("one of two backups failed: %s", got.failure())
			}
			id := strings.TrimSpace(got.out)
			b.saved[id] = b.describeFiles("default")
			ids = append(ids, id)
		}
	}
	for _, id := range ids {
		b.restore(id)
	}

	old := b.backUp()
	oldKey := b.key
	b.key = newBackupKey(t)
	contains(b.lab, "the first backup with another key", b.try(b.createArgs()...).err, "all data is stored again")
	b.change()
	id := b.backUp()
	b.expectError(1, "hint: use the passphrase that the backup was created with", b.restoreArgs(old, "--replace")...)
	b.restore(id)
	b.key = oldKey
	b.restore(old)
}

func TestIncrementalBackupOnFullDisks(t *testing.T) {
	b := startBackupLab(t, "", "--disk", "1G")
	b.check(os.Mkdir(b.destination, 0o700))
	b.check(unix.Mount("test", b.destination, "tmpfs", 0, fmt.Sprintf("size=%dm", 2**chainSize+*chainSize/2+16)))
	t.Cleanup(func() { _ = unix.Unmount(b.destination, unix.MNT_DETACH) })

	// The destination has room for two versions of the large file.
	first := b.backUp()
	b.rewriteTable()
	second := b.backUp()
	b.rewriteTable()
	b.expectError(1, "no space left on device", b.createArgs()...)
	b.checkListed(first, second)
	b.skein("backup", "rm", filepath.Join(b.destination, first))
	third := b.backUp()

	b.change()
	node := b.readyPod("files").Spec.NodeName
	b.lab.lab("disk", node, "full")
	fourth := b.backUp()
	b.lab.lab("disk", node, "heal")
	for _, id := range []string{second, third, fourth} {
		b.restore(id)
	}
}

// useBucket makes the CLI use an S3 server for the rest of the test.
func useBucket(t *testing.T, endpoint string) {
	t.Setenv("AWS_ENDPOINT_URL", endpoint)
	t.Setenv("AWS_ACCESS_KEY_ID", s3test.AccessKey)
	t.Setenv("AWS_SECRET_ACCESS_KEY", s3test.SecretKey)
}

// A packGate is a proxy for an S3 server that can hold a backup while it uploads a pack.
type packGate struct {
	*s3test.Proxy
	holds chan packHold
}

type packHold struct{ reached, released chan struct{} }

func newPackGate(t *testing.T, server string) *packGate {
	g := &packGate{holds: make(chan packHold, 1)}
	g.Proxy = s3test.NewProxy(t, server, func(r *http.Request) s3test.Fault {
		if r.Method == http.MethodPut && strings.HasSuffix(r.URL.Path, ".index") {
			select {
			case hold := <-g.holds:
				close(hold.reached)
				<-hold.released
			default:
			}
		}
		return s3test.None
	})
	return g
}

// interrupt calls start, and calls fault while the backup is held after its first pack.
func (g *packGate) interrupt(l *lab, start, fault func()) {
	l.Helper()
	hold := packHold{make(chan struct{}), make(chan struct{})}
	defer close(hold.released)
	g.holds <- hold
	start()
	l.await(dataTimeout, "the backup to upload a pack", func() string {
		select {
		case <-hold.reached:
			return ""
		default:
			return "it has uploaded none"
		}
	})
	fault()
}

func TestIncrementalBackupSurvivesPowerLoss(t *testing.T) {
	server := s3test.Start(t)
	server.CreateBucket(t, "backups")
	gate := newPackGate(t, server.URL)
	useBucket(t, gate.URL)
	b := startBackupLab(t, "", "--disk", "1G")
	b.destination = "s3://backups/skein"
	ids := []string{b.backUp()}

	for _, victims := range [][]string{nil, threeNodes} { // the CLI's host, and then the cluster
		b.rewriteTable()
		cmd := b.command("skein", b.createArgs()...)
		var output strings.Builder
		cmd.Stderr = &output
		gate.interrupt(b.lab, func() { b.check(cmd.Start()) }, func() {
			if victims == nil {
				b.check(cmd.Process.Kill())
			} else {
				b.killUnpredicted("all nodes fail at once", victims...)
			}
		})
		if err := cmd.Wait(); err == nil {
			t.Fatal("the interrupted backup succeeded")
		}
		t.Log(&output)
		b.checkListed(ids...)
		b.lab.lab("heal")
		b.awaitCluster()
		b.await(dataTimeout, "the Pod to run", func() string { return b.try("exec", "deploy/files", "--", "busybox", "true").failure() })
		ids = append(ids, b.backUp())
		if added := b.backups(b.destination)[0].Added; victims != nil && added >= int64(*chainSize)<<20 {
			t.Errorf("the next backup added %d bytes, want it to reuse the uploaded pack", added)
		}
	}
	for _, id := range ids {
		b.restore(id)
	}
}
