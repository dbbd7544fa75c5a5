package volume

import (
	"encoding/json"
	"os"
	"path/filepath"
	"strings"

	"github.com/skein-dev/skein/internal/storage/dupfile"
)

// repairIdentity repairs the identityFile of the directory volume in dir from its duplicate, or else
// updates the duplicate. Every volume passes here before it is mounted, so the writers of that file need
// not know of the duplicate.
func (s *Store) repairIdentity(dir string) {
	dupfile.At(filepath.Join(dir, identityFile), json.Valid).Repair(s.cfg.Logger)
}

// repairIdentities calls repairIdentity for all directory volumes, including those in the trash.
func (s *Store) repairIdentities() {
	entries, _ := os.ReadDir(s.cfg.KeepDir) // Owned reports an unreadable disk
	for _, entry := range entries {
		isVolume := !strings.HasPrefix(entry.Name(), ".") || strings.HasPrefix(entry.Name(), trashPrefix)
		if entry.IsDir() && isVolume {
			s.repairIdentity(s.persistent(entry.Name()))
		}
	}
}
