//go:build kernel

package volume

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"golang.org/x/sys/unix"
)

func TestManualVolume(t *testing.T) {
	s, outside := open(t)
	dir := filepath.Join(outside, "mnt")
	v := Manual{Name: "disk", Path: dir, Kind: HostDirectory, Owner: Owner{Group: 999}}
	if _, err := s.Manual(t.Context(), "p1", "c.0", 0, v, ""); err == nil || !strings.Contains(err.Error(), "directory "+dir+" does not exist") {
		t.Errorf("Manual with a missing directory = %v, want an error that names the directory", err)
	}
	if err := os.MkdirAll(filepath.Join(dir, "db"), 0o755); err != nil {
		t.Fatal(err)
	}
	if err := os.WriteFile(filepath.Join(dir, "db/kept"), nil, 0o600); err != nil {
		t.Fatal(err)
	}
	at := must(s.Manual(t.Context(), "p1", "c.0", 0, v, ""))(t)
	if strings.Contains(at, "/"+HostDir+"/") {
		t.Errorf("%s is under HostDir, which is reserved for hostPath volumes", at)
	}
	var st unix.Stat_t
	if err := unix.Stat(filepath.Join(at, "db/kept"), &st); err != nil || st.Gid != 999 || st.Mode&0o060 != 0o060 {
		t.Errorf("file has group %d and mode %o (%v), want group 999 with read and write access", st.Gid, st.Mode, err)
	}
	at = must(s.Manual(t.Context(), "p1", "c.0", 1, v, "db"))(t)
	if _, err := os.Stat(filepath.Join(at, "kept")); err != nil {
		t.Error(err)
	}
	if err := s.Remove("p1"); err != nil {
		t.Fatal(err)
	}
	if _, err := os.Stat(filepath.Join(dir, "db/kept")); err != nil {
		t.Errorf("files were deleted with the Pod: %v", err)
	}
}
