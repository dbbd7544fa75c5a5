//go:build kernel

package view

import (
	"errors"
	"os"
	"path/filepath"
	"runtime"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"
	"golang.org/x/sys/unix"
)

func check(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// newHost gives the test's thread a mount namespace of its own, which ends with the test. It returns a view
// whose source has the file "orders".
func newHost(t *testing.T) (Host, View) {
	runtime.LockOSThread()
	check(t, unix.Unshare(unix.CLONE_NEWNS))
	check(t, unix.Mount("", "/", "", unix.MS_PRIVATE|unix.MS_REC, ""))

	dir := t.TempDir()
	h := Host{UnitDir: dir + "/units"}
	v := View{Cluster: "c1", Source: dir + "/skein/data", Path: dir + "/50% of $HOME/_data"}
	for _, path := range []string{h.UnitDir, v.Source, v.Path} {
		check(t, os.MkdirAll(path, 0o755))
	}
	check(t, os.WriteFile(v.Source+"/orders", []byte("live"), 0o644))
	t.Cleanup(func() { check(t, h.Remove(v)) })
	return h, v
}

func expectOrders(t *testing.T, dir, want string) {
	t.Helper()
	if got, err := os.ReadFile(dir + "/orders"); string(got) != want {
		t.Errorf("%s has %q, %v; want %q", dir, got, err, want)
	}
}

func TestViewShowsTheDataAndProtectsIt(t *testing.T) {
	h, v := newHost(t)
	check(t, os.WriteFile(v.Path+"/orders", []byte("stale"), 0o644))

	check(t, h.Show(v, v.Path+".kept"))
	check(t, h.Show(v, v.Path+".unused"))

	expectOrders(t, v.Path, "live")
	expectOrders(t, v.Path+".kept", "stale")
	if err := os.RemoveAll(v.Path); !errors.Is(err, unix.EROFS) {
		t.Errorf("removing the view returns %v", err)
	}
	expectOrders(t, v.Source, "live")

	check(t, unix.Unmount(v.Path, 0))
	if err := os.WriteFile(v.Path+"/orders", nil, 0o644); !errors.Is(err, unix.EPERM) {
		t.Errorf("a write below the view returns %v", err)
	}
}

func TestViewFollowsItsSourceAndLeavesNothing(t *testing.T) {
	h, v := newHost(t)
	check(t, h.Show(v, ""))
	v.Source += "-restored"
	check(t, errors.Join(os.Mkdir(v.Source, 0o755), os.WriteFile(v.Source+"/orders", []byte("restored"), 0o644)))

	check(t, h.Show(v, ""))
	expectOrders(t, v.Path, "restored")
	views, err := h.List()
	check(t, err)
	if diff := cmp.Diff([]View{v}, views); diff != "" {
		t.Error(diff)
	}
	unit, _ := h.unitPaths(v.Path)
	if text, _ := os.ReadFile(unit); !strings.Contains(string(text), `/50%% of $$HOME/_data"`) {
		t.Errorf("systemd would expand the path in\n%s", text)
	}

	check(t, h.Remove(v))
	check(t, os.Remove(v.Path))
	if left, _ := filepath.Glob(h.UnitDir + "/*/skein*"); len(left) > 0 {
		t.Errorf("still enabled: %v", left)
	}
}

func TestUsersMountStays(t *testing.T) {
	h, v := newHost(t)
	check(t, unix.Mount("tmpfs", v.Path, "tmpfs", 0, ""))
	check(t, os.WriteFile(v.Path+"/orders", []byte("the user's"), 0o644))

	if err := h.Show(v, ""); err == nil {
		t.Error("the view has replaced a writable mount")
	}
	expectOrders(t, v.Path, "the user's")
	check(t, unix.Unmount(v.Path, 0))
}
