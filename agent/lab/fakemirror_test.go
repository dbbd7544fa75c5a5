package lab

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"

	"golang.org/x/sys/unix"
)

// fakeMirror joins a cgroup, and serves a device with a mounted file system until it is killed. It
// prints the path of the file that aborts its FUSE connection.
func fakeMirror(dir, cgroup string) error {
	if _, err := joinCgroup(cgroup); err != nil {
		return err
	}
	shell := func(script string) error {
		cmd := exec.Command("sh", "-ec", script)
		cmd.Dir = dir
		cmd.Stderr = os.Stderr
		return cmd.Run()
	}

	if err := shell("mke2fs -q -t ext4 image 8M; touch device; mkdir volume connections"); err != nil {
		return err
	}
	image, err := os.OpenFile(filepath.Join(dir, "image"), os.O_RDWR, 0)
	if err != nil {
		return err
	}
	devicePath := filepath.Join(dir, "device")
	device, err := mountBlockFile(image, devicePath, func() diskFault { return diskFault{} })
	if err != nil {
		return err
	}
	served := make(chan error)
	go func() { served <- device.serve() }()

	if err := shell("mount -o loop device volume; mount -t fusectl none connections"); err != nil {
		return err
	}
	var st unix.Stat_t
	if err := unix.Stat(devicePath, &st); err != nil {
		return err
	}
	connection := fmt.Sprint(unix.Minor(st.Dev))
	fmt.Printf("%q\n", filepath.Join(dir, "connections", connection, "abort"))
	return <-served
}
