//go:build runcserve

// This file is compiled into runc's package of the same path: see ../../../serve.go.

package patchbpf

import (
	libseccomp "github.com/seccomp/libseccomp-golang"
	"golang.org/x/sys/unix"

	"github.com/opencontainers/runc/libcontainer/configs"
)

// Program returns the instructions and flags that PatchAndLoad would hand to the kernel.
func Program(config *configs.Seccomp, filter *libseccomp.ScmpFilter) ([]unix.SockFilter, uint, error) {
	flags, _, err := filterFlags(config, filter)
	if err != nil {
		return nil, 0, err
	}
	program, err := enosysPatchFilter(config, filter)
	return program, flags, err
}

// Load hands them to the kernel. They have no listener.
func Load(program []unix.SockFilter, flags uint) error {
	_, err := sysSeccompSetFilter(flags, program)
	return err
}
