//go:build kernel

package dirsnapshot

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"strings"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
	"github.com/skein-dev/skein/runtime/volume/replication"
)

const megabyte = 1 << 20

func (w *world) wantBelowLimit() {
	w.t.Helper()
	free, err := w.room(maxUsed + 1) // the catalog is written after the last check
	must(w.t, err)
	if free < 0 {
		w.t.Fatalf("the disk has %d bytes too many", -free)
	}
}

// fill takes all free space of a disk.
func fill(t testingT, dir string) {
	t.Helper()
	f, err := os.OpenFile(dir+"/filler", os.O_WRONLY|os.O_CREATE|os.O_APPEND, 0o600)
	must(t, err)
	defer f.Close()
	for err == nil {
		_, err = f.Write(make([]byte, 64<<10))
	}
}

// damage flips a bit in the pack that has some data.
func (w *world) damage(data string) {
	w.t.Helper()
	for _, name := range w.packFiles() {
		if i := strings.Index(read(w.t, name), data[:64]); i >= 0 {
			writeAt(w.t, name, int64(i), string([]byte{data[0] ^ 1}))
			return
		}
	}
	w.t.Fatalf("no pack has the data")
}

func TestUnusedStoreCreatesNothing(t *testing.T) {
	w := newWorld(t, 16, 16)
	wantEqual(t, "busy", w.sync(&skeinv1.SyncDirectoriesRequest{}).GetBusy(), false)
	w.pass(time.Hour)
	entries, err := os.ReadDir(w.dataDir)
	must(t, err)
	wantEqual(t, "files", len(entries), 0)
	wantEqual(t, "needs no timer", w.isEmpty(), true)

	w.take("s")
	wantEqual(t, "mode of the store", stat(t, w.cfg.Dir).Mode&0o777, 0o700)
}

func TestProblemsLeaveTheOtherDirectoriesSaved(t *testing.T) {
	w := newWorld(t, 16, 64)
	w.cfg.MaxSize = 20e6
	write(t, w.data+"/file", "saved")
	write(t, w.project+"/large/file", noise(1, 21e6))
	write(t, w.project+"/unfitting/file", noise(2, 14*megabyte))
	write(t, w.project+"/.env", "A=1")
	must(t, unix.Mkfifo(w.project+"/pipe", 0o600), os.Mkdir(w.project+"/vanished", 0o755))
	w.node.vanished = w.project + "/vanished"
	w.mount(w.project+"/large", w.project+"/unfitting", w.node.vanished, w.project+"/missing", w.project+"/pipe", w.project+"/.env", "/dev/null", w.data)
	w.set.Leave = []string{w.project + "/.env"}

	results, err := w.tryTake("s")
	must(t, err)
	var got []string
	for _, r := range results {
		got = append(got, fmt.Sprint(r.GetQuiet(), " ", r.GetProblem()))
	}
	wantEqual(t, "results", got, []string{
		"false it has more than 0.02 GB", "false a snapshot would fill the disk of skein's data directory beyond 80%", "false " + problemVanished,
		"true it does not exist", "true it is neither a directory nor a regular file", "true the project is read from it",
		"true it belongs to the operating system", "false ",
	})
	wantEqual(t, "stored", w.sync(&skeinv1.SyncDirectoriesRequest{}).GetSnapshots()[0].GetDirectories(), []string{w.data})
}

func TestDirectoryThatOutgrowsTheLimit(t *testing.T) {
	w := newWorld(t, 16, 16)
	w.cfg.MaxSize = 2e6
	write(t, w.data+"/a", noise(1, 15e5))
	w.take("small")
	write(t, w.data+"/b", noise(2, 15e5))

	results, err := w.tryTake("large")
	must(t, err)
	wantEqual(t, "problem", results[0].GetProblem(), "it has more than 0.002 GB")
	w.pass(time.Minute)
	wantEqual(t, "earlier snapshot", w.saved("small", "a"), noise(1, 15e5))
}

func TestSnapshotsShareDataAndMetadata(t *testing.T) {
	w := newWorld(t, 64, 64)
	const files = 3000
	for i := range files {
		write(t, fmt.Sprintf("%s/%d/%d", w.data, i%50, i), noise(uint64(i), 100))
	}
	w.take("0")
	w.take("settled") // a file that was read within a tick of its write is read again
	first := w.storeSize()

	write(t, w.data+"/7/7", "changed")
	if added := w.take("1")[0].GetBytes(); added <= 0 || added > first/10 {
		t.Errorf("a snapshot with one change added %d bytes to %d", added, first)
	}
}

func TestJointSnapshot(t *testing.T) {
	w := newWorld(t, 16, 16)
	write(t, w.data+"/file", "first")
	w.node.beforeFreeze = func() { write(t, w.data+"/file", "at the instant") }
	w.node.afterFreeze = func() { write(t, w.data+"/file", "later") }
	await := func(_ context.Context, step skeinv1.CaptureStep) error {
		w.node.record(strings.TrimPrefix(step.String(), "CAPTURE_STEP_"))
		return nil
	}
	take := func(start *skeinv1.DirectorySnapshotStart) string {
		w.node.calls = nil
		start.Set = w.set
		_, err := w.Take(t.Context(), start, await)
		must(t, err)
		return strings.Join(w.node.calls, " ")
	}

	wantEqual(t, "steps", take(&skeinv1.DirectorySnapshotStart{Id: "s", Joint: true}), "READ before-copy READY freeze CUT thaw after-copy")
	wantEqual(t, "file", w.saved("s", "file"), "at the instant")
	wantEqual(t, "steps of a repetition", take(&skeinv1.DirectorySnapshotStart{Id: "s"}), "")
	wantEqual(t, "file after a repetition", w.saved("s", "file"), "at the instant")
	wantEqual(t, "steps if stopped", take(&skeinv1.DirectorySnapshotStart{Id: "stopped", Stopped: true}), "")
	wantEqual(t, "steps of a refresh", take(&skeinv1.DirectorySnapshotStart{}), "")

	w.set.Directories[0].NoHooks = true
	wantEqual(t, "steps without hooks", take(&skeinv1.DirectorySnapshotStart{Id: "t", Joint: true}), "READ READY freeze CUT thaw")
	w.mount(w.project + "/missing")
	wantEqual(t, "steps without data", take(&skeinv1.DirectorySnapshotStart{Id: "u", Joint: true}), "READ READY CUT")
}

func TestLongFreezeIsAnError(t *testing.T) {
	w := newWorld(t, 16, 16)
	await := func(_ context.Context, step skeinv1.CaptureStep) error {
		if step == skeinv1.CaptureStep_CAPTURE_STEP_CUT {
			return replication.ErrFreeze
		}
		return nil
	}

	_, err := w.Take(t.Context(), &skeinv1.DirectorySnapshotStart{Set: w.set, Id: "s", Joint: true}, await)
	wantEqual(t, "too long", errors.Is(err, replication.ErrFreeze), true)
	wantEqual(t, "snapshots", w.stored(), nil)
}

func TestCanceledFirstReadKeepsItsProgress(t *testing.T) {
	w := newWorld(t, 64, 64)
	for i := range 20 {
		write(t, fmt.Sprintf("%s/%02d", w.data, i), noise(uint64(i), megabyte))
	}
	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()
	checkpoints := 0
	ctx = replication.WithPace(ctx, func() {
		checkpoints++
		if checkpoints == 20 {
			cancel()
		}
	})

	_, err := w.Take(ctx, &skeinv1.DirectorySnapshotStart{Set: w.set, Id: "s"}, nil)
	wantEqual(t, "canceled", errors.Is(err, context.Canceled), true)
	wantEqual(t, "snapshots", w.stored(), nil)
	key := treeKey("wiki", w.set.GetDirectories()[0])
	store, err := w.openPacks(key)
	must(t, err)
	defer store.Close()
	progress, err := readIndex(store, w.records.read().latestIndex(key), nil)
	must(t, err)
	wantEqual(t, "bytes that need not be read again", dataSize(progress), 10*megabyte)

	w.pass(0)
	if added := w.take("s")[0].GetBytes(); added > 10_000 {
		t.Errorf("the snapshot added %d bytes after the base was completed", added)
	}
	wantEqual(t, "last file", w.saved("s", "19"), noise(19, megabyte))
}

func TestBases(t *testing.T) {
	w := newWorld(t, 16, 16)
	write(t, w.data+"/a", noise(1, megabyte))
	w.mount(w.data, w.project+"/missing")
	req := &skeinv1.SyncDirectoriesRequest{Bases: []*skeinv1.DirectorySet{w.set}}
	wantEqual(t, "busy at first", w.sync(req).GetBusy(), true)

	w.pass(0)
	res := w.sync(req)
	wantEqual(t, "busy", res.GetBusy(), false)
	wantEqual(t, "problem", res.GetBases()[0].GetDirectories()[1].GetProblem(), problemMissing)
	wantEqual(t, "megabytes", w.storeSize()/megabyte, 1)

	w.pass(recheckInterval)
	write(t, w.data+"/b", noise(2, megabyte))
	w.pass(time.Hour)
	wantEqual(t, "megabytes after an hour", w.storeSize()/megabyte, 1)
	w.pass(refreshInterval)
	wantEqual(t, "megabytes after a refresh", w.storeSize()/megabyte, 2)

	w.sync(&skeinv1.SyncDirectoriesRequest{})
	w.pass(time.Hour)
	wantEqual(t, "megabytes an hour after the last request", w.storeSize()/megabyte, 2)
	w.pass(keepUnwanted)
	wantEqual(t, "packs", w.packFiles(), nil)
	wantEqual(t, "needs no timer", w.isEmpty(), true)
}

func TestRunCreatesARequestedBase(t *testing.T) {
	w := newWorld(t, 16, 16)
	write(t, w.data+"/file", noise(1, megabyte))
	ctx, cancel := context.WithCancel(t.Context())
	done := make(chan error, 1)
	go func() { done <- w.Run(ctx) }()

	for w.sync(&skeinv1.SyncDirectoriesRequest{Bases: []*skeinv1.DirectorySet{w.set}}).GetBusy() {
		time.Sleep(time.Millisecond)
	}
	cancel()
	must(t, <-done)
	wantEqual(t, "megabytes", w.storeSize()/megabyte, 1)
}

func TestBaseGivesWayToASnapshot(t *testing.T) {
	w := newWorld(t, 16, 16)
	write(t, w.data+"/file", "data")
	started := make(chan struct{})
	interrupted := make(chan struct{})
	go func() {
		defer close(interrupted)
		ctx, cancel := context.WithCancel(t.Context())
		defer cancel()
		w.worker.begin(cancel)
		_ = w.worker.runTask(ctx, &task{namespace: "wiki", run: func(ctx context.Context, _ func()) error {
			close(started)
			<-ctx.Done()
			return nil
		}})
	}()

	<-started
	w.take("s")
	<-interrupted
}

func TestUnlistedSnapshotsExpire(t *testing.T) {
	w := newWorld(t, 16, 16)
	for i, id := range []string{"kept", "deleted", "unlisted"} {
		write(t, w.data+"/file", noise(uint64(i), megabyte))
		w.take(id)
	}

	w.sync(&skeinv1.SyncDirectoriesRequest{Keep: []string{"kept"}, Delete: []string{"deleted"}})
	w.pass(keepUnlisted - time.Hour)
	wantEqual(t, "snapshots", w.stored(), []string{"kept", "unlisted"})
	w.restart()
	w.pass(time.Hour)
	wantEqual(t, "snapshots after a week", w.stored(), []string{"kept"})
	wantEqual(t, "megabytes", w.storeSize()/megabyte, 1)
	wantEqual(t, "file", w.saved("kept", "file"), noise(0, megabyte))
}

// takeVersions takes snapshots "0", "1" and so on, with 3 MB of data each.
func (w *world) takeVersions(count int) {
	for i := range count {
		write(w.t, w.data+"/file", noise(uint64(i), 3*megabyte))
		w.take(fmt.Sprint(i))
		w.wantBelowLimit()
	}
}

func TestOldestSnapshotsYieldToNewOnes(t *testing.T) {
	w := newWorld(t, 16, 16)
	w.takeVersions(6)

	wantEqual(t, "snapshots", w.stored(), []string{"2", "3", "4", "5"})
	wantEqual(t, "loss", w.sync(&skeinv1.SyncDirectoriesRequest{}).GetSnapshots()[0].GetLoss(), "the node's disk was 80% full")
	wantEqual(t, "oldest file", w.saved("2", "file"), noise(2, 3*megabyte))
}

func TestPinnedSnapshotsYieldOnlyToProduction(t *testing.T) {
	w := newWorld(t, 16, 16)
	w.takeVersions(2)
	w.sync(&skeinv1.SyncDirectoriesRequest{Keep: []string{"0", "1"}, Pinned: []string{"0"}})
	write(t, w.data+"/file", noise(2, 3*megabyte))
	w.revertTo("1", "r")

	for i := range uint64(2) {
		write(t, w.data+"/file", noise(3+i, 3*megabyte))
		w.take(fmt.Sprint(3 + i))
	}
	wantEqual(t, "snapshots", w.stored(), []string{"0", "before-r", "3", "4"})

	write(t, w.data+"/large", noise(9, 5*megabyte))
	_, err := w.PrepareRevert(t.Context(), w.request("0", "large"))
	wantError(t, err, "its present state cannot be set aside")
	wantEqual(t, "snapshots after a revert without room", w.stored(), []string{"0", "before-r", "3", "4"})

	for i, want := range [][]string{{"0", "before-r", "4"}, {"0", "before-r"}, {"before-r"}} {
		write(t, fmt.Sprint(w.dataDir, "/image", i), noise(9, 3*megabyte))
		w.pass(pollInterval)
		wantEqual(t, fmt.Sprint("snapshots after image ", i), w.stored(), want)
	}
}

func TestNothingYieldsToADirectoryThatCannotFit(t *testing.T) {
	w := newWorld(t, 16, 32)
	w.takeVersions(2)
	write(t, w.data+"/large", noise(9, 14*megabyte))

	results, err := w.tryTake("large")
	must(t, err)
	wantEqual(t, "problem", results[0].GetProblem(), "a snapshot would fill the disk of skein's data directory beyond 80%")
	wantEqual(t, "snapshots", w.stored(), []string{"0", "1"})
	w.pass(time.Minute)
	wantEqual(t, "megabytes", w.storeSize()/megabyte, 6)
}

func TestSnapshotsYieldToProduction(t *testing.T) {
	w := newWorld(t, 16, 16)
	w.takeVersions(4)
	w.mustPrepare(w.request("0", "r"))
	w.sync(&skeinv1.SyncDirectoriesRequest{Reverts: []string{"r"}})

	write(t, w.dataDir+"/image", noise(9, 2*megabyte))
	w.pass(pollInterval)
	w.wantBelowLimit()
	wantEqual(t, "snapshots", w.stored(), []string{"0", "2", "3", "before-r"})

	fill(t, w.dataDir)
	w.pass(pollInterval)
	write(t, w.dataDir+"/log", noise(9, 2*megabyte))
	wantEqual(t, "snapshots on a full disk", w.stored(), []string{"0", "before-r"})

	write(t, w.data+"/note", "by the host")
	must(t, w.Revert(t.Context(), w.request("0", "r")))
	wantEqual(t, "later write", w.saved("before-r", "note"), "by the host")
	wantEqual(t, "file", read(t, w.data+"/file"), noise(0, 3*megabyte))
}

func TestDiskFillsDuringASnapshot(t *testing.T) {
	for step := 0; ; step++ {
		w := newWorld(t, 8, 8)
		writeOldVersion(w)
		w.take("old")
		writeNewVersion(w)
		remaining := step
		w.step = func(string) {
			remaining--
			if remaining == -1 {
				fill(t, w.dataDir)
			}
		}

		results, err := w.tryTake("new")
		must(t, err)
		if results[0].GetProblem() == "" {
			wantEqual(t, "new file", w.saved("new", "linked"), "new")
		} else {
			wantEqual(t, "snapshots", w.stored(), []string{"old"})
		}
		wantEqual(t, "old file", w.saved("old", "linked"), "old")
		if remaining >= 0 {
			return
		}
	}
}

func TestRevertWithoutRoomChangesNothing(t *testing.T) {
	w := newWorld(t, 16, 4)
	write(t, w.data+"/file", noise(1, 3*megabyte))
	w.take("s")
	write(t, w.data+"/file", "truncated")
	write(t, w.project+"/other", noise(2, 2*megabyte))

	_, err := w.PrepareRevert(t.Context(), w.request("s", "r"))
	wantError(t, err, "that needs 3.1 MB on its disk")
	wantEqual(t, "file", read(t, w.data+"/file"), "truncated")
	wantEqual(t, "held", w.isHeld(w.data), false)
}

func TestDiskFillsDuringARevert(t *testing.T) {
	w := newWorld(t, 16, 4)
	write(t, w.data+"/file", noise(1, megabyte))
	want := describeTree(t, w.data)
	w.take("s")
	write(t, w.data+"/file", "truncated")
	req := w.request("s", "r")
	w.mustPrepare(req)

	w.step = func(name string) {
		if name == "write file" {
			fill(t, w.project)
		}
	}
	wantError(t, w.Revert(t.Context(), req), "no space left on device")
	wantEqual(t, "held", w.isHeld(w.data), true)

	w.restart()
	must(t, os.Remove(w.project+"/filler"), w.Revert(t.Context(), req))
	wantEqual(t, "files", describeTree(t, w.data), want)
	wantEqual(t, "file that was set aside", w.saved("before-r", "file"), "truncated")
}

func TestStuckRevertBacksOff(t *testing.T) {
	w := newWorld(t, 16, 4)
	write(t, w.data+"/file", noise(1, megabyte))
	w.take("s")
	write(t, w.data+"/file", "truncated")
	req := w.request("s", "r")
	w.interruptRevert(req, "write file")
	fill(t, w.project)

	attempts := 0
	w.step = func(name string) {
		if name == "write file" {
			attempts++
		}
	}
	for range 1800 { // the leader's calls in an hour
		wantError(t, w.Revert(t.Context(), req), "no space left on device")
		w.now = w.now.Add(2 * time.Second)
	}
	if attempts < 60 || attempts > 90 {
		t.Errorf("got %d attempts in an hour, want about one a minute", attempts)
	}

	must(t, os.Remove(w.project+"/filler"))
	w.now = w.now.Add(maxBackoff)
	must(t, w.Revert(t.Context(), req))
}

func TestDamageIsFoundBeforeAFileChanges(t *testing.T) {
	damages := map[string]func(*world){
		"bit":       func(w *world) { w.damage(noise(2, 1000)) },
		"truncated": func(w *world) { must(t, os.Truncate(w.packFiles()[0], 100)) },
		"deleted":   func(w *world) { must(t, os.Remove(w.packFiles()[0])) },
	}
	for name, damage := range damages {
		t.Run(name, func(t *testing.T) {
			w := newWorld(t, 16, 16)
			write(t, w.data+"/a", noise(1, 1000))
			write(t, w.data+"/b", noise(2, 1000))
			w.take("s")
			damage(w)
			write(t, w.data+"/a", "new")
			write(t, w.data+"/b", "new")
			want := describeTree(t, w.data)

			_, err := w.PrepareRevert(t.Context(), w.request("s", "r"))
			wantError(t, err, "cannot revert "+w.data)
			wantEqual(t, "files", describeTree(t, w.data), want)
			wantEqual(t, "held", w.isHeld(w.data), false)

			w.pass(0)
			wantEqual(t, "snapshots", w.stored(), nil)
			wantEqual(t, "loss", w.sync(&skeinv1.SyncDirectoriesRequest{}).GetSnapshots()[0].GetLoss(), lossDamage)
			w.take("next")
			wantEqual(t, "next snapshot", w.saved("next", "b"), "new")
		})
	}
}

func TestDamagedPresentStateIsStoredAgain(t *testing.T) {
	w := newWorld(t, 16, 16)
	write(t, w.data+"/file", "old")
	w.take("s")
	write(t, w.data+"/file", noise(1, 1000))
	w.take("later")
	w.damage(noise(1, 1000))

	w.revertTo("s", "r")
	wantEqual(t, "file that was set aside", w.saved("before-r", "file"), noise(1, 1000))
}

func TestSilentDamageIsFound(t *testing.T) {
	w := newWorld(t, 16, 16)
	write(t, w.data+"/file", noise(1, 1000))
	w.take("s")
	w.damage(noise(1, 1000))

	w.pass(verifyInterval)
	wantEqual(t, "snapshots", w.stored(), nil)
	w.take("next")
	wantEqual(t, "next snapshot", w.saved("next", "file"), noise(1, 1000))
}

func TestVerifyingSnapshotRepairsSilentDamage(t *testing.T) {
	w := newWorld(t, 16, 16)
	write(t, w.data+"/file", noise(1, 1000))
	w.take("earlier")
	w.damage(noise(1, 1000))

	_, err := w.Take(t.Context(), &skeinv1.DirectorySnapshotStart{Set: w.set, Id: "s", Verify: true}, nil)
	must(t, err)
	w.pass(0)
	wantEqual(t, "snapshots", w.stored(), []string{"earlier", "s"})

	write(t, w.data+"/file", "bad update")
	w.revertTo("s", "r")
	wantEqual(t, "file", read(t, w.data+"/file"), noise(1, 1000))
}

func TestDamagedCatalog(t *testing.T) {
	w := newWorld(t, 16, 16)
	write(t, w.data+"/file", "data")
	w.take("s")
	write(t, w.cfg.Dir+"/"+catalogFile, "{}")
	w.restart()
	wantEqual(t, "snapshots with a duplicate", w.stored(), []string{"s"})

	write(t, w.cfg.Dir+"/"+catalogFile+".dup", "")
	w.restart()
	w.worker.removeOrphans()
	wantEqual(t, "snapshots", w.stored(), nil)
	wantEqual(t, "packs", w.packFiles(), nil)
	w.take("next")
}

func TestListAndRead(t *testing.T) {
	w := newWorld(t, 16, 16)
	file := w.project + "/wiki.db"
	w.mount(w.data, file)
	write(t, file, "rows")
	write(t, w.data+"/dir/caf\xe9", "coffee")
	writeAt(t, w.data+"/dir/sparse", 20_000, "end")
	must(t, os.Symlink("dir", w.data+"/link"), unix.Mkfifo(w.data+"/pipe", 0o600))
	w.take("s")

	list := func(directory, path string) (names []string, _ error) {
		listing, err := w.List(t.Context(), &skeinv1.DirectorySnapshotPath{Snapshot: "s", Directory: directory, Path: []byte(path)})
		for _, e := range listing.GetEntries() {
			names = append(names, fmt.Sprintf("%s %o %d", e.GetName(), e.GetMode()>>12, e.GetSize()))
		}
		return names, err
	}
	for _, c := range []struct {
		directory, path string
		want            []string
	}{
		{w.data, "/", []string{"dir 4 0", "link 12 0", "pipe 1 0"}},
		{w.data, "../dir/", []string{"caf\xe9 10 6", "sparse 10 20003"}},
		{file, "", []string{"wiki.db 10 4"}},
	} {
		got, err := list(c.directory, c.path)
		must(t, err)
		wantEqual(t, "listing of "+c.path, got, c.want)
	}

	sparse := string(make([]byte, 20_000)) + "end"
	for _, c := range []struct {
		directory, path string
		want            map[string]string
	}{
		{w.data, "/", map[string]string{"root/": "", "root/dir/": "", "root/dir/caf\xe9": "coffee", "root/dir/sparse": sparse, "root/link": "dir"}},
		{w.data, "dir/caf\xe9", map[string]string{"caf\xe9": "coffee"}},
		{w.data, "link", map[string]string{"link": "dir"}},
		{file, "/", map[string]string{"wiki.db": "rows"}},
		{file, "wiki.db", map[string]string{"wiki.db": "rows"}},
	} {
		got, err := w.archive("s", c.directory, c.path)
		must(t, err)
		wantEqual(t, "archive of "+c.path, got, c.want)
	}

	for _, missing := range [][2]string{{w.data, "none"}, {w.data, "link/sparse"}, {file, "data"}, {file, "wiki.db/x"}, {"/other", ""}} {
		_, listErr := list(missing[0], missing[1])
		_, readErr := w.archive("s", missing[0], missing[1])
		if !errors.Is(listErr, fs.ErrNotExist) || !errors.Is(readErr, fs.ErrNotExist) {
			t.Errorf("%v: got %v and %v, want fs.ErrNotExist", missing, listErr, readErr)
		}
	}
}
