//go:build kernel

package blockdev

import (
	"bytes"
	"errors"
	"io"
	"log"
	"log/slog"
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"strconv"
	"sync"
	"syscall"
	"testing"
	"time"

	"golang.org/x/sys/unix"
)

const (
	exportEnv  = "SKEIN_TEST_EXPORT"  // makes the test binary export this image
	overlayEnv = "SKEIN_TEST_OVERLAY" // makes it export an Overlay of the image
	imageSize  = 32 << 20
)

func TestMain(m *testing.M) {
	var err error
	switch {
	case os.Getenv(exportEnv) != "":
		err = exportImage(os.Getenv(exportEnv))
	case os.Getenv(writeBackEnv) != "":
		err = writeBackForTest(os.Getenv(writeBackEnv))
	default:
		m.Run()
	}
	if err != nil {
		log.Fatal(err)
	}
}

type imageDevice struct{ *os.File }

func (imageDevice) Size() int64  { return imageSize }
func (imageDevice) Flush() error { return nil } // the page cache outlasts the process

func (d imageDevice) Zero(off, n int64) error {
	_, err := d.WriteAt(make([]byte, n), off)
	return err
}

// exportImage closes stdout when the export is ready, and serves it until stdin is closed.
func exportImage(image string) error {
	file, err := os.OpenFile(image, os.O_RDWR, 0)
	if err != nil {
		return err
	}
	var device Device = imageDevice{file}
	if os.Getenv(overlayEnv) != "" {
		device, err = NewOverlay(device, filepath.Dir(image))
		if err != nil {
			return err
		}
	}
	if err := NewExporter(slog.Default()).Export(image+".dev", device); err != nil {
		return err
	}
	os.Stdout.Close()
	_, err = io.ReadAll(os.Stdin)
	return err
}

func check(t testing.TB, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// isolateMounts gives the calling goroutine its own mount namespace.
func isolateMounts(t testing.TB) {
	runtime.LockOSThread() // left locked, so the mount namespace ends with the goroutine
	check(t, unix.Unshare(unix.CLONE_NEWNS))
	check(t, unix.Mount("", "/", "", unix.MS_REC|unix.MS_PRIVATE, ""))
}

// A testVolume is a file system on an image that a child process exports.
type testVolume struct {
	t          testing.TB
	image      string
	dir        Mount
	failDevice func() // kills the child process
}

// newImage returns a testVolume without a file system, which is not attached.
func newImage(t testing.TB) *testVolume {
	isolateMounts(t)
	top := t.TempDir()
	v := &testVolume{t: t, image: filepath.Join(top, "image"), dir: Mount(filepath.Join(top, "mount"))}
	check(t, os.WriteFile(v.image, nil, 0o600))
	check(t, os.Truncate(v.image, imageSize))
	return v
}

func newVolume(t *testing.T) *testVolume {
	v := newImage(t)
	loop := v.attach()
	defer loop.Close()
	t.Cleanup(v.detach)
	check(t, loop.Format(t.Context()))
	check(t, loop.Mount(t.Context(), string(v.dir)))
	return v
}

func (v *testVolume) attach() Loop {
	cmd := exec.Command("/proc/self/exe")
	cmd.Env = append(os.Environ(), exportEnv+"="+v.image)
	cmd.Stderr = os.Stderr
	cmd.SysProcAttr = &syscall.SysProcAttr{Unshareflags: unix.CLONE_NEWNS}
	_, err := cmd.StdinPipe()
	check(v.t, err)
	ready, err := cmd.StdoutPipe()
	check(v.t, err)
	check(v.t, cmd.Start())
	v.failDevice = sync.OnceFunc(func() {
		_ = cmd.Process.Kill()
		_ = cmd.Wait()
	})
	_, err = io.ReadAll(ready)
	check(v.t, err)
	loop, err := Attach(filepath.Join("/proc", strconv.Itoa(cmd.Process.Pid), "root", v.image+".dev"))
	check(v.t, err)
	return loop
}

// detach cuts off the file system before it unmounts it, like the end of an epoch.
func (v *testVolume) detach() {
	v.failDevice()
	check(v.t, Unmount(string(v.dir)))
}

func (v *testVolume) restart() {
	v.detach()
	loop := v.attach()
	defer loop.Close()
	check(v.t, loop.Mount(v.t.Context(), string(v.dir)))
	check(v.t, v.dir.Check())
}

func (v *testVolume) path(name string) string { return filepath.Join(string(v.dir), name) }

// awaitStop calls Check until it reports an error, which the kernel records in the background.
func (v *testVolume) awaitStop() {
	v.t.Helper()
	err := v.dir.Check()
	for deadline := time.Now().Add(time.Minute); err == nil && time.Now().Before(deadline); err = v.dir.Check() {
		time.Sleep(time.Millisecond)
	}
	if !errors.Is(err, ErrStopped) {
		v.t.Fatalf("Check returned %v, want ErrStopped", err)
	}
}

// appendUntilError appends and syncs records, and returns those that were synced.
func appendUntilError(file *os.File, onSync func()) (synced []byte) {
	defer file.Close()
	for i := 0; ; i++ {
		record := bytes.Repeat([]byte(strconv.Itoa(i)+" "), 100)
		if _, err := file.Write(record); err != nil || unix.Fdatasync(int(file.Fd())) != nil {
			return synced
		}
		synced = append(synced, record...)
		onSync()
	}
}

func TestSyncedAppendsSurviveFaults(t *testing.T) {
	for name, fault := range map[string]func(*testVolume){
		"device fails": func(v *testVolume) { v.failDevice() },
		"file system has an error": func(v *testVolume) {
			device, err := v.dir.device()
			check(v.t, err)
			check(v.t, os.WriteFile("/sys/fs/ext4/"+device+"/trigger_fs_error", []byte("test"), 0))
			v.awaitStop()
		},
	} {
		t.Run(name, func(t *testing.T) {
			v := newVolume(t)
			for round := range 40 {
				file, err := os.Create(v.path("log"))
				check(t, err)
				started := make(chan struct{})
				synced := make(chan []byte, 1)
				go func() { synced <- appendUntilError(file, sync.OnceFunc(func() { close(started) })) }()
				select {
				case <-started:
				case <-synced:
					t.Fatalf("round %d: the first append failed", round)
				}
				time.Sleep(time.Duration(round) * 100 * time.Microsecond) // varies the step that the fault interrupts
				fault(v)
				want := <-synced
				v.restart()
				got, err := os.ReadFile(v.path("log"))
				check(t, err)
				if !bytes.HasPrefix(got, want) {
					t.Errorf("round %d: the file has %d bytes, and does not start with the %d that were synced", round, len(got), len(want))
				}
			}
		})
	}
}

func TestDamageIsFoundAndRepaired(t *testing.T) {
	v := newVolume(t)
	check(t, os.WriteFile(v.path("damaged"), nil, 0o600))
	check(t, v.dir.Sync())
	v.detach()
	image, err := os.Open(v.image)
	check(t, err)
	defer image.Close()
	check(t, Loop{image}.run(t.Context(), 1, "e2fsck", "-p")) // replays the journal
	check(t, Loop{image}.run(t.Context(), 0, "debugfs", "-w", "-R", "clri damaged"))
	v.restart()

	check(t, os.WriteFile(v.path("unsynced"), []byte("order"), 0o600))
	if _, err := os.Stat(v.path("damaged")); !errors.Is(err, unix.EUCLEAN) {
		t.Fatalf("got %v for the damaged file, want EUCLEAN", err)
	}
	v.awaitStop()
	if os.WriteFile(v.path("late"), nil, 0o600) == nil {
		t.Error("the stopped file system accepts writes")
	}
	v.restart()
	if _, err := os.Stat(v.path("damaged")); !errors.Is(err, os.ErrNotExist) {
		t.Errorf("got %v for the damaged file after the repair, want ENOENT", err)
	}
	if got, err := os.ReadFile(v.path("unsynced")); string(got) != "order" {
		t.Errorf("got %q, %v for the data that was written before the error", got, err)
	}
}

func TestCheckReportsAbortedJournal(t *testing.T) {
	v := newVolume(t)
	_ = unix.Mount("", string(v.dir), "", unix.MS_REMOUNT, "abort") // some kernels also return an error
	v.awaitStop()
	v.restart()
}
