//go:build kernel

package blockdev

import (
	"bytes"
	"log/slog"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"golang.org/x/sys/unix"
)

const (
	writeBackEnv  = "SKEIN_TEST_WRITE_BACK"  // makes the test binary write back the mounts in this directory
	noFanotifyEnv = "SKEIN_TEST_NO_FANOTIFY" // makes it do that as on a kernel without fanotify
	onlySavesEnv  = "SKEIN_TEST_ONLY_SAVES"  // makes it wait an hour after changes other than saves

	// writeBackTimeout allows for a busy host. The kernel by itself writes data after 30 s.
	writeBackTimeout = 15 * time.Second
)

func writeBackForTest(dir string) error {
	if os.Getenv(noFanotifyEnv) != "" {
		return writeBack(dir, -1, writeBackDelay, slog.New(slog.DiscardHandler))
	}
	if os.Getenv(onlySavesEnv) != "" {
		return writeBack(dir, newEventGroup(slog.Default()), time.Hour, slog.Default())
	}
	return WriteBack(dir, slog.Default())
}

// startWriteBack runs WriteBack in a process that shares the caller's mounts, and returns its result.
func startWriteBack(t *testing.T, dir string, env ...string) <-chan error {
	cmd := exec.CommandContext(t.Context(), "/proc/self/exe")
	cmd.Env = append(env, writeBackEnv+"="+dir)
	cmd.Stderr = os.Stderr
	check(t, cmd.Start())

	exited := make(chan error, 1)
	go func() { exited <- cmd.Wait() }()
	return exited
}

// afterPowerCut returns the output of a debugfs command for the data that is on the device now.
func (v *thinVolume) afterPowerCut(command string) string {
	v.t.Helper()
	duplicate := v.image + ".cut"
	check(v.t, exec.Command("cp", "--sparse=always", v.image, duplicate).Run())
	_ = exec.Command("e2fsck", "-p", "-E", "journal_only", duplicate).Run() // the duplicate may be torn
	out, _ := exec.Command("debugfs", "-R", command, duplicate).Output()
	return string(out)
}

// awaitDurable waits until a file has some content on the device.
func (v *thinVolume) awaitDurable(name, want string) {
	v.t.Helper()
	start := time.Now()
	for v.afterPowerCut("cat "+name) != want {
		if time.Since(start) > writeBackTimeout {
			v.t.Fatalf("the device does not have the content of %s", name)
		}
		time.Sleep(100 * time.Millisecond)
	}
	v.t.Logf("%s was on the device after %v", name, time.Since(start).Round(100*time.Millisecond))
}

// requests returns the counters of the completed writes and flushes of the loop device.
func (v *thinVolume) requests() [2]string {
	v.t.Helper()
	text, err := os.ReadFile("/sys/block/" + filepath.Base(v.loop.Name()) + "/stat")
	check(v.t, err)
	fields := strings.Fields(string(text))
	return [2]string{fields[4], fields[15]}
}

func writeTo(t *testing.T, path string, flags int, text string) {
	t.Helper()
	file, err := os.OpenFile(path, os.O_WRONLY|flags, 0o600)
	check(t, err)
	t.Cleanup(func() { file.Close() }) // the write alone must be enough
	_, err = file.WriteString(text)
	check(t, err)
}

func TestChangesAreWrittenBack(t *testing.T) {
	isolateMounts(t)
	top := filepath.Join(t.TempDir(), "a name with spaces")
	v := newThinVolume(t, top, 64*mib)
	startWriteBack(t, top)
	writeTo(t, v.path("first"), os.O_CREATE, "before the start")
	v.awaitDurable("first", "before the start")

	writeTo(t, v.path("upload"), os.O_CREATE, "new")
	v.awaitDurable("upload", "new")
	writeTo(t, v.path("upload"), os.O_APPEND, " file")
	v.awaitDurable("upload", "new file")
	writeTo(t, v.path("upload"), 0, "old")
	v.awaitDurable("upload", "old file")

	file, err := os.OpenFile(v.path("upload"), os.O_RDWR, 0)
	check(t, err)
	mapped, err := unix.Mmap(int(file.Fd()), 0, 3, unix.PROT_WRITE, unix.MAP_SHARED)
	check(t, err)
	check(t, file.Close())
	copy(mapped, "map")
	check(t, unix.Munmap(mapped))
	v.awaitDurable("upload", "map file")

	check(t, os.Rename(v.path("upload"), v.path("photo")))
	v.awaitDurable("photo", "map file")
}

func TestSavesStartTheWriteBack(t *testing.T) {
	isolateMounts(t)
	top := t.TempDir()
	v := newThinVolume(t, top, 64*mib)
	writeTo(t, v.path("log"), os.O_CREATE, "start")
	startWriteBack(t, top, onlySavesEnv+"=1")
	v.awaitDurable("log", "start")

	// The log stays open, so a later sync is already scheduled at each save.
	appendToLog := func() {
		writeTo(t, v.path("log"), os.O_APPEND, " request")
		time.Sleep(4 * saveDelay)
	}

	appendToLog()
	check(t, os.Mkdir(v.path("new"), 0o700))
	check(t, os.WriteFile(v.path("new/upload"), []byte("image"), 0o600))
	v.awaitDurable("new/upload", "image")

	appendToLog()
	check(t, os.Rename(v.path("new/upload"), v.path("new/photo")))
	v.awaitDurable("new/photo", "image")

	appendToLog()
	check(t, os.Rename(v.path("new"), v.path("album")))
	v.awaitDurable("album/photo", "image")
}

func TestSlowUploadHasNoGaps(t *testing.T) {
	isolateMounts(t)
	top := t.TempDir()
	v := newThinVolume(t, top, 64*mib)
	startWriteBack(t, top)

	file, err := os.Create(v.path("upload"))
	check(t, err)
	defer file.Close()
	packet := bytes.Repeat([]byte("x"), 1400)
	const packets = 250
	for range packets {
		_, err := file.Write(packet)
		check(t, err)
		time.Sleep(10 * time.Millisecond)
	}
	v.awaitDurable("upload", strings.Repeat(string(packet), packets))
}

func TestWriteBackFollowsMountsAndLeavesIdleOnesAlone(t *testing.T) {
	isolateMounts(t)
	top := t.TempDir()
	idle := newThinVolume(t, top, 64*mib)
	exited := startWriteBack(t, top)
	check(t, os.WriteFile(idle.path("file"), []byte("idle"), 0o600))
	idle.awaitDurable("file", "idle")

	busy := newThinVolume(t, top, 64*mib)
	write := func(text string) {
		check(t, os.WriteFile(busy.path("file"+text), []byte(text), 0o600))
		busy.awaitDurable("file"+text, text)
	}
	write("1")
	write("2")
	time.Sleep(2 * writeBackDelay) // the first sync of the idle volume may have overtaken the events of its file
	before := idle.requests()

	check(t, unix.Unmount(string(busy.dir), unix.MNT_DETACH))
	check(t, busy.loop.awaitUnmounted())
	check(t, busy.loop.MountThin(t.Context(), string(busy.dir)))
	write("3")
	write("4")
	if after := idle.requests(); after != before {
		t.Errorf("the writes and flushes of the idle volume went from %v to %v", before, after)
	}

	check(t, Unmount(string(idle.dir)))
	check(t, Unmount(string(busy.dir)))
	select {
	case err := <-exited:
		check(t, err)
	case <-time.After(writeBackTimeout):
		t.Error("WriteBack continues without mounts")
	}
}

func TestWriteBackWithoutFanotify(t *testing.T) {
	isolateMounts(t)
	top := t.TempDir()
	v := newThinVolume(t, top, 64*mib)
	startWriteBack(t, top, noFanotifyEnv+"=1")
	for _, name := range []string{"first", "second"} {
		check(t, os.WriteFile(v.path(name), []byte(name), 0o600))
		v.awaitDurable(name, name)
	}
}
