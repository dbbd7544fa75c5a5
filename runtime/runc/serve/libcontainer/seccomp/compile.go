//go:build runcserve

// This file is compiled into runc's package of the same path: see ../../serve.go.

package seccomp

import (
	"errors"
	"fmt"
	"reflect"
	"slices"
	"sync"
	"unsafe"

	libseccomp "github.com/seccomp/libseccomp-golang"
	"golang.org/x/sys/unix"

	"github.com/opencontainers/runc/libcontainer/configs"
	"github.com/opencontainers/runc/libcontainer/seccomp/patchbpf"
)

// A Filter is a profile as the kernel takes it, for another process to load.
type Filter struct {
	Program []byte // of struct sock_filter
	Flags   uint

	profile *configs.Seccomp
}

// Instructions counts those of the program.
func (f *Filter) Instructions() int { return len(f.Program) / unix.SizeofSockFilter }

// Load confines the calling thread.
func (f *Filter) Load() error {
	program := make([]unix.SockFilter, f.Instructions())
	copy(bytesOf(program), f.Program)
	if err := patchbpf.Load(program, f.Flags); err != nil {
		return fmt.Errorf("load the seccomp filter: %w", err)
	}
	return nil
}

func bytesOf(program []unix.SockFilter) []byte {
	return unsafe.Slice((*byte)(unsafe.Pointer(unsafe.SliceData(program))), len(program)*unix.SizeofSockFilter)
}

// filters are the ones that were compiled last. Most containers have the same.
var filters struct {
	sync.Mutex
	list []*Filter
}

const maxFilters = 8

// Compiled returns the filter of a profile. Neither may be changed afterwards.
func Compiled(profile *configs.Seccomp) (*Filter, error) {
	notifies := func(rule *configs.Syscall) bool { return rule == nil || rule.Action == configs.Notify }
	if profile.ListenerPath != "" || profile.DefaultAction == configs.Notify || slices.ContainsFunc(profile.Syscalls, notifies) {
		return nil, errors.New("the seccomp profile has a listener")
	}
	filters.Lock()
	defer filters.Unlock()
	for _, f := range filters.list {
		if f.profile == profile || reflect.DeepEqual(f.profile, profile) {
			return f, nil
		}
	}
	program, flags, err := compile(profile)
	if err != nil {
		return nil, err
	}
	if len(program) == 0 || len(program) > unix.BPF_MAXINSNS {
		return nil, errors.New("the seccomp profile is empty or too long")
	}
	f := &Filter{Program: bytesOf(program), Flags: flags, profile: profile}
	filters.list = append(filters.list[max(0, len(filters.list)+1-maxFilters):], f)
	return f, nil
}

func compile(profile *configs.Seccomp) (program []unix.SockFilter, flags uint, err error) {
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
