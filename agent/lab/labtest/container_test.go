//go:build lab

package labtest

import (
	"fmt"
	"os"
	"os/exec"
	"syscall"
	"testing"

	"github.com/skein-dev/skein/internal/dev/testcgroup"
)

// This test needs Docker and the image of "make hosts-image".
func TestDemoInContainer(t *testing.T) {
	cgroup := fmt.Sprint("labtest-container-", os.Getpid())
	cmd := exec.CommandContext(t.Context(), "bash", "agent/lab/labtest/testdata/container.sh", t.TempDir(), cgroup)
	cmd.Dir = guideRepo

	// The engine, its containers and their mounts end with the script, which is PID 1.
	cmd.SysProcAttr = &syscall.SysProcAttr{
		Cloneflags:   syscall.CLONE_NEWPID | syscall.CLONE_NEWNET,
		Unshareflags: syscall.CLONE_NEWNS,
	}
	out, err := cmd.CombinedOutput()
	t.Logf("%s", out)
	if err != nil {
		t.Error(err)
	}

	if err := testcgroup.RemoveAll(cgroup); err != nil {
		t.Errorf("remove cgroups: %v", err)
	}
}
