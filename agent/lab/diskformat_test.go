package lab

import (
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
	"testing"
)

func TestFormatOfDiskImage(t *testing.T) {
	t.Parallel()
	for want, content := range map[string]string{
		"xfs":   "XFSB",
		"btrfs": strings.Repeat("\x00", 64<<10+64) + "_BHRfS_M",
		"ext4":  "damaged",
	} {
		image := filepath.Join(t.TempDir(), diskImage)
		if err := os.WriteFile(image, []byte(content), 0o600); err != nil {
			t.Fatal(err)
		}
		if got, err := formatOf(image); err != nil || got.name != want {
			t.Errorf("formatOf() = %q, %v; want %q", got.name, err, want)
		}
	}
}

func TestUnknownDiskFormatIsRejected(t *testing.T) {
	t.Setenv(DiskFormatVar, "fat")
	image := filepath.Join(t.TempDir(), diskImage)
	l := &Lab{state: state{Disk: minDiskSize}}

	if _, err := l.prepareImage(image); err == nil || !strings.Contains(err.Error(), "must be ext4, xfs or btrfs") {
		t.Errorf("prepareImage() = %v, want an error that lists the formats", err)
	}
	if _, err := os.Stat(image); !errors.Is(err, fs.ErrNotExist) {
		t.Errorf("an image was left behind: %v", err)
	}
}
