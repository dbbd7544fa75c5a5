package mirrortest

import (
	"strings"

	"github.com/skein-dev/skein/runtime/volume/mirror"
)

// MountDir is like Mount, for one of several copies that share the disk.
func (d *Disk) MountDir(name string) mirror.Disk {
	return dir{Disk: d.Mount(), disk: d, prefix: name + "/"}
}

type dir struct {
	mirror.Disk

	disk   *Disk
	prefix string
}

func (d dir) Open(name string) (mirror.File, error) { return d.Disk.Open(d.prefix + name) }

func (d dir) ReadFile(name string) ([]byte, error) { return d.Disk.ReadFile(d.prefix + name) }

func (d dir) WriteFile(name string, data []byte) error { return d.Disk.WriteFile(d.prefix+name, data) }

func (d dir) Remove(name string) error { return d.Disk.Remove(d.prefix + name) }

func (d dir) List() ([]string, error) {
	all, err := d.Disk.List()

	var names []string
	for _, path := range all {
		if name, ok := strings.CutPrefix(path, d.prefix); ok {
			names = append(names, name)
		}
	}
	return names, err
}
