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

// runIdleShim imitates a shim for the cleanup tests. It holds the lock of dir. As with the real
// shim, its process name in /proc does not identify it.
func runIdleShim(dir string) int {
	lock, err := os.Create(filepath.Join(dir, "lock"))
	if err == nil {
		err = unix.Flock(int(lock.Fd()), unix.LOCK_EX|unix.LOCK_NB)
	}
	if err == nil {
		err = os.WriteFile(filepath.Join(dir, "keeper.pid"), []byte(strconv.Itoa(os.Getpid())+"\n"), 0o600)
	}
	if err != nil {
		fmt.Fprintln(os.Stderr, err)
		return 1
	}
	fmt.Println("serves")
	_ = unix.Pause() // blocks until killed
	return 1
}

func TestCleanupKillsShimRegardlessOfName(t *testing.T) {
	dir := t.TempDir()
	other := exec.Command("/proc/self/exe", "container") // represents a process that has reused an agent's PID
	if err := other.Start(); err != nil {
		t.Fatal(err)
	}
	defer func() {
		_ = other.Process.Kill()
		_ = other.Wait()
	}()
	shim := exec.Command("/proc/self/exe")
	shim.Args = []string{"skeeper", dir, "--", "skeind"}
	out, err := shim.StdoutPipe()
	if err != nil {
		t.Fatal(err)
	}
	if err := shim.Start(); err != nil {
		t.Fatal(err)
	}
	if _, err := out.Read(make([]byte, 6)); err != nil {
		t.Fatal(err)
	}
	exited := make(chan error, 1)
	go func() { exited <- shim.Wait() }()
	if err := os.WriteFile(filepath.Join(dir, "agent.pid"), []byte(strconv.Itoa(other.Process.Pid)), 0o600); err != nil {
		t.Fatal(err)
	}
	if err := stopAgent(t.Context(), dir, func(string, ...any) {}); err != nil {
		t.Fatal(err)
	}
	if err := <-exited; err == nil || !strings.Contains(err.Error(), "killed") {
		t.Errorf("shim exited with %v, want it killed", err)
	}
	if _, alive := findProcess(other.Process.Pid); !alive {
		t.Error("an unrelated process was killed")
	}
}

func TestCleanupRemovesDataDirectory(t *testing.T) {
	checkRemoveData(t, t.TempDir(), false)
}

func TestCleanupEmptiesSymlinkedDataDirectory(t *testing.T) {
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
		t.Error("the key was not deleted")
	}
	if _, err := os.Stat(data); (err == nil) != kept {
		t.Errorf("stat data directory: got error %v, want kept = %t", err, kept)
	}
}
