//go:build kernel

package volume

import (
	"errors"
	"fmt"
	"io/fs"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/moby/sys/mountinfo"
	"golang.org/x/sys/unix"

	"github.com/skein-dev/skein/runtime/disk"
	"github.com/skein-dev/skein/runtime/disk/disktest"
	"github.com/skein-dev/skein/runtime/volume/overlayfs"
	"github.com/skein-dev/skein/runtime/volume/xattr"
)

// A rehearsal has a Store whose data directory is on a disk of 300 MiB, and a directory on the host.
type rehearsal struct {
	*Store
	t          *testing.T
	data, host string
	overlay    Overlay
	mounts     int
}

// newRehearsal runs script in the host's directory, and protects the given paths in it.
func newRehearsal(t *testing.T, script string, writable ...string) *rehearsal {
	t.Helper()
	r := &rehearsal{t: t, data: disktest.Mount(t, "ext4", "-b", "4096") + "/skein", host: t.TempDir(), overlay: Overlay{ID: "trial"}}
	check(t, unix.Mount(r.host, r.host, "", unix.MS_BIND, ""), unix.Mount("", r.host, "", unix.MS_SHARED, "")) // as under systemd
	t.Cleanup(func() { check(t, unmount(r.host)) })

	shell(t, r.host, script)
	for _, name := range writable {
		r.overlay.HostPaths = append(r.overlay.HostPaths, filepath.Join(r.host, name))
	}

	r.restartAgent()
	t.Cleanup(func() { check(t, r.Remove("pod"), r.Close()) })
	return r
}

func (r *rehearsal) restartAgent() {
	r.Store = must(Open(Config{
		StateDir: r.data + "/volumes", RunDir: r.data + "/run/volumes", KeepDir: r.data + "/persistent", MountsDir: r.data + "/run",
	}))(r.t)
}

func (r *rehearsal) tryMount(name string, kind HostType, sub string) (string, error) {
	r.mounts++
	return r.OverlayHost(r.t.Context(), r.overlay, "pod", "c", r.mounts, filepath.Join(r.host, name), kind, sub)
}

// mount returns a container's view of a path in the host's directory.
func (r *rehearsal) mount(name string) string {
	r.t.Helper()
	return must(r.tryMount(name, HostAny, ""))(r.t)
}

func (r *rehearsal) mountVolume(v Persistent, sub string) string {
	r.t.Helper()
	r.mounts++
	return must(r.OverlayPersistent(r.t.Context(), r.overlay.ID, "pod", "c", r.mounts, v, sub))(r.t)
}

// staysUnchanged returns a function that compares a directory with its present state.
func (r *rehearsal) staysUnchanged(dir string) func() {
	before := describeTree(r.t, dir)
	return func() { wantTree(r.t, "the real directory", dir, before) }
}

func (r *rehearsal) checkOverlay() error {
	return r.CheckOverlay(r.t.Context(), OverlayCheck{HostPaths: r.overlay.HostPaths})
}

func usageOf(t *testing.T, dir string) (used, total uint64) {
	t.Helper()
	var st unix.Statfs_t
	check(t, unix.Statfs(dir, &st))
	return disk.InUse(&st)
}

func wantErrorText(t *testing.T, err error, text string) {
	t.Helper()
	if !strings.Contains(fmt.Sprint(err), text) {
		t.Errorf("got %v, want an error with %q", err, text)
	}
}

func TestOverlayLeavesRealDirectoryIdentical(t *testing.T) {
	r := newRehearsal(t, "mkdir -p db/base; printf old | tee db/base/table db/conf db/log; ln db/conf db/link", "db")
	defer r.staysUnchanged(r.host)()
	check(t, r.checkOverlay())

	shell(t, r.mount("db"), "printf new >conf; rm log; mv base moved; chown -R 70:70 .; chmod 700 .; sync conf")
	check(t, r.Remove("pod"))
	r.restartAgent()
	expectFiles(t, r.mount("db"), map[string]string{"conf": "new", "link": "new", "moved/table": "old", "log": ""})

	r.overlay.ID = "next"
	expectFiles(t, r.mount("db"), map[string]string{"conf": "old", "log": "old"})
}

func TestOverlayIsSharedByAllNames(t *testing.T) {
	r := newRehearsal(t, `mkdir -p srv/app/files bound; printf old >srv/app/files/f; ln -s "$PWD/srv/app" link; mount --bind srv/app/files bound`, "link")
	defer r.staysUnchanged(r.host)()

	views := map[string]string{
		r.mount("bound"):           "f",
		r.mount("srv/app/files/f"): "",
		r.mount("srv/app/files"):   "f",
		r.mount("srv"):             "app/files/f",
		r.mount("."):               "bound/f",
	}
	views[must(r.tryMount("srv", HostDirectory, "app/files"))(t)] = "f"

	shell(t, r.mount("link"), "printf new >files/f")
	for dir, name := range views {
		expectFiles(t, dir, map[string]string{name: "new"})
	}
}

func TestOverlayCoversDisksBelow(t *testing.T) {
	const odd = "a b,c:d\\e\"\n=ü"
	// user::rwx, user:70:r-x, group::---, mask::r-x, other::---
	const acl = "\x02\x00\x00\x00\x01\x00\x07\x00\xff\xff\xff\xff\x02\x00\x05\x00\x46\x00\x00\x00" +
		"\x04\x00\x00\x00\xff\xff\xff\xff\x10\x00\x05\x00\xff\xff\xff\xff\x20\x00\x00\x00\xff\xff\xff\xff"
	attrs := map[string]string{"system.posix_acl_access": acl, "system.posix_acl_default": acl, "user.note": "kept"}

	r := newRehearsal(t, "mkdir -p media/memory media/late; mount -t tmpfs -o noexec none media/memory", "media")
	second := filepath.Join(r.host, "media", odd)
	check(t, os.Mkdir(second, 0o700), unix.Mount(disktest.Mount(t, "xfs"), second, "", unix.MS_MOVE, ""))
	shell(t, second, "printf old | tee film other; chown 33:44 .; chmod 2750 .")
	for name, value := range attrs {
		check(t, xattr.Set(second, xattr.Attr{Name: name, Value: value}))
	}
	defer r.staysUnchanged(r.host)()
	hostMounts := len(must(mountinfo.GetMounts(mountinfo.PrefixFilter(r.host)))(t))

	check(t, r.checkOverlay())
	view := r.mount("media")
	wantTree(t, "the overlay", view, describeTree(t, r.host+"/media"))
	for name, want := range attrs {
		if got, err := xattr.Get(filepath.Join(view, odd), name); got != want {
			t.Errorf("%s = %q, %v; want %q", name, got, err, want)
		}
	}
	if got := len(must(mountinfo.GetMounts(mountinfo.PrefixFilter(r.host)))(t)); got != hostMounts {
		t.Errorf("the host has %d mounts, want %d", got, hostMounts)
	}

	shell(t, r.host, "mount -t tmpfs -o mode=755 none media/late")
	shell(t, view, `printf new | tee "$1/film" memory/f late/f; chmod +x memory/f; test ! -x memory/f`, odd)
	expectFiles(t, r.mount("media/"+odd), map[string]string{"film": "new", "other": "old"})
}

func TestOverlayUnderReadOnlyParent(t *testing.T) {
	r := newRehearsal(t, `mkdir disk unbindable proc; mount -t tmpfs none disk; mkdir disk/app; mount -t proc none proc
		mount -t tmpfs none unbindable; mount --make-unbindable unbindable`, "disk/app")
	parent := r.mount(".")

	shell(t, r.mount("disk/app"), "printf new >f")
	shell(t, parent, "test -s disk/app/f; test -d proc/self")
	check(t, r.Remove("pod"), r.DiscardOverlay("trial"))
	shell(t, r.host, "test -d proc/self; rmdir disk/app") // the host's mounts are intact
}

func TestOverlayOfFilesAndMissingPaths(t *testing.T) {
	r := newRehearsal(t, "printf old >zone; ln -s zone localtime", "localtime", "new/dir", "created", "required")
	defer r.staysUnchanged(r.host)()
	check(t, r.checkOverlay())

	created := must(r.tryMount("created", HostFileOrCreate, ""))(t)
	sub := must(r.tryMount("new/dir", HostDirectoryOrCreate, "sub"))(t)
	shell(t, sub, `printf new | tee f "$1" "$2"`, r.mount("localtime"), created)
	expectFiles(t, r.mount("."), map[string]string{"zone": "new", "created": "new", "new/dir/sub/f": "new"})

	if _, err := r.tryMount("required", HostDirectory, ""); !errors.Is(err, fs.ErrNotExist) {
		t.Errorf("got %v for a missing directory", err)
	}
	_, err := r.tryMount("localtime", HostDirectory, "")
	wantErrorText(t, err, r.host+"/localtime is not a Directory")
	check(t, r.OverlayProblem("trial")) // these are errors of the release
}

func TestOverlaySymlinksDoNotReachRealData(t *testing.T) {
	r := newRehearsal(t, `mkdir app outside; printf old >outside/f; ln -s "$PWD/outside" app/out`, "app", "app/out")
	defer r.staysUnchanged(r.host)()

	shell(t, r.mount("app/out"), "printf new >f")
	shell(t, r.mount("app"), `test -L out; ln -s ../outside relative; ln -s "$1/outside" absolute`, r.host)
	shell(t, r.mount("app/relative/dir"), "touch f")

	if _, err := r.tryMount("app", HostAny, "out/dir"); err == nil {
		t.Error("a subPath has left its directory")
	}
	_, err := r.tryMount("app/absolute/dir", HostAny, "")
	wantErrorText(t, err, "leaves the overlay")
}

func TestOverlaySkipsPathsWithoutData(t *testing.T) {
	r := newRehearsal(t, "mkfifo fifo; mknod null c 1 3; mkdir proc unrelated; mount -t proc none proc", "fifo", "null", "proc")
	defer must(net.Listen("unix", r.host+"/sock"))(t).Close()
	check(t, r.checkOverlay())

	for _, name := range []string{"fifo", "null", "proc", "sock", "unrelated"} {
		if !os.SameFile(must(os.Stat(r.mount(name)))(t), must(os.Stat(r.host+"/"+name))(t)) {
			t.Errorf("%s is not the real one", name)
		}
	}
	shell(t, r.data, "test ! -e overlays")

	r.overlay.HostPaths = []string{r.host + "/sock"} // it is now writable
	wantErrorText(t, r.checkOverlay(), "cannot close the socket")
}

func TestOverlaySockets(t *testing.T) {
	r := newRehearsal(t, "mkdir -p run/deep", "run")
	check(t, unix.Mknod(r.host+"/run/stale", unix.S_IFSOCK|0o600, 0))
	check(t, r.checkOverlay())
	defer must(net.Listen("unix", r.host+"/run/deep/host"))(t).Close()
	wantErrorText(t, r.checkOverlay(), "cannot close the socket "+r.host+"/run/deep/host")
	t.Chdir(r.host + "/run") // the host does not know the path under which a container binds
	defer must(net.Listen("unix", "neighbor"))(t).Close()

	server := r.mount("run")
	check(t, os.Remove(server+"/stale"))
	defer must(net.Listen("unix", server+"/stale"))(t).Close()

	client := r.mount("run")
	must(net.Dial("unix", client+"/stale"))(t).Close()
	for _, path := range []string{client + "/deep/host", client + "/neighbor", r.host + "/run/stale"} {
		if conn, err := net.Dial("unix", path); err == nil {
			conn.Close()
			t.Errorf("a connection to %s has passed through the overlay", path)
		}
	}
}

func TestOverlayKeepsWritesOfOthers(t *testing.T) {
	r := newRehearsal(t, "mkdir shared; printf old >shared/f", "shared")
	neighbor := must(r.Host("neighbor", "c", 0, r.host+"/shared", HostAny, ""))(t)
	view := r.mount("shared")

	shell(t, view, "printf rehearsal >f")
	shell(t, neighbor, "printf ' neighbor' >>f; printf neighbor >added")
	shell(t, view, "rm -f f added")
	check(t, r.DiscardOverlay("trial"))
	_ = os.WriteFile(view+"/f", []byte("a container that is still being killed"), 0o600)

	expectFiles(t, r.host, map[string]string{"shared/f": "old neighbor", "shared/added": "neighbor"})
}

func TestOverlayNeitherWalksNorCopies(t *testing.T) {
	r := newRehearsal(t, "mkdir -p library/films; head -c 16M /dev/zero >library/films/f", "library")
	events := must(unix.InotifyInit1(unix.IN_NONBLOCK | unix.IN_CLOEXEC))(t)
	defer unix.Close(events)
	must(unix.InotifyAddWatch(events, r.host+"/library/films", unix.IN_ALL_EVENTS))(t)

	check(t, r.checkOverlay())
	view := r.mount("library")
	if _, err := unix.Read(events, make([]byte, 4096)); !errors.Is(err, unix.EAGAIN) {
		t.Errorf("a directory of the library was opened (%v)", err)
	}

	shell(t, view, "cat films/f >/dev/null; chown -R 33 .; mv films movies")
	if used, _ := usageOf(t, view); used > 1<<20 {
		t.Errorf("the layer holds %d bytes", used)
	}
}

func TestOverlayOfDirectoryVolume(t *testing.T) {
	r := newRehearsal(t, "mkdir image; printf seed >image/conf")
	v := emptyVolume(t, r.Store, r.host+"/image")
	v.Owner.Group = 70
	defer r.staysUnchanged(r.persistent(v.ID))()
	check(t, r.CheckOverlay(t.Context(), OverlayCheck{Volumes: map[string]string{"data": v.ID, "added": ""}}))

	shell(t, r.host, `printf ' changed' >>"$1"`, r.mountVolume(v, "conf"))
	expectMounted(t, r.Store, map[string]bool{v.ID: true})
	check(t, r.Remove("pod"))
	view := r.mountVolume(v, "")
	expectFiles(t, view, map[string]string{"conf": "seed changed"})
	wantMode(t, view, 0o2775, 70)

	v.ID = "added"
	expectFiles(t, r.mountVolume(v, ""), map[string]string{"conf": "seed"})
	if !must(isEmptyDir(r.persistent(v.ID, dataDir)))(t) {
		t.Error("a new volume has kept the files of the image on trial")
	}
}

func TestOverlayDoesNotHoldMirroredVolume(t *testing.T) {
	r := newRehearsal(t, "")
	mirror := disktest.Mount(t, "ext4")
	r.Mirrored = mountedAt(mirror)
	v := Persistent{ID: "v1", Mirrored: true, Root: &Root{UID: 70, GID: 70, Mode: 0o750}}
	check(t, r.initialize(t.Context(), v, mirror), os.WriteFile(mirror+"/data/f", []byte("local"), 0o600))
	unchanged := r.staysUnchanged(mirror)

	shell(t, r.mountVolume(v, ""), "printf ' changed' >>f")
	check(t, r.Remove("pod"))
	view := r.mountVolume(v, "")
	expectFiles(t, view, map[string]string{"f": "local changed"})
	wantMode(t, view, 0o750, 70)
	unchanged()

	// The kernel sends this event when the file system has lost its last user.
	events := must(unix.InotifyInit1(unix.IN_NONBLOCK | unix.IN_CLOEXEC))(t)
	defer unix.Close(events)
	must(unix.InotifyAddWatch(events, mirror, unix.IN_UNMOUNT))(t)
	check(t, disktest.Unmount(mirror))
	if _, err := unix.Read(events, make([]byte, 4096)); err != nil {
		t.Errorf("the mirrored file system is still in use: %v", err)
	}
}

func TestOverlayIsLostInReboot(t *testing.T) {
	r := newRehearsal(t, "mkdir db", "db")
	defer r.staysUnchanged(r.host)()
	shell(t, r.mount("db"), "touch f")

	check(t, unmount(r.cfg.RunDir))
	_ = r.OverlayProblem("trial") // ends the old agent's measurements
	r.restartAgent()

	_, hostErr := r.tryMount("db", HostAny, "")
	_, volumeErr := r.OverlayPersistent(t.Context(), "trial", "pod", "c", 0, Persistent{ID: "v1", New: true}, "")
	for _, err := range []error{hostErr, volumeErr, r.OverlayProblem("trial")} {
		if !errors.Is(err, overlayfs.ErrLost) {
			t.Errorf("got %v, want ErrLost", err)
		}
	}

	for _, id := range must(r.Overlays())(t) {
		check(t, r.DiscardOverlay(id))
	}
	shell(t, r.data, "rmdir overlays")
}

func TestOverlaySyncsRealDirectory(t *testing.T) {
	r := newRehearsal(t, "mkdir disk after; mkfs.ext4 -q image 16M; mount -o loop image disk; printf unsynced >disk/upload", "disk")
	r.mount("disk")

	shell(t, r.host, "cp image cut; mount -o loop cut after") // as after a power cut
	expectFiles(t, r.host, map[string]string{"after/upload": "unsynced"})
}

func TestOverlayRunsOutOfRoom(t *testing.T) {
	for name, tt := range map[string]struct{ before, program string }{
		"program cleans up": {program: "! head -c 300M /dev/zero >f || exit 1; rm f || true"},
		"copy fails":        {before: "head -c 300M /dev/zero >db/table", program: "! (: >>table)"},
		"too many files":    {program: "! seq 40000 | xargs touch 2>/dev/null"},
		"neighbor grows":    {program: `fallocate -l 170M "$1/neighbor"`},
	} {
		t.Run(name, func(t *testing.T) {
			r := newRehearsal(t, "mkdir db;"+tt.before, "db")
			view := r.mount("db")
			check(t, r.OverlayProblem("trial"))

			shell(t, view, tt.program, r.data)
			if used, total := usageOf(t, r.data); used > total/100*86 {
				t.Errorf("the node's disk has %d of %d bytes in use", used, total)
			}
			problem := r.OverlayProblem("trial")
			check(t, os.RemoveAll(r.data+"/neighbor"))
			r.restartAgent()
			_, mountErr := r.tryMount("db", HostAny, "")
			for _, err := range []error{problem, r.OverlayProblem("trial"), mountErr} {
				if !errors.Is(err, overlayfs.ErrNoRoom) {
					t.Errorf("got %v, want ErrNoRoom", err)
				}
			}

			check(t, r.Remove("pod"), r.DiscardOverlay("trial"))
			for start := time.Now(); ; time.Sleep(10 * time.Millisecond) { // the loop device detaches in the background
				used, _ := usageOf(t, r.data)
				if used < 1<<20 {
					break
				}
				if time.Since(start) > time.Minute {
					t.Fatalf("%d bytes were not freed", used)
				}
			}
		})
	}
}

func TestOverlayCheckRefuses(t *testing.T) {
	const stacked = "mkdir l m app u1 w1 u2 w2; mount -t overlay -o lowerdir=l,upperdir=u1,workdir=w1 none m;" +
		"mount -t overlay -o lowerdir=m,upperdir=u2,workdir=w2 none app"
	for want, script := range map[string]string{
		"the kernel refuses":     stacked,
		"free at least":          `mkdir app; fallocate -l 150M "$1/full"`,
		"block device":           "mknod app b 0 1",
		"skein's data directory": `mkdir -p app/disk; mount --bind "$1/.." app/disk`,
	} {
		t.Run(want, func(t *testing.T) {
			r := newRehearsal(t, "mkdir dir; mount -t tmpfs none dir", "dir/app")
			shell(t, r.host+"/dir", script, r.data)
			mounts := mountsBelow(t, r.data)

			wantErrorText(t, r.checkOverlay(), want)
			shell(t, r.data, "test ! -e overlays || rmdir overlays")
			if got := mountsBelow(t, r.data); got != mounts {
				t.Errorf("the check has left mounts:\n%s", got)
			}
		})
	}
}

func TestOverlayCheckFindsLocks(t *testing.T) {
	r := newRehearsal(t, "mkdir -p db/deep db2", "db")
	for name, lock := range map[string]func(fd uintptr) error{
		"flock": func(fd uintptr) error { return unix.Flock(int(fd), unix.LOCK_SH) },
		"posix": func(fd uintptr) error { return unix.FcntlFlock(fd, unix.F_SETLK, &unix.Flock_t{Type: unix.F_WRLCK}) },
		"ofd":   func(fd uintptr) error { return unix.FcntlFlock(fd, unix.F_OFD_SETLK, &unix.Flock_t{}) },
	} {
		inside := must(os.Create(r.host + "/db/deep/" + name))(t)
		beside := must(os.Create(r.host + "/db2/" + name))(t)
		check(t, lock(beside.Fd()), r.checkOverlay())

		check(t, lock(inside.Fd()))
		wantErrorText(t, r.checkOverlay(), "holds a lock on "+inside.Name())
		check(t, inside.Close(), beside.Close())
	}
}

func TestOverlayCheckIgnoresLocksOfProject(t *testing.T) {
	r := newRehearsal(t, "mkdir db elsewhere", "db")
	pod := fmt.Sprint("skein-overlay-test-", os.Getpid())
	group := "/sys/fs/cgroup/" + pod
	if isMountPoint("/sys/fs/cgroup/pids") { // cgroup v1
		group = "/sys/fs/cgroup/pids/" + pod
	}
	check(t, os.Mkdir(group, 0o700))
	defer os.Remove(group)

	const script = `echo $$ >$0/cgroup.procs; mount --bind db elsewhere; exec 3>elsewhere/lock; flock 3; echo; read line`
	container := exec.Command("sh", "-ec", script, group)
	container.Dir = r.host
	container.SysProcAttr = &syscall.SysProcAttr{Unshareflags: syscall.CLONE_NEWNS}
	input := must(container.StdinPipe())(t)
	output := must(container.StdoutPipe())(t)
	check(t, container.Start())
	defer container.Wait()
	defer input.Close()
	must(output.Read(make([]byte, 1)))(t)

	wantErrorText(t, r.checkOverlay(), "(sh), which is not part of the project, holds a lock on "+r.host+"/db/lock")
	check(t, r.CheckOverlay(t.Context(), OverlayCheck{HostPaths: r.overlay.HostPaths, Pods: []string{pod}}))
}
