package hostfiles

import "testing"

func TestHostOmission(t *testing.T) {
	h := &Host{DataDirs: []string{"/var/lib/skein"}, mounts: mountTable{{Mountpoint: "/", FSType: "ext4"}, {Mountpoint: "/mnt/nas", FSType: "nfs4"}}}
	for _, c := range []struct {
		path, reason string
		isExpected   bool
	}{
		{"/srv/wiki/data", "", false},
		{"/mnt/nas/photos", "it is on a network file system (nfs4)", false},
		{"/var/run/docker.sock", "it belongs to the operating system", true},
		{"/var/lib/skein/volumes", "it is in skein's data directory", true},
	} {
		if reason, isExpected := h.Omission(c.path, "/srv/wiki"); reason != c.reason || isExpected != c.isExpected {
			t.Errorf("%s: got %q, %v; want %q, %v", c.path, reason, isExpected, c.reason, c.isExpected)
		}
	}
}
