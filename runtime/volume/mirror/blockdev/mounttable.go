package blockdev

import (
	"bufio"
	"bytes"
	"fmt"
	"maps"
	"math"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"

	"golang.org/x/sys/unix"
)

const mountTable = "/proc/self/mountinfo"

// mountEscaper escapes a path as the mount table does.
var mountEscaper = strings.NewReplacer(" ", `\040`, "\t", `\011`, "\n", `\012`, `\`, `\134`)

// Mounts returns the ext4 file systems that are mounted directly below dir. It does not access them.
func Mounts(dir string) ([]Mount, error) {
	devices, err := mountDevices(dir)
	return slices.Sorted(maps.Keys(devices)), err
}

// mountDevices is like Mounts, but also returns the number of each mount's device.
func mountDevices(dir string) (map[Mount]uint64, error) {
	dir, err := filepath.Abs(dir)
	if err != nil {
		return nil, err
	}
	resolved, err := filepath.EvalSymlinks(dir)
	if err != nil {
		return nil, err
	}
	table, err := os.Open(mountTable)
	if err != nil {
		return nil, err
	}
	defer table.Close()

	const (
		deviceField     = 2
		mountPointField = 4
	)
	prefix := mountEscaper.Replace(resolved) + "/"
	devices := map[Mount]uint64{}

	lines := bufio.NewScanner(table)
	lines.Buffer(nil, math.MaxInt) // the line of an overlay lists all its layers
	for lines.Scan() {
		head, _, isExt4 := bytes.Cut(lines.Bytes(), []byte(" - ext4 "))
		if !isExt4 || !bytes.Contains(head, []byte(prefix)) {
			continue
		}

		fields := strings.Split(string(head), " ")
		name, isBelow := strings.CutPrefix(fields[mountPointField], prefix)
		if !isBelow || strings.Contains(name, "/") {
			continue
		}

		var major, minor uint32
		if _, err := fmt.Sscanf(fields[deviceField], "%d:%d", &major, &minor); err != nil {
			return nil, fmt.Errorf("parse %s: device %q: %w", mountTable, fields[deviceField], err)
		}
		devices[Mount(filepath.Join(dir, name))] = unix.Mkdev(major, minor)
	}
	return devices, lines.Err()
}

// markedDevices returns the devices whose file systems have a mark in a fanotify group. It does not
// access them, and leaves out those that it cannot determine.
func markedDevices(group int) map[uint64]bool {
	const minorBits = 20 // in the kernel's own encoding

	info, _ := os.ReadFile("/proc/self/fdinfo/" + strconv.Itoa(group)) // missing without a group
	marked := map[uint64]bool{}
	for line := range strings.Lines(string(info)) {
		rest, isMark := strings.CutPrefix(line, "fanotify sdev:")
		field, _, _ := strings.Cut(rest, " ")
		if device, err := strconv.ParseUint(field, 16, 32); isMark && err == nil {
			marked[unix.Mkdev(uint32(device>>minorBits), uint32(device%(1<<minorBits)))] = true
		}
	}
	return marked
}
