package main

import (
	"fmt"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"time"

	"github.com/skein-dev/skein/agent/lab/place"
	"github.com/skein-dev/skein/runtime/volume/mirror"
)

// copies are the nodes that store a mirrored volume.
type copies struct {
	primary  string
	mirrors  []string
	revision uint64 // of the record
}

// awaitInSync waits until the lab has the given number of mirrored volumes, each with the given
// number of mirrors in sync. It returns the copies of one of them. It reads the nodes' disks, because
// polling the API would use CPU time and network traffic that are being measured.
func (l *lab) awaitInSync(volumes, mirrors int) (found copies, err error) {
	err = l.until("wait for the mirrors", 3*time.Minute, func() (bool, error) {
		time.Sleep(50 * time.Millisecond)
		dirs, err := filepath.Glob(filepath.Join("/run/skein/lab", labName, "n*", "data", "persistent", ".mirrors", "[^.]*"))
		if err != nil || len(dirs) != volumes*(1+mirrors) {
			return false, err
		}
		for _, dir := range dirs {
			meta, err := mirror.ReadMeta(mirror.Dir(dir))
			r := meta.Record
			if err != nil || meta.Blank || meta.Partial || !r.Formatted || len(r.InSync()) != 1+mirrors {
				return false, err
			}
			found = copies{primary: r.PrimaryNode(), revision: r.Revision}
			for _, m := range r.Members {
				if m.Image != r.Primary {
					found.mirrors = append(found.mirrors, m.Node)
				}
			}
		}
		return true, nil
	})
	return found, err
}

// findProcess returns a process in a node's network namespace that has the given consecutive
// arguments.
func findProcess(node string, args ...string) (int, error) {
	want, err := os.Stat(place.Node(labName, node).Path)
	if err != nil {
		return 0, err
	}
	entries, err := os.ReadDir("/proc")
	if err != nil {
		return 0, err
	}
	for _, entry := range entries {
		ns, err := os.Stat(filepath.Join("/proc", entry.Name(), "ns", "net"))
		if err != nil || !os.SameFile(ns, want) {
			continue
		}
		cmdline, _ := os.ReadFile(filepath.Join("/proc", entry.Name(), "cmdline")) // empty if it has exited
		if strings.Contains(string(cmdline), "\x00"+strings.Join(args, "\x00")+"\x00") {
			return strconv.Atoi(entry.Name())
		}
	}
	return 0, fmt.Errorf("no process on %s has the arguments %q", node, args)
}

// containerRoot returns the root directory of the container with the given arguments. Its Pod must
// use the node's network.
func containerRoot(node string, args ...string) (string, error) {
	pid, err := findProcess(node, args...)
	return fmt.Sprintf("/proc/%d/root", pid), err
}
