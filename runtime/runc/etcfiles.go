package runc

import (
	"cmp"
	"errors"
	"io/fs"
	"maps"
	"os"
	"path/filepath"
	"slices"

	"github.com/skein-dev/skein/runtime/container"
)

// etcFiles are the texts of the files in /etc by which a Pod's programs know names.
func etcFiles(s container.Sandbox) (map[string]string, error) {
	files := map[string]string{"hosts": hostsFile(s), "hostname": s.Hostname + "\n"}
	if s.HostNetwork {
		text, err := os.ReadFile("/etc/hosts")
		if err := ignoreMissing(err); err != nil {
			return nil, err
		}
		files["hosts"] = string(text)
	}
	if s.Resolv != "" {
		files["resolv.conf"] = s.Resolv
	}
	files["hosts"] += s.Hosts
	return files, nil
}

// hostsFile is /etc/hosts of a Pod with a network of its own, without the lines that it asks for.
func hostsFile(s container.Sandbox) string {
	names := cmp.Or(s.Names, s.Hostname)
	if !s.Address.IsValid() {
		return "127.0.0.1\tlocalhost " + names + "\n::1\tlocalhost ip6-localhost ip6-loopback\n"
	}
	return "127.0.0.1\tlocalhost\n::1\tlocalhost ip6-localhost ip6-loopback\n" + s.Address.String() + "\t" + names + "\n"
}

// etcMounts are a container's copies of these files, by their paths in it.
func (d *Driver) etcMounts(id container.ID, s container.Sandbox) map[string]string {
	out := map[string]string{}
	for _, name := range []string{"hosts", "hostname"} {
		out["/etc/"+name] = filepath.Join(d.messageDir(id), name)
	}
	if s.Resolv != "" {
		out["/etc/resolv.conf"] = filepath.Join(d.messageDir(id), "resolv.conf")
	}
	return out
}

// mountable leaves out those files of the Pod for which there is no place: in a
// volume over their folder that cannot be written and has no such file.
func mountable(files map[string]string, mounts []container.Mount) map[string]string {
	maps.DeleteFunc(files, func(at, _ string) bool {
		return slices.ContainsFunc(mounts, func(m container.Mount) bool {
			if filepath.Clean("/"+m.Target) != filepath.Dir(at) || !slices.Contains(m.Options, "ro") {
				return false
			}
			_, err := os.Lstat(filepath.Join(m.Source, filepath.Base(at)))
			return errors.Is(err, fs.ErrNotExist)
		})
	})
	return files
}
