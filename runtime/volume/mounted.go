package volume

import (
	"bufio"
	"os"
	"strings"
)

// Mounted reports whether a persistent volume, or part of it, is mounted for a container, according
// to the kernel's mount table.
func (s *Store) Mounted(id string) (bool, error) {
	if err := validateNames(id); err != nil {
		return false, err
	}
	f, err := os.Open("/proc/self/mountinfo")
	if err != nil {
		return false, err
	}
	defer f.Close()
	lines := bufio.NewScanner(f)
	for lines.Scan() {
		// 36 35 98:0 /path/within/file/system /mnt ...
		fields := strings.Fields(lines.Text())
		if len(fields) > 4 && strings.Contains(fields[3]+"/", "/"+id+"/"+dataDir+"/") && strings.HasPrefix(fields[4], s.cfg.RunDir+"/") {
			return true, nil
		}
	}
	return false, lines.Err()
}
