//go:build kernel

package volume

import (
	"errors"
	"os"
	"testing"

	"golang.org/x/sys/unix"
)

func TestExactReadOnlyCoversTheMountsBelow(t *testing.T) {
	r := newRehearsal(t, "mkdir -p media/disk")
	check(t, unix.Mount("tmpfs", r.host+"/media/disk", "tmpfs", 0, ""))
	t.Cleanup(func() { check(t, unmount(r.host+"/media/disk")) })

	view := must(r.Host("pod", "c", 0, r.host+"/media", HostExactReadOnly, ""))(t)
	for _, name := range []string{"/file", "/disk/file"} {
		if err := os.WriteFile(view+name, nil, 0o600); !errors.Is(err, unix.EROFS) {
			t.Errorf("write to %s: got %v, want EROFS", name, err)
		}
		check(t, os.WriteFile(r.host+"/media"+name, nil, 0o600))
	}
}

func TestExactPathRefusesALinkOfTheRehearsal(t *testing.T) {
	r := newRehearsal(t, "mkdir -p data/in secret", "data")
	data := must(r.tryMount("data", HostExact, ""))(t)
	must(r.tryMount("data/in", HostExact, ""))(t)

	check(t, os.Rename(data+"/in", data+"/old"), os.Symlink("../secret", data+"/in"))
	if view, err := r.tryMount("data/in", HostExact, ""); err == nil {
		t.Errorf("the link was mounted at %s", view)
	}
}
