package lab

import (
	"cmp"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"os/exec"
	"slices"
)

// DiskFormatVar is the environment variable with which a test chooses the file system of new disks:
// ext4, xfs or btrfs. The default is ext4.
const DiskFormatVar = "SKEIN_LAB_DISK_FORMAT"

// A diskFormat is a file system for a node's virtual disk.
type diskFormat struct {
	name         string
	tools        string // the package that has mkfs
	mkfsFlags    []string
	mountOptions string

	// Its superblock has magic at magicOffset. The default format needs neither.
	magic       string
	magicOffset int64
}

// diskFormats ends with the default.
var diskFormats = []diskFormat{
	{name: "xfs", tools: "xfsprogs", mkfsFlags: []string{"-f"}, magic: "XFSB"},
	{name: "btrfs", tools: "btrfs-progs", mkfsFlags: []string{"-f"}, magic: "_BHRfS_M", magicOffset: 0x10040},
	{
		name: "ext4", tools: "e2fsprogs", mkfsFlags: []string{"-F", "-m", "0"},
		mountOptions: "errors=remount-ro,noinit_itable",
	},
}

// prepareImage creates a disk image, or checks and repairs an existing one. It returns its format.
func (l *Lab) prepareImage(image string) (diskFormat, error) {
	format, err := formatOf(image)
	if errors.Is(err, fs.ErrNotExist) {
		return createImage(image, cmp.Or(os.Getenv(DiskFormatVar), "ext4"), l.Disk)
	}
	if err != nil || format.name != "ext4" { // the others recover when they are mounted
		return format, err
	}

	out, err := exec.Command("e2fsck", "-y", image).CombinedOutput()
	var exit *exec.ExitError
	corrected := errors.As(err, &exit) && exit.ExitCode() < 4
	if err != nil && !corrected {
		return format, fmt.Errorf("check %s: %w: %s", image, err, out)
	}
	return format, nil
}

// formatOf returns the format of a disk image. Any image of no other format counts as ext4, because
// e2fsck can repair a damaged superblock.
func formatOf(image string) (diskFormat, error) {
	file, err := os.Open(image)
	if err != nil {
		return diskFormat{}, fmt.Errorf("open disk: %w", err)
	}
	defer file.Close()

	last := len(diskFormats) - 1
	for _, format := range diskFormats[:last] {
		found := make([]byte, len(format.magic))
		if _, err := file.ReadAt(found, format.magicOffset); err == nil && string(found) == format.magic {
			return format, nil
		}
	}
	return diskFormats[last], nil
}

func createImage(image, name string, size int64) (diskFormat, error) {
	i := slices.IndexFunc(diskFormats, func(format diskFormat) bool { return format.name == name })
	if i < 0 {
		return diskFormat{}, usageError("", "invalid %s %q: must be ext4, xfs or btrfs", DiskFormatVar, name)
	}
	format := diskFormats[i]

	file, err := os.OpenFile(image, os.O_CREATE|os.O_WRONLY, 0o600)
	if err != nil {
		return format, fmt.Errorf("create disk: %w", err)
	}
	if err := errors.Join(file.Truncate(size), file.Close()); err != nil {
		return format, fmt.Errorf("create disk: %w", err)
	}

	mkfs := "mkfs." + format.name
	out, err := exec.Command(mkfs, slices.Concat([]string{"-q"}, format.mkfsFlags, []string{image})...).CombinedOutput()
	if err == nil {
		return format, nil
	}

	_ = os.Remove(image) // the next attempt must not take it for a formatted disk
	if errors.Is(err, exec.ErrNotFound) {
		return format, hintError("install "+format.tools, "cannot format a disk: %s not found", mkfs)
	}
	return format, fmt.Errorf("create file system in %s: %w: %s", image, err, out)
}
