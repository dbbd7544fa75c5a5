//go:build kernel

package hostrestore

import (
	"bytes"
	"errors"
	"testing"

	"github.com/google/go-cmp/cmp"
	"golang.org/x/sys/unix"

	"github.com/skein-dev/skein/runtime/volume/archive"
	"github.com/skein-dev/skein/runtime/volume/xattr"
)

func (h *host) mountDisk(name string) {
	h.Helper()
	h.sh("mkdir -p " + name)
	h.check(unix.Mount("tmpfs", h.root+"/"+name, "tmpfs", 0, "size=8m"))
	h.Cleanup(func() { h.check(unix.Unmount(h.root+"/"+name, 0)) })
}

func TestMountPoint(t *testing.T) {
	h := newHost(t, "")
	h.mountDisk("data")
	h.sh("mkdir data/lost+found; echo old >data/lost+found/1")
	if state := h.state(Path{Name: "data", MountPoint: h.root + "/data"}); state.HasFiles || state.LacksDisk {
		t.Errorf("a new disk has the state %+v", state)
	}

	source, data := pack(t, "echo first >db; chown 70:70 . db; chmod 700 .")
	h.restore([]Path{{Name: "data"}}, data)
	if got, want := h.describe(h.root + "/data")[""], h.describe(source)[""]; got != want {
		t.Errorf("the mount point is %s, want %s", got, want)
	}

	h.restore([]Path{{Name: "data"}}, packed(t, "echo second >db"))
	h.restore([]Path{{Name: "data"}}, packed(t, "echo third >db"))
	h.wantFiles("data/.skein-replaced-STAMP/data/db=first data/.skein-replaced-20270108-120001/data/db=second data/db=third data/lost+found/1=old")
}

func TestNestedDisk(t *testing.T) {
	h := newHost(t, "mkdir app; echo old >app/config")
	h.mountDisk("app/sub/media")
	h.sh("echo old >app/sub/media/photo")

	h.restore([]Path{{Name: "app"}}, packed(t, "echo new >config; mkdir -p sub/media"))
	h.wantFiles("app.replaced-STAMP/app/config=old app/config=new app/sub/media/photo=old")

	h.sh("rm -r app.replaced-*")
	h.restore([]Path{{Name: "app"}, {Name: "app/sub/media"}}, packed(t, "echo newer >config"), packed(t, "echo new >photo"))
	h.wantFiles("app.replaced-STAMP/app/config=new app/config=newer app/sub/media/.skein-replaced-STAMP/media/photo=old app/sub/media/photo=new")
}

func TestMountOverFilesOfTheBackupIsRefused(t *testing.T) {
	h := newHost(t, "")
	h.mountDisk("app/media")
	s, err := h.begin(Path{Name: "app"})
	h.check(err)
	defer s.Close()

	_, err = s.Stage(t.Context(), 0, bytes.NewReader(packed(t, "mkdir media; echo new >media/photo")))
	h.wantError(err, "where another file system is mounted")
}

func TestFullDisk(t *testing.T) {
	h := newHost(t, "")
	h.mountDisk("disk")
	h.sh("mkdir disk/data; echo old >disk/data/db")
	s, err := h.begin(Path{Name: "disk/data"})
	h.check(err)

	_, err = s.Stage(t.Context(), 0, bytes.NewReader(packed(t, "head -c 9M /dev/urandom >db")))
	if !errors.Is(err, archive.ErrNoRoom) {
		t.Errorf("got %v, want ErrNoRoom", err)
	}
	s.Close()
	h.wantFiles("disk/data/db=old")
}

func TestOwnersAndAttributes(t *testing.T) {
	source, _ := pack(t, variedTree+"; chown -hR 70:71 .; chmod 4755 link; mknod null c 1 3")
	h := newHost(t, "mkdir srv")
	for _, name := range []string{"", "/dir", "/link"} {
		h.check(xattr.Set(source+name, xattr.Attr{Name: "trusted.note", Value: "\xff" + name}))
	}
	var data bytes.Buffer
	_, err := archive.Pack(t.Context(), &data, source, archive.About{})
	h.check(err)

	// The entries are u::rwx, u:1000:rwx, g::r-x, m::rwx and o::r-x. No restored file may inherit them.
	const anyID = "\xff\xff\xff\xff"
	const acl = "\x02\x00\x00\x00" + "\x01\x00\x07\x00" + anyID + "\x02\x00\x07\x00\xe8\x03\x00\x00" +
		"\x04\x00\x05\x00" + anyID + "\x10\x00\x07\x00" + anyID + "\x20\x00\x05\x00" + anyID
	h.check(xattr.Set(h.root+"/srv", xattr.Attr{Name: "system.posix_acl_default", Value: acl}))

	parents := []Directory{{Mode: 0o700}, {UID: 1000, GID: 1001, Mode: 0o750}}
	h.restore([]Path{{Name: "srv/shop/data", Parents: parents}}, data.Bytes())
	if diff := cmp.Diff(h.describe(source), h.describe(h.root+"/srv/shop/data")); diff != "" {
		t.Errorf("(-saved +restored):\n%s", diff)
	}
	if got := h.sh("stat -c %u:%g:%a srv srv/shop"); got != "0:0:755\n1000:1001:750\n" {
		t.Errorf("the parents are %q", got)
	}
}
