package lab

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"
	"testing"

	"golang.org/x/sys/unix"
)

// serveFolder is a shim as cleanup finds it: executed by a descriptor, so that its
// name in /proc is not its own, and with the lock of its folder.
func serveFolder(dir string) int {
	lock, err := os.Create(filepath.Join(dir, "lock"))
	if err == nil {
		err = unix.Flock(int(lock.Fd()), unix.LOCK_EX|unix.LOCK_NB) //nolint:gosec // a descriptor is small
	}
	if err == nil {
		err = os.WriteFile(filepath.Join(dir, "keeper.pid"), []byte(strconv.Itoa(os.Getpid())+"\n"), 0o600)
	}
	if err != nil {
		fmt.Fprintln(os.Stderr, err)
		return 1
	}
	fmt.Println("serves")
	_ = unix.Pause() // until it is killed
	return 1
}

func TestCleanupEndsTheShimWhateverItsNameIs(t *testing.T) {
	dir := t.TempDir()
	other := exec.Command("/proc/self/exe", "container") // has a number that an agent had once
	if err := other.Start(); err != nil {
		t.Fatal(err)
	}
	defer func() {
		_ = other.Process.Kill()
		_ = other.Wait()
	}()
	keeper := exec.Command("/proc/self/exe")
	keeper.Args = []string{"skeeper", dir, "--", "skeind"}
	out, err := keeper.StdoutPipe()
	if err != nil {
		t.Fatal(err)
	}
	if err := keeper.Start(); err != nil {
		t.Fatal(err)
	}
	if _, err := out.Read(make([]byte, 6)); err != nil {
		t.Fatal(err)
	}
	ended := make(chan error, 1)
	go func() { ended <- keeper.Wait() }()
	if err := os.WriteFile(filepath.Join(dir, "agent.pid"), []byte(strconv.Itoa(other.Process.Pid)), 0o600); err != nil {
		t.Fatal(err)
	}
	if err := endAgent(t.Context(), dir, func(string, ...any) {}); err != nil {
		t.Fatal(err)
	}
	if err := <-ended; err == nil || !strings.Contains(err.Error(), "killed") {
		t.Errorf("the shim ended with %v, want that it was killed", err)
	}
	if _, alive := findProcess(other.Process.Pid); !alive {
		t.Error("a process that is not skein's was ended")
	}
}

func TestCleanupRemovesADataDirectory(t *testing.T) {
	checkRemoveData(t, t.TempDir(), false)
}

func TestCleanupEmptiesADataDirectoryThatIsALink(t *testing.T) {
	data := filepath.Join(t.TempDir(), "data")
	if err := os.Symlink(t.TempDir(), data); err != nil {
		t.Fatal(err)
	}
	checkRemoveData(t, data, true)
}

// checkRemoveData checks that the contents of data are removed, and whether data itself is kept.
func checkRemoveData(t *testing.T, data string, kept bool) {
	t.Helper()
	key := filepath.Join(data, "identity", "key")
	if err := os.MkdirAll(filepath.Dir(key), 0o700); err != nil {
		t.Fatal(err)
	}
	if err := os.WriteFile(key, []byte("secret"), 0o600); err != nil {
		t.Fatal(err)
	}
	target, err := filepath.EvalSymlinks(data)
	if err != nil {
		t.Fatal(err)
	}
	if err := unmountInside(target); err != nil {
		t.Fatal(err)
	}
	if err := removeData(data, target, func(string, ...any) {}); err != nil {
		t.Fatal(err)
	}
	if _, err := os.Stat(filepath.Join(target, "identity")); err == nil {
		t.Error("the key is still there")
	}
	if _, err := os.Stat(data); (err == nil) != kept {
		t.Errorf("the directory itself: %v", err)
	}
}
