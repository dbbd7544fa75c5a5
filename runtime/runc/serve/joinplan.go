//go:build runcserve

package main

// #include "join.h"
import "C"

import (
	"errors"
	"fmt"
	"path/filepath"
	"reflect"
	"slices"
	"strconv"
	"strings"
	"sync"
	"unsafe"

	"github.com/moby/sys/capability"
	"github.com/opencontainers/runtime-spec/specs-go"
	"golang.org/x/sys/unix"

	"github.com/opencontainers/runc/libcontainer"
	"github.com/opencontainers/runc/libcontainer/configs"
	"github.com/opencontainers/runc/libcontainer/exeseal"
	"github.com/opencontainers/runc/libcontainer/seccomp"
)

// The fields that "runc join" heeds, or that only a container's first process has a part in.
// Any other that is set, as one that a later runc brings, leaves a program to "runc init".
var (
	joinedProcess = []string{"User", "Args", "Env", "Cwd", "Capabilities", "Rlimits", "NoNewPrivileges", "OOMScoreAdj", "Scheduler"}
	joinedConfig  = []string{
		"Namespaces", "Cgroups", "Seccomp", "OomScoreAdj", "Capabilities", "Rlimits", "NoNewPrivileges", "Scheduler",
		"Rootfs", "Readonlyfs", "RootPropagation", "Mounts", "Devices", "Networks", "Hostname", "MaskPaths", "ReadonlyPaths", "Sysctl", "Version", "Labels",
	}
	joinedNamespaces = map[configs.NamespaceType]C.uint32_t{
		configs.NEWNS: unix.CLONE_NEWNS, configs.NEWPID: unix.CLONE_NEWPID, configs.NEWNET: unix.CLONE_NEWNET,
		configs.NEWIPC: unix.CLONE_NEWIPC, configs.NEWUTS: unix.CLONE_NEWUTS, configs.NEWCGROUP: unix.CLONE_NEWCGROUP,
	}
)

var isSealed = sync.OnceValue(exeseal.IsSelfExeCloned)

// ordinary says why "runc join" cannot confine a program as "runc init" would.
func ordinary(c *configs.Config, p *specs.Process) error {
	switch {
	case !isSealed():
		return errors.New("a container could overwrite this runc")
	case p.Capabilities == nil || len(p.Rlimits) == 0 || c.OomScoreAdj == nil || p.Scheduler == nil || p.Scheduler.Policy != specs.SchedOther:
		return errors.New("capabilities, limits, oom_score_adj or the usual scheduler are not asked for")
	case !c.Namespaces.Contains(configs.NEWNS):
		return errors.New("the container has no mount namespace")
	case slices.ContainsFunc(slices.Concat(p.Args, p.Env, []string{p.Cwd}), func(s string) bool { return strings.Contains(s, "\x00") }):
		return errors.New("a string has NUL in it")
	}
	return errors.Join(
		onlySet(*c, joinedConfig...), onlySet(*p, joinedProcess...), onlySet(p.User, "UID", "GID", "AdditionalGids"),
		onlySet(*p.Capabilities, "Bounding", "Effective", "Permitted"), onlySet(*p.Scheduler, "Policy"),
	)
}

// onlySet names a field of a struct that is set, and not among these.
func onlySet(of any, names ...string) error {
	v := reflect.ValueOf(of)
	for i := range v.NumField() {
		f, name := v.Field(i), v.Type().Field(i).Name
		empty := f.IsZero() || (f.Kind() == reflect.Map || f.Kind() == reflect.Slice) && f.Len() == 0
		if hooks, ok := f.Interface().(configs.Hooks); ok { // it is written with a key for each moment
			empty = true
			for _, list := range hooks {
				empty = empty && len(list) == 0
			}
		}
		if !empty && !slices.Contains(names, name) {
			return errors.New(name + " is set")
		}
	}
	return nil
}

// joinPlan writes what join.h describes.
func joinPlan(state *libcontainer.State, p *specs.Process) ([]byte, error) {
	c := &state.Config
	if err := ordinary(c, p); err != nil {
		return nil, err
	}
	plan := C.struct_join_plan{uid: C.uint32_t(p.User.UID), gid: C.uint32_t(p.User.GID)}
	for _, ns := range c.Namespaces {
		flag, ok := joinedNamespaces[ns.Type]
		if !ok {
			return nil, fmt.Errorf("the container has a namespace %s", ns.Type)
		}
		plan.namespaces |= flag
	}
	for controller := range state.CgroupPaths {
		if controller != "" {
			plan.cgroups++
		}
	}
	var limits []C.struct_join_limit
	for _, one := range p.Rlimits {
		l, err := createLibContainerRlimit(one)
		if err != nil {
			return nil, err
		}
		limits = append(limits, C.struct_join_limit{resource: C.uint64_t(l.Type), soft: C.uint64_t(l.Soft), hard: C.uint64_t(l.Hard)})
	}
	filter := &seccomp.Filter{}
	if c.Seccomp != nil {
		var err error
		if filter, err = seccomp.Compiled(c.Seccomp); err != nil {
			return nil, err
		}
	}
	variables, err := environment(p.Env)
	if err != nil {
		return nil, err
	}
	paths, err := candidates(p.Args[0], lookup(variables, "PATH"))
	if err != nil {
		return nil, err
	}
	if lookup(variables, "HOME") == "" {
		plan.find_home = 1
	}
	if p.NoNewPrivileges {
		plan.no_new_privs = 1
	}
	plan.bounding, plan.effective, plan.permitted = mask(p.Capabilities.Bounding), mask(p.Capabilities.Effective), mask(p.Capabilities.Permitted)
	plan.seccomp_flags, plan.instructions = C.uint32_t(filter.Flags), C.uint32_t(filter.Instructions())
	plan.limits, plan.groups = count(limits), count(p.User.AdditionalGids)
	plan.paths, plan.args, plan.variables = count(paths), count(p.Args), count(variables)
	texts := slices.Concat([]string{"_ses." + state.ID, strconv.Itoa(*c.OomScoreAdj), p.Cwd}, paths, p.Args, variables)
	return slices.Concat(
		raw([]C.struct_join_plan{plan}), raw(limits), filter.Program, raw(p.User.AdditionalGids), []byte(strings.Join(texts, "\x00")+"\x00"),
	), nil
}

func count[T any](list []T) C.uint32_t { return C.uint32_t(len(list)) }

// raw is a list as it lies in memory.
func raw[T any](list []T) []byte {
	var one T
	return unsafe.Slice((*byte)(unsafe.Pointer(unsafe.SliceData(list))), len(list)*int(unsafe.Sizeof(one)))
}

// mask leaves out capabilities that the kernel does not have, as runc does.
func mask(names []string) (bits C.uint64_t) {
	supported, _ := capability.ListSupported() // none if that is not known
	for _, c := range supported {
		if slices.Contains(names, "CAP_"+strings.ToUpper(c.String())) {
			bits |= 1 << c
		}
	}
	return bits
}

// environment keeps the last value of each variable, and no HOME that is empty.
func environment(all []string) (variables []string, err error) {
	last := map[string]int{}
	for i, v := range all {
		name, _, ok := strings.Cut(v, "=")
		if !ok || name == "" {
			return nil, errors.New("a variable has no name or no value")
		}
		last[name] = i
	}
	for i, v := range all {
		if name, _, _ := strings.Cut(v, "="); last[name] == i && v != "HOME=" {
			variables = append(variables, v)
		}
	}
	return variables, nil
}

func lookup(variables []string, name string) string {
	for _, v := range variables {
		if value, ok := strings.CutPrefix(v, name+"="); ok {
			return value
		}
	}
	return ""
}

// candidates lists where a program may be, in the order of a PATH.
func candidates(program, path string) (paths []string, err error) {
	if strings.Contains(program, "/") {
		return []string{program}, nil
	}
	for _, dir := range filepath.SplitList(path) {
		if !filepath.IsAbs(dir) {
			return nil, errors.New("PATH has a relative directory")
		}
		paths = append(paths, filepath.Join(dir, program))
	}
	return paths, nil
}
