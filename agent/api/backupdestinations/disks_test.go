package backupdestinations

import (
	"testing"

	"github.com/moby/sys/mountinfo"
)

func TestMountOf(t *testing.T) {
	t.Parallel()
	var mounts []*mountinfo.Info
	for i, point := range []string{"/run", "/", "/mnt/usb", "/mnt/usb", "/srv/a/b", "/srv/a"} {
		mounts = append(mounts, &mountinfo.Info{ID: i, Mountpoint: point})
	}

	for path, want := range map[string]int{"/run/x": 0, "/": 1, "/mnt/usb2": 1, "/mnt/usb": 3, "/mnt/usb/skein": 3, "/srv/a/b/c": 5} {
		if got := mountOf(mounts, path).ID; got != want {
			t.Errorf("%s is in mount %d, want %d", path, got, want)
		}
	}
}
