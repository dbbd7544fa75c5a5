package handover

import (
	"cmp"
	"os"
	"path/filepath"

	"github.com/skein-dev/skein/cli/internal/volumeswap"
)

// VolumeDisk returns the disk of the agent's volumes, or the zero value if its data directory is elsewhere.
func VolumeDisk() volumeswap.Disk {
	dir := cmp.Or(os.Getenv("SKEIN_DATA_DIR"), "/var/lib/skein")
	if _, err := os.Stat(dir); err != nil {
		return volumeswap.Disk{}
	}

	disk, _ := volumeswap.DiskOf(filepath.Join(dir, "persistent")) // zero after an error
	return disk
}
