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
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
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

// remember adds the planned paths to the record.
func (p *Planner) remember(paths []*skeinv1.PlannedHostPath) error {
	p.mu.Lock()
	defer p.mu.Unlock()

	old, err := readRecord(p.cfg.RecordFile)
	if err != nil {
		return err
	}
	r := record{}
	maps.Copy(r, old)
	for _, planned := range paths {
		r[planned.GetPath().GetPath()] = planned.GetPath().GetMountPoint()
	}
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
