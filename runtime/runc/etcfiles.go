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

// etcFiles returns the content of a Pod's name resolution files in /etc, by file name.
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

// hostsFile returns /etc/hosts for a Pod with its own network, without the extra lines in s.Hosts.
func hostsFile(s container.Sandbox) string {
	names := cmp.Or(s.Names, s.Hostname)
	if !s.Address.IsValid() {
		return "127.0.0.1\tlocalhost " + names + "\n::1\tlocalhost ip6-localhost ip6-loopback\n"
	}
	return "127.0.0.1\tlocalhost\n::1\tlocalhost ip6-localhost ip6-loopback\n" + s.Address.String() + "\t" + names + "\n"
}

func (d *Driver) sharedEtcDir(pod string) string { return filepath.Join(d.sharedDir(pod), "etc") }

// shareEtcFiles creates the missing /etc files of a sandbox that has an EtcOwner. If the starting
// container is that owner, it also resets the others: a VPN that has crashed may have left a nameserver
// that works only through its tunnel.
func (d *Driver) shareEtcFiles(id container.ID, s container.Sandbox, files map[string]string) error {
	defer d.etcDirs.lock(id.Pod)()
	dir := d.sharedEtcDir(id.Pod)
	if !isMountPoint(dir) {
		if err := mountFileDir(dir, files); err != nil {
			return err
		}
	}

	stale := map[string]string{}
	for name, text := range files {
		path := filepath.Join(dir, name)
		_, err := os.Lstat(path)
		if err == nil && id.Name != s.EtcOwner {
			continue
		}
		stale[name] = text

		// All files are emptied first, because one of them may have filled the tmpfs.
		if err := ignoreMissing(os.Truncate(path, 0)); err != nil {
			return err
		}
	}
	return d.writeFiles(id.Pod, dir, stale)
}

// etcMounts maps the path of each /etc file in the container to the file's location on the host.
func (d *Driver) etcMounts(id container.ID, s container.Sandbox) map[string]string {
	dir := d.messageDir(id)
	if s.EtcOwner != "" {
		dir = d.sharedEtcDir(id.Pod)
	}

	out := map[string]string{}
	for _, name := range []string{"hosts", "hostname"} {
		out["/etc/"+name] = filepath.Join(dir, name)
	}
	if s.Resolv != "" {
		out["/etc/resolv.conf"] = filepath.Join(dir, "resolv.conf")
	}
	return out
}

// dropUnmountable removes from files the entries that cannot be mounted, and returns files. A file
// has no mount point if a read-only volume is mounted on its directory and does not contain a file
// of that name.
func dropUnmountable(files map[string]string, mounts []container.Mount) map[string]string {
	maps.DeleteFunc(files, func(target, _ string) bool {
		return slices.ContainsFunc(mounts, func(m container.Mount) bool {
			if filepath.Clean("/"+m.Target) != filepath.Dir(target) || !slices.Contains(m.Options, "ro") {
				return false
			}
			_, err := os.Lstat(filepath.Join(m.Source, filepath.Base(target)))
			return errors.Is(err, fs.ErrNotExist)
		})
	})
	return files
}
