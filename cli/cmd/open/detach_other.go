//go:build !unix

package open

import "os/exec"

func detach(*exec.Cmd) {}
