//go:build unix

package open

import (
	"os/exec"
	"syscall"
)

// detach keeps Ctrl-C from reaching cmd.
func detach(cmd *exec.Cmd) { cmd.SysProcAttr = &syscall.SysProcAttr{Setsid: true} }
