//go:build runcserve

// This file is compiled into runc's package of the same path: see ../../serve.go.

package seccomp

import (
	"errors"

	libseccomp "github.com/seccomp/libseccomp-golang"
	"golang.org/x/sys/unix"

	"github.com/opencontainers/runc/libcontainer/configs"
	"github.com/opencontainers/runc/libcontainer/seccomp/patchbpf"
)

// Compile returns the instructions and flags of a profile's filter, for another process to load.
func Compile(profile *configs.Seccomp) (program []unix.SockFilter, flags uint, err error) {
	otherwise, err := getAction(profile.DefaultAction, profile.DefaultErrnoRet)
	if err != nil {
		return nil, 0, err
	}
	filter, err := libseccomp.NewFilter(otherwise)
	if err != nil {
		return nil, 0, err
	}
	defer filter.Release()
	var errs []error
	for _, name := range profile.Architectures {
		arch, err := libseccomp.GetArchFromString(name)
		errs = append(errs, err, filter.AddArch(arch))
	}
	for _, flag := range profile.Flags {
		errs = append(errs, setFlag(filter, flag))
	}
	// Where runc has rules looked up in a tree. An older libseccomp knows lists alone.
	const many, tree = 32, 2
	if len(profile.Syscalls) > many {
		_ = filter.SetOptimize(tree)
	}
	for _, rule := range profile.Syscalls {
		errs = append(errs, matchCall(filter, rule, otherwise))
	}
	if err := errors.Join(errs...); err != nil {
		return nil, 0, err
	}
	return patchbpf.Program(profile, filter)
}
