package hostfiles

import (
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"os"
	"path/filepath"

	"github.com/skein-dev/skein/internal/storage/atomicfile"
)

// A record has the mount point of each path that has been included. Such a path stays included as it
// grows, and is missed if it vanishes.
type record map[string]string

func readRecord(file string) (record, error) {
	r := record{}
	text, err := os.ReadFile(file)
	if errors.Is(err, fs.ErrNotExist) {
		return r, nil
	}
	if err == nil {
		err = json.Unmarshal(text, &r)
	}
	if err != nil {
		return nil, fmt.Errorf("read the list of included paths in %s: %w", file, err)
	}
	return r, nil
}

// Include records that paths are in backups. disks has the mount point of each.
func (p *Planner) Include(disks map[string]string) error {
	p.mu.Lock()
	defer p.mu.Unlock()

	old, err := readRecord(p.cfg.RecordFile)
	if err != nil {
		return err
	}
	r := record{}
	maps.Copy(r, old)
	maps.Copy(r, disks)
	if maps.Equal(r, old) {
		return nil
	}

	text, err := json.Marshal(r)
	if err != nil {
		return err
	}
	if err := os.MkdirAll(filepath.Dir(p.cfg.RecordFile), 0o700); err != nil {
		return err
	}
	return atomicfile.Write(p.cfg.RecordFile, text)
}
