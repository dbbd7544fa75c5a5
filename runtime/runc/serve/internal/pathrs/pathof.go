//go:build runcserve

// This file is compiled into runc's package of the same path: see ../../serve.go and ../../hooks.sed.

package pathrs

import (
	"os"
	"strconv"

	"golang.org/x/sys/unix"
)

// descriptors is /proc/self/fd in runc's private procfs, between KeepDescriptors and its release.
var descriptors *os.File

// KeepDescriptors lets PathOf do without a walk through procfs for each call. Call release before
// anything of the container's choice is opened: the directory is outside its root.
func KeepDescriptors() (release func()) {
	if !Direct {
		return func() {}
	}
	descriptors, _ = ProcSelfOpen("fd", unix.O_PATH|unix.O_DIRECTORY) // PathOf has another way
	return func() {
		_ = descriptors.Close()
		descriptors = nil
	}
}

// PathOf returns the present path of an open file. The kernel refuses a link that a mount hides,
// and another says why.
func PathOf(another func(*os.File) (string, error), f *os.File) (string, error) {
	if descriptors == nil {
		return another(f)
	}
	link, err := unix.Openat2(int(descriptors.Fd()), strconv.Itoa(int(f.Fd())), &unix.OpenHow{
		Flags: unix.O_PATH | unix.O_NOFOLLOW | unix.O_CLOEXEC, Resolve: unix.RESOLVE_BENEATH | unix.RESOLVE_NO_XDEV,
	})
	if err != nil {
		return another(f)
	}
	defer unix.Close(link)
	var path [512]byte
	n, err := unix.Readlinkat(link, "", path[:])
	if err != nil || n == len(path) {
		return another(f)
	}
	return string(path[:n]), nil
}
