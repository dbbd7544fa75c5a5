package volumeswap

import (
	"archive/tar"
	"bytes"
	"cmp"
	"io/fs"
	"os"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/klauspost/compress/zstd"
	"golang.org/x/sys/unix"
)

// archiveOf returns a volume archive. Regular files contain the letter x.
func archiveOf(t *testing.T, headers ...tar.Header) []byte {
	var out bytes.Buffer
	packed, err := zstd.NewWriter(&out)
	check(t, err)
	w := tar.NewWriter(packed)
	for _, h := range headers {
		h.Format = tar.FormatPAX
		h.Uid = cmp.Or(h.Uid, os.Getuid())
		h.Gid = cmp.Or(h.Gid, os.Getgid())
		check(t, w.WriteHeader(&h))
		_, err := w.Write(bytes.Repeat([]byte("x"), int(h.Size)))
		check(t, err)
	}
	check(t, w.Close())
	check(t, packed.Close())
	return out.Bytes()
}

func TestUnpackKeepsAttributes(t *testing.T) {
	t.Parallel()
	owner := os.Getuid()
	if owner == 0 {
		owner = 999
	}
	modified := time.Unix(1e9, 5)
	archive := archiveOf(t,
		tar.Header{Name: "volume.json", Size: 2},
		tar.Header{Name: "data/", Typeflag: tar.TypeDir, Mode: 0o750, Uid: owner, ModTime: modified, PAXRecords: map[string]string{"SCHILY.xattr.trusted.skein.fsgroup": "0"}},
		tar.Header{Name: "data/bin/", Typeflag: tar.TypeDir, Mode: 0o2775, Uid: owner, ModTime: modified},
		tar.Header{Name: "data/bin/su", Size: 3, Mode: 0o4755, Uid: owner, ModTime: modified, PAXRecords: map[string]string{"SCHILY.xattr.user.a%3Db": "c"}},
		tar.Header{Name: "data/hard", Typeflag: tar.TypeLink, Linkname: "data/bin/su"},
		tar.Header{Name: "data/soft", Typeflag: tar.TypeSymlink, Linkname: "/etc/passwd", Uid: owner, ModTime: modified},
		tar.Header{Name: "data/pipe", Typeflag: tar.TypeFifo, Mode: 0o640, Uid: owner, ModTime: modified},
		tar.Header{Name: "SHA256SUMS", Size: 2},
	)

	dir := t.TempDir()
	unsupported := false
	check(t, Unpack(bytes.NewReader(archive), dir, func(string) { unsupported = true }))

	expectTree(t, dir, map[string]string{"bin/su": "xxx", "hard": "xxx"})
	for name, mode := range map[string]fs.FileMode{
		".": fs.ModeDir | 0o750, "bin": fs.ModeDir | fs.ModeSetgid | 0o775, "hard": fs.ModeSetuid | 0o755, "soft": fs.ModeSymlink | 0o777, "pipe": fs.ModeNamedPipe | 0o640,
	} {
		info, err := os.Lstat(dir + "/" + name)
		check(t, err)
		if uid := int(info.Sys().(*syscall.Stat_t).Uid); info.Mode() != mode || uid != owner || !info.ModTime().Equal(modified) {
			t.Errorf("%s has mode %v, owner %d and time %v; want %v, %d and %v", name, info.Mode(), uid, info.ModTime(), mode, owner, modified)
		}
	}
	if n, err := unix.Getxattr(dir+"/hard", "user.a=b", nil); n != 1 && !unsupported {
		t.Errorf("the attribute has %d bytes: %v", n, err)
	}
	if _, err := unix.Getxattr(dir, "trusted.skein.fsgroup", nil); err == nil {
		t.Error("the node's own attribute was copied")
	}
}

func TestUnpackStaysInItsDirectory(t *testing.T) {
	t.Parallel()
	outside := t.TempDir()
	writeTree(t, outside, map[string]string{"file": "precious"})
	toDir := tar.Header{Name: "data/link", Typeflag: tar.TypeSymlink, Linkname: outside}
	toFile := tar.Header{Name: "data/link", Typeflag: tar.TypeSymlink, Linkname: outside + "/file"}

	for name, headers := range map[string][]tar.Header{
		"parent":         {{Name: "data/" + strings.Repeat("../", 20) + outside[1:] + "/new", Size: 1}},
		"through a link": {toDir, {Name: "data/link/new", Size: 1}},
		"over a link":    {toFile, {Name: "data/link", Size: 1}},
		"directory":      {toDir, {Name: "data/link/", Typeflag: tar.TypeDir}},
		"hard link":      {toDir, {Name: "data/hard", Typeflag: tar.TypeLink, Linkname: "data/link/file"}},
	} {
		if err := Unpack(bytes.NewReader(archiveOf(t, headers...)), t.TempDir(), nil); err == nil {
			t.Errorf("%s: the archive was accepted", name)
		}
	}
	expectTree(t, outside, map[string]string{"file": "precious"})
}

func TestUnpackRejectsATruncatedArchive(t *testing.T) {
	t.Parallel()
	archive := archiveOf(t, tar.Header{Name: "data/file", Size: 1 << 20})
	if err := Unpack(bytes.NewReader(archive[:len(archive)-3]), t.TempDir(), nil); err == nil {
		t.Error("the archive was accepted")
	}
}
