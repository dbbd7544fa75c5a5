//go:build kernel

package dirsnapshot

import (
	"bytes"
	"os"
	"strings"
	"testing"

	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

func TestReadOmitsHoles(t *testing.T) {
	const size, offset = 32 << 20, 20<<20 + 7
	w := newWorld(t, 16, 16)
	write(t, w.data+"/a", "before")
	write(t, w.data+"/disk", "")
	writeAt(t, w.data+"/disk", offset, "data")
	must(t, os.Truncate(w.data+"/disk", size))
	write(t, w.data+"/z", "after")
	w.take("s")

	var archive bytes.Buffer
	_, err := w.Read(t.Context(), &skeinv1.DirectorySnapshotPath{Snapshot: "s", Directory: w.data}, &archive)
	must(t, err)
	if archive.Len() > 1<<20 {
		t.Errorf("the archive has %d bytes, want it without the holes", archive.Len())
	}

	files, err := w.archive("s", w.data, "")
	must(t, err)
	wantEqual(t, "the neighbors", files["root/a"]+" "+files["root/z"], "before after")
	if want := strings.Repeat("\x00", offset) + "data" + strings.Repeat("\x00", size-offset-4); files["root/disk"] != want {
		t.Error("the sparse file has another content")
	}
}
