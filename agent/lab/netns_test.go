//go:build kernel

package lab

import (
	"os"
	"os/exec"
	"strings"
	"syscall"
	"testing"

	"golang.org/x/sys/unix"
)

func TestUnpinNamespaceAfterIPNetnsAdd(t *testing.T) {
	const childVar = "SKEIN_TEST_OWN_MOUNTS"
	if os.Getenv(childVar) == "" {
		child := exec.Command("/proc/self/exe", "-test.run=^"+t.Name()+"$")
		child.Env = append(os.Environ(), childVar+"=1")
		child.SysProcAttr = &syscall.SysProcAttr{Unshareflags: unix.CLONE_NEWNS}
		if out, err := child.CombinedOutput(); err != nil {
			t.Fatalf("%v\n%s", err, out)
		}
		return
	}
	if err := unix.Mount("test", "/run", "tmpfs", 0, ""); err != nil {
		t.Fatal(err)
	}
	ip := func(args ...string) {
		t.Helper()
		if out, err := exec.Command("ip", args...).CombinedOutput(); err != nil {
			t.Fatalf("ip %v: %v\n%s", args, err, out)
		}
	}
	for _, name := range []string{"skein-t-n1", "skein-t-n2"} {
		if err := pinNamespace(name); err != nil {
			t.Fatal(err)
		}
	}
	ip("netns", "add", "stranger")
	if err := unpinNamespace("skein-t-n1"); err != nil {
		t.Fatal(err)
	}
	ip("netns", "exec", "stranger", "true")
	ip("netns", "exec", "skein-t-n2", "true")
	if err := unpinNamespace("skein-t-n2"); err != nil {
		t.Fatal(err)
	}
	all, err := mounts()
	if err != nil {
		t.Fatal(err)
	}
	for _, m := range all {
		if strings.Contains(m.point, "skein-t-") {
			t.Errorf("%s is still mounted", m.point)
		}
	}
}
