//go:build kernel

package dirsnapshot

import (
	"net"
	"os"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
	"golang.org/x/sys/unix"
	"google.golang.org/protobuf/testing/protocmp"

	"github.com/skein-dev/skein/agent/node/datause"
	"github.com/skein-dev/skein/internal/backup/clusterbackup"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
	"github.com/skein-dev/skein/runtime/disk/disktest"
)

func wantPlan(t *testing.T, got []*skeinv1.DirectoryChanges, want ...*skeinv1.DirectoryChanges) {
	t.Helper()
	if diff := cmp.Diff(want, got, protocmp.Transform()); diff != "" {
		t.Fatalf("plan (-want +got):\n%s", diff)
	}
}

// wantRefusal checks that the plan and the preparation report a problem, and that nothing stays held.
func wantRefusal(t *testing.T, w *world, snapshot, problem string) {
	t.Helper()
	if got := w.plan(snapshot)[0].GetProblem(); !strings.Contains(got, problem) {
		t.Fatalf("the plan has problem %q, want %q", got, problem)
	}
	_, err := w.PrepareRevert(t.Context(), w.request(snapshot, "refused"))
	wantError(t, err, problem)
	wantEqual(t, "held", w.isHeld(w.data), false)
}

func TestFilesAddedSinceAreCountedAndSetAside(t *testing.T) {
	w := newWorld(t, 16, 16)
	write(t, w.data+"/page", "old")
	write(t, w.data+"/deleted", "old")
	w.take("s")
	write(t, w.data+"/page", "newer")
	write(t, w.data+"/photos/caf\xe9.jpg", "photo")
	must(t, os.Remove(w.data+"/deleted"))

	wantPlan(t, w.plan("s"), &skeinv1.DirectoryChanges{
		Name: w.data, Deleted: 1, Replaced: 1, Restored: 1, Bytes: 10,
		DeletedNames: []string{`"photos/caf\xe9.jpg"`}, ReplacedNames: []string{"page"},
	})
	w.revertTo("s", "r")
	wantPlan(t, w.plan("s"), &skeinv1.DirectoryChanges{Name: w.data})
	wantEqual(t, "photo", w.saved("before-r", "photos/caf\xe9.jpg"), "photo")
	wantEqual(t, "the tracker forgets the directory", w.node.forgotten(w.data), true)
	wantEqual(t, "the tracker forgets its parent", w.node.forgotten(w.project), false)
}

func TestRevertWritesOnlyTheBlocksThatDiffer(t *testing.T) {
	w := newWorld(t, 16, 16)
	writeAt(t, w.data+"/db", 1<<20, noise(1, 1<<20))
	write(t, w.data+"/same", "same")
	before := stat(t, w.data+"/db")
	w.take("s")
	writeAt(t, w.data+"/db", 0, "in the hole")
	writeAt(t, w.data+"/db", 3<<19, "in the data")

	var writes []string
	w.step = func(name string) {
		if strings.HasPrefix(name, "write a block") || strings.Contains(name, "same") {
			writes = append(writes, name)
		}
	}
	w.revertTo("s", "r")
	wantEqual(t, "writes", writes, []string{"write a block of db", "write a block of db"})
	wantEqual(t, "inode", stat(t, w.data+"/db").Ino, before.Ino)
	wantEqual(t, "allocated sectors", stat(t, w.data+"/db").Blocks, before.Blocks)
}

func TestMountOfTheProjectDirectory(t *testing.T) {
	w := newWorld(t, 16, 16)
	w.mount(w.project)
	w.set.Leave = []string{w.project + "/compose.yaml", w.project + "/config", w.project + "/former"}
	must(t, os.Mkdir(w.project+"/conf.d", 0o755), os.Symlink("conf.d", w.project+"/config"))
	for _, name := range []string{"compose.yaml", ".git/HEAD", "conf.d/app.ini", "former/file", "data/db", "uploads/file"} {
		write(t, w.project+"/"+name, "old")
	}
	w.take("s")

	w.set.Leave = w.set.Leave[:2]
	w.set.Foreign = []string{w.project + "/uploads"}
	mountMemory(t, w.project+"/usb", 1)
	left := []string{
		".git/HEAD", ".skein-restore-1/file", "backups/packs/1", "backups/" + clusterbackup.MarkFile, "compose.yaml", "conf.d/app.ini",
		"former/file", "plugin/src/.git/HEAD", "uploads/file", "usb/file",
	}
	for _, name := range append(left, "data/db", "plugin/src/main.go") {
		write(t, w.project+"/"+name, "new")
	}

	wantPlan(t, w.plan("s"), &skeinv1.DirectoryChanges{
		Name: w.project, Deleted: 1, Replaced: 1, Bytes: 6, DeletedNames: []string{"plugin/src/main.go"}, ReplacedNames: []string{"data/db"},
		Left: []string{
			".git", ".skein-restore-1", "backups/packs", "backups/" + clusterbackup.MarkFile, "compose.yaml", "conf.d", "config", "former",
			"plugin/src/.git", "uploads",
		},
	})
	w.revertTo("s", "r")
	wantEqual(t, "database", read(t, w.data+"/db"), "old")
	for _, name := range left {
		wantEqual(t, name, read(t, w.project+"/"+name), "new")
	}
}

func TestPathOfAContainerInDockerIsLeft(t *testing.T) {
	w := newWorld(t, 16, 16)
	write(t, w.data+"/db", "old")
	write(t, w.data+"/other/db", "old")
	w.take("s")

	w.dockerPaths = []string{w.project, w.data + "/other"}
	write(t, w.data+"/db", "new")
	write(t, w.data+"/other/db", "new")
	w.revertTo("s", "r")

	wantEqual(t, "the project's database", read(t, w.data+"/db"), "old")
	wantEqual(t, "the container's database", read(t, w.data+"/other/db"), "new")
}

func TestDataDirectoryInsideIsLeft(t *testing.T) {
	w := newWorld(t, 16, 16)
	w.dataDir = w.data + "/skein"
	must(t, os.Mkdir(w.dataDir, 0o700))
	w.restart()
	write(t, w.data+"/db", "old")
	w.take("s")
	write(t, w.data+"/db", "new")

	w.revertTo("s", "r")
	wantEqual(t, "database", read(t, w.data+"/db"), "old")
	wantEqual(t, "database that was set aside", w.saved("before-r", "db"), "new")
}

func TestHardLinkOutsideKeepsItsContent(t *testing.T) {
	w := newWorld(t, 16, 16)
	write(t, w.data+"/film", "old")
	write(t, w.data+"/song", "same")
	w.take("s")
	write(t, w.data+"/film", "new")
	must(t, os.Chmod(w.data+"/song", 0o600), os.Link(w.data+"/film", w.project+"/film"), os.Link(w.data+"/song", w.project+"/song"))

	w.revertTo("s", "r")
	wantEqual(t, "file inside", read(t, w.data+"/film"), "old")
	wantEqual(t, "file outside", read(t, w.project+"/film"), "new")
	wantEqual(t, "mode inside", stat(t, w.data+"/song").Mode&0o777, 0o644)
	wantEqual(t, "mode outside", stat(t, w.project+"/song").Mode&0o777, 0o600)
}

func TestSingleFile(t *testing.T) {
	w := newWorld(t, 16, 16)
	file := w.data + "/wiki.db"
	w.mount(file)
	write(t, file, "old")
	inode := stat(t, file).Ino
	w.take("s")
	write(t, file, "new")
	write(t, w.data+"/neighbor", "stays")
	must(t, os.Chmod(w.data, 0o700))

	w.revertTo("s", "1")
	wantEqual(t, "content", read(t, file), "old")
	wantEqual(t, "inode", stat(t, file).Ino, inode)
	wantEqual(t, "neighbor", read(t, w.data+"/neighbor"), "stays")
	wantEqual(t, "mode of the parent", stat(t, w.data).Mode&0o777, 0o700)

	must(t, os.Link(file, w.data+"/copy"))
	w.revertTo("before-1", "2")
	wantEqual(t, "content with a link", read(t, file), "new")
	wantEqual(t, "other link", read(t, w.data+"/copy"), "old")

	must(t, os.Remove(file))
	w.revertTo("s", "3")
	wantEqual(t, "content after a deletion", read(t, file), "old")
}

func TestNestedDirectoriesAndAliases(t *testing.T) {
	w := newWorld(t, 16, 16)
	inner := w.data + "/var/db"
	must(t, os.Symlink("data", w.project+"/alias"))
	w.mount(inner, w.data, w.project+"/alias")
	write(t, w.data+"/page", "old")
	write(t, inner+"/table", noise(1, 1<<20))
	want := describeTree(t, w.data)
	w.take("s")
	if size := w.storeSize(); size > 11<<20/10 {
		t.Errorf("the store has %d bytes, want the table once", size)
	}
	wantEqual(t, "inner file through the outer directory", w.saved("s", "var/db/table"), noise(1, 1<<20))

	must(t, os.RemoveAll(w.data+"/var"))
	write(t, w.data+"/page", "new")
	w.revertTo("s", "r")
	wantEqual(t, "files", describeTree(t, w.data), want)
}

func TestLinkSwappedInIsNotFollowed(t *testing.T) {
	for _, step := range []string{"before the revert", "remove dir/added", "write dir/file", "set the metadata of dir/file", "finish dir"} {
		for _, swapped := range []string{"/dir", "/dir/file"} {
			t.Run(step+swapped, func(t *testing.T) {
				w := newWorld(t, 16, 16)
				write(t, w.data+"/dir/file", "old")
				must(t, os.Chmod(w.data+"/dir/file", 0o666), os.Chmod(w.data+"/dir", 0o777))
				want := describeTree(t, w.data)
				w.take("s")
				for _, dir := range []string{w.data, w.project + "/outside"} {
					write(t, dir+"/dir/file", "new")
					write(t, dir+"/dir/added", "new")
				}
				outside := describeTree(t, w.project+"/outside")

				swap := func() {
					must(t, os.RemoveAll(w.data+swapped), os.Symlink(w.project+"/outside"+swapped, w.data+swapped))
					w.step = func(string) {}
				}
				if step == "before the revert" {
					swap()
				}
				w.mustPrepare(w.request("s", "r"))
				isSwapped := false
				w.step = func(name string) {
					if name == step && !isSwapped {
						isSwapped = true
						swap()
					}
				}

				must(t, w.Revert(t.Context(), w.request("s", "r")))
				wantEqual(t, "files outside", describeTree(t, w.project+"/outside"), outside)
				if step != "finish dir" { // the file is complete by then
					wantEqual(t, "files", describeTree(t, w.data), want)
				}
			})
		}
	}
}

func TestDirectoryThatBecameALinkIsRefused(t *testing.T) {
	w := newWorld(t, 16, 16)
	write(t, w.data+"/file", "old")
	w.take("s")
	write(t, w.project+"/other/file", "other")
	must(t, os.RemoveAll(w.data), os.Symlink("other", w.data))
	wantRefusal(t, w, "s", "now leads to "+w.project+"/other")

	must(t, os.Remove(w.data), os.Symlink(t.TempDir(), w.data))
	wantRefusal(t, w, "s", "leads out of "+w.project)
}

func TestSocketsDoNotStopARevert(t *testing.T) {
	w := newWorld(t, 16, 16)
	write(t, w.data+"/file", "old")
	want := describeTree(t, w.data)
	w.take("s")
	must(t, os.Remove(w.data+"/file"), os.Mkdir(w.data+"/run", 0o755))
	for _, name := range []string{"/file", "/run/socket"} {
		listener, err := net.Listen("unix", w.data+name)
		must(t, err)
		defer listener.Close()
	}

	w.revertTo("s", "r")
	wantEqual(t, "files", describeTree(t, w.data), want)
}

func TestSharedDirectoryIsRefused(t *testing.T) {
	w := newWorld(t, 16, 16)
	write(t, w.data+"/file", "old")
	w.take("s")
	must(t, os.Symlink("data", w.project+"/alias"))
	w.set.Foreign = []string{w.project + "/alias"}

	wantEqual(t, "shared", w.take("shared")[0].GetShared(), true)
	wantEqual(t, "shared in the plan", w.plan("s")[0].GetShared(), true)
	wantRefusal(t, w, "s", "another project writes to it")
	w.set.Foreign = nil
	wantRefusal(t, w, "shared", "another project writes to it")
}

func TestMissingOrChangedDisk(t *testing.T) {
	w := newWorld(t, 16, 16)
	first, second := newDisk(t), newDisk(t)
	attach := func(d *ext4Disk) { must(t, unix.Mount(d.dir, w.data, "", unix.MS_BIND, "")) }
	attach(first)
	write(t, w.data+"/file", "old")
	w.take("s")

	must(t, disktest.Unmount(w.data))
	wantRefusal(t, w, "s", "its disk is not mounted at "+w.data)
	results, err := w.tryTake("without")
	must(t, err)
	wantEqual(t, "problem", results[0].GetProblem(), problemVanished)
	wantEqual(t, "quiet", results[0].GetQuiet(), false)

	attach(second)
	wantRefusal(t, w, "s", "it is on another disk")
	must(t, disktest.Unmount(w.data))

	attach(first)
	defer unix.Unmount(w.data, unix.MNT_DETACH)
	must(t, unix.Mount("", w.data, "", unix.MS_REMOUNT|unix.MS_BIND|unix.MS_RDONLY, ""))
	wantRefusal(t, w, "s", "read-only")
}

func TestDiskWithAnotherDeviceNumber(t *testing.T) {
	w := newWorld(t, 16, 16) // tmpfs has no stable ID either
	write(t, w.data+"/file", "old")
	w.take("s")
	must(t, w.records.update(func(c *catalog) { c.snapshot("s").Members[0].Disk.FS[0]++ }))

	write(t, w.data+"/file", "new")
	w.revertTo("s", "r")
	wantEqual(t, "file", read(t, w.data+"/file"), "old")
}

func TestImmutableFileIsRefused(t *testing.T) {
	w := worldIn(t, newDisk(t).dir, newDisk(t).dir)
	w.take("s")
	write(t, w.data+"/file", "new")
	f, err := os.Open(w.data + "/file")
	must(t, err)
	defer f.Close()
	const immutable = 0x10
	flags, err := unix.IoctlGetUint32(int(f.Fd()), unix.FS_IOC_GETFLAGS)
	must(t, err, unix.IoctlSetPointerInt(int(f.Fd()), unix.FS_IOC_SETFLAGS, int(flags|immutable)))

	wantRefusal(t, w, "s", "immutable")
}

func TestHold(t *testing.T) {
	w := newWorld(t, 16, 16)
	w.set.Foreign = []string{w.data + "/theirs"}
	write(t, w.data+"/file", "old")
	w.take("s")
	write(t, w.data+"/file", "new")
	must(t, os.Symlink("data", w.project+"/alias"))
	w.node.uses = []datause.Use{
		{Namespace: "wiki", Pod: "reader", ID: w.data + "/file"},
		{Namespace: "wiki", Pod: "elsewhere", ID: w.project + "/database", Writes: true},
		{Namespace: "other", Pod: "reader", ID: w.data},
		{Namespace: "other", Pod: "writer", ID: w.project + "/alias", Writes: true},
		{Namespace: "other", Pod: "neighbor", ID: w.data + "/theirs", Writes: true},
		{Namespace: "other", Pod: "monitor", ID: "/", Writes: true},
	}

	req := w.request("s", "r")
	res, err := w.PrepareRevert(t.Context(), req)
	must(t, err)
	wantEqual(t, "Pods", res.GetPods(), []string{"other/writer", "wiki/reader"})
	wantEqual(t, "snapshots", w.stored(), []string{"s"})
	wantError(t, w.Revert(t.Context(), req), "pod other/writer still uses")
	wantEqual(t, "file", read(t, w.data+"/file"), "new")

	w.restart()
	var refused []string
	for _, use := range w.node.uses {
		if w.CheckUses([]datause.Use{use}) != nil {
			refused = append(refused, use.Namespace+"/"+use.Pod)
		}
	}
	wantEqual(t, "refused after a reboot", refused, []string{"wiki/reader", "other/reader", "other/writer"})

	w.node.uses = nil
	w.revertTo("s", "r")
	wantEqual(t, "held", w.isHeld(w.data), false)
	wantEqual(t, "retries", w.node.retries, 1)
}

func TestCompletedRevertIsNotRepeated(t *testing.T) {
	w := newWorld(t, 16, 16)
	write(t, w.data+"/file", "old")
	w.take("s")
	write(t, w.data+"/file", "new")
	w.revertTo("s", "r")
	write(t, w.data+"/file", "written since")

	w.restart()
	w.revertTo("s", "r")
	wantEqual(t, "file", read(t, w.data+"/file"), "written since")
	wantEqual(t, "file that was set aside", w.saved("before-r", "file"), "new")
	wantEqual(t, "held", w.isHeld(w.data), false)
}

func TestUnlistedRevert(t *testing.T) {
	w := newWorld(t, 16, 16)
	write(t, w.data+"/file", "old")
	w.take("s")
	write(t, w.data+"/file", "new")
	w.mustPrepare(w.request("s", "1"))

	res := w.sync(&skeinv1.SyncDirectoriesRequest{Delete: []string{"s"}})
	wantEqual(t, "held after a request that may be older", w.isHeld(w.data), true)
	wantEqual(t, "busy", res.GetBusy(), true)
	wantEqual(t, "protected snapshots", w.stored(), []string{"s", "before-1"})
	w.sync(&skeinv1.SyncDirectoriesRequest{Reverts: []string{"1"}})
	w.sync(&skeinv1.SyncDirectoriesRequest{})
	wantEqual(t, "held after the leader has given up", w.isHeld(w.data), false)

	w.mustPrepare(w.request("s", "failed"))
	w.sync(&skeinv1.SyncDirectoriesRequest{FailedReverts: []string{"failed"}})
	wantEqual(t, "held after a failure", w.isHeld(w.data), false)

	w.interruptRevert(w.request("s", "2"), "write file")
	w.pass(time.Hour)
	w.sync(&skeinv1.SyncDirectoriesRequest{})
	wantEqual(t, "held once it writes", w.isHeld(w.data), true)
	w.pass(0)
	wantEqual(t, "file after the node has completed it", read(t, w.data+"/file"), "old")
	wantEqual(t, "held at the end", w.isHeld(w.data), false)
}

// newStuckWorld returns a world whose revert "stuck" has written the file a, but not b.
func newStuckWorld(t *testing.T) *world {
	w := newWorld(t, 16, 16)
	for _, name := range []string{"a", "b", "unchanged"} {
		write(t, w.data+"/"+name, "old")
	}
	w.take("s")
	write(t, w.data+"/a", "new")
	write(t, w.data+"/b", "new")
	w.interruptRevert(w.request("s", "stuck"), "write b")
	return w
}

func TestStuckRevertIsSuperseded(t *testing.T) {
	w := newStuckWorld(t)
	w.revertTo("before-stuck", "back")

	wantEqual(t, "files", read(t, w.data+"/a")+read(t, w.data+"/b"), "newnew")
	wantEqual(t, "held", w.isHeld(w.data), false)
	wantError(t, w.Revert(t.Context(), w.request("s", "stuck")), "replaced")
}

func TestStuckRevertContinuesIfItsSuccessorIsAbandoned(t *testing.T) {
	w := newStuckWorld(t)
	w.mustPrepare(w.request("before-stuck", "back"))
	w.sync(&skeinv1.SyncDirectoriesRequest{Reverts: []string{"stuck", "back"}})
	w.sync(&skeinv1.SyncDirectoriesRequest{Reverts: []string{"stuck"}})
	wantEqual(t, "held", w.isHeld(w.data), true)

	must(t, w.Revert(t.Context(), w.request("s", "stuck")))
	wantEqual(t, "files", read(t, w.data+"/a")+read(t, w.data+"/b"), "oldold")
	wantEqual(t, "held at the end", w.isHeld(w.data), false)
}

func TestWritesWhileStuckStayRecoverable(t *testing.T) {
	w := newStuckWorld(t)
	for _, name := range []string{"a", "unchanged", "added/file"} {
		write(t, w.data+"/"+name, "by the host")
	}

	must(t, w.Revert(t.Context(), w.request("s", "stuck")))
	wantPlan(t, w.plan("s"), &skeinv1.DirectoryChanges{Name: w.data})
	want := map[string]string{"a": "new", "b": "new", "unchanged": "by the host", "added/file": "by the host", ".skein-restore-1/a": "by the host"}
	for name, content := range want {
		wantEqual(t, name, w.saved("before-stuck", name), content)
	}
}

func TestWriteDuringTheRevertStaysRecoverable(t *testing.T) {
	w := newWorld(t, 16, 16)
	write(t, w.data+"/file", "old")
	w.take("s")
	write(t, w.data+"/file", "new")
	w.mustPrepare(w.request("s", "r"))
	w.step = func(name string) {
		if name == "write file" && read(t, w.data+"/file") == "new" {
			write(t, w.data+"/file", "by the host")
		}
	}

	must(t, w.Revert(t.Context(), w.request("s", "r")))
	wantEqual(t, "file", read(t, w.data+"/file"), "old")
	wantEqual(t, "file that was set aside", w.saved("before-r", "file"), "new")
	wantEqual(t, "later write", w.saved("before-r", ".skein-restore-1/file"), "by the host")
}

func TestWritesAfterThePreparationOfALargeTree(t *testing.T) {
	w := newWorld(t, 32, 32)
	for i := range 2100 { // enough for tracking
		write(t, w.data+"/pages/"+strings.Repeat("x", i%7+1)+"/"+time.Duration(i).String(), "old")
	}
	want := describeTree(t, w.data)
	w.take("s")
	w.mustPrepare(w.request("s", "r"))
	write(t, w.data+"/pages/xx/1ns", "by the host")
	write(t, w.data+"/pages/x/added", "by the host")

	must(t, w.Revert(t.Context(), w.request("s", "r")))
	wantEqual(t, "files", describeTree(t, w.data), want)
	wantEqual(t, "changed file", w.saved("before-r", "pages/xx/1ns"), "by the host")
	wantEqual(t, "added file", w.saved("before-r", "pages/x/added"), "by the host")
}

func TestPartlyRevertedDirectoryIsNotSaved(t *testing.T) {
	w := newWorld(t, 16, 16)
	w.take("s")
	write(t, w.data+"/file", "new")
	whole := w.WatchReverts([]string{w.project})
	other := w.WatchReverts([]string{w.project + "/other", "volume"})

	w.mustPrepare(w.request("s", "1"))
	must(t, whole())
	must(t, w.Revert(t.Context(), w.request("s", "1")))
	wantError(t, whole(), "is being reverted")
	must(t, other(), w.WatchReverts([]string{w.project})())

	w.interruptRevert(w.request("before-1", "2"), "write file")
	wantError(t, w.WatchReverts([]string{w.data})(), "is being reverted")
	_, err := w.tryTake("mixed")
	wantError(t, err, "is being reverted")
}

func TestDiscardingRevert(t *testing.T) {
	w := newWorld(t, 16, 16)
	write(t, w.data+"/file", "old")
	w.take("s")
	write(t, w.data+"/file", noise(1, 15<<20))
	req := w.request("s", "r")
	_, err := w.PrepareRevert(t.Context(), req)
	wantError(t, err, "cannot be set aside")

	req.SetAside = ""
	w.mustPrepare(req)
	must(t, w.Revert(t.Context(), req))
	wantEqual(t, "file", read(t, w.data+"/file"), "old")
	wantEqual(t, "snapshots", w.stored(), []string{"s"})
}

func TestDirectoryVolume(t *testing.T) {
	w := newWorld(t, 16, 16)
	write(t, w.dataDir+"/v1/volume.json", `{"id":"v1","generation":2}`)
	write(t, w.dataDir+"/v1/data/file", "old")
	write(t, w.dataDir+"/v1/data/wiki/.git/HEAD", "old")
	w.set.Directories = []*skeinv1.Directory{{Name: "claim", Volume: "v1", Generation: 2}}
	w.take("s")
	write(t, w.dataDir+"/v1/data/file", "new")
	must(t, os.RemoveAll(w.dataDir+"/v1/data/wiki"))

	w.mustPrepare(w.request("s", "r"))
	wantEqual(t, "held", w.isHeld("v1"), true)
	wantEqual(t, "another volume is held", w.isHeld("v2"), false)
	must(t, w.Revert(t.Context(), w.request("s", "r")))
	wantEqual(t, "file", read(t, w.dataDir+"/v1/data/file"), "old")
	wantEqual(t, "the service's repository", read(t, w.dataDir+"/v1/data/wiki/.git/HEAD"), "old")

	w.set.Directories[0].Generation = 3
	wantRefusal(t, w, "s", "another generation")
}
