package consensus

import (
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
	"time"

	"github.com/skein-dev/skein/internal/storage/atomicfile"
)

// Each repair keeps the old files in a directory within that of the stores.
const (
	keptPrefix     = "damaged-"
	keptTimeFormat = "20060102T150405.000Z"
	unreportedFile = "unreported.json"
	reportedFile   = "reported.json"

	maxKept    = 3
	maxKeptAge = 30 * 24 * time.Hour
)

// A Repair describes a replacement of damaged files.
type Repair struct {
	Damage string `json:"damage"`
	Local  bool   `json:"local"` // nothing was lost, so the node stayed a member
	Kept   string `json:"-"`     // directory with the old files
}

// recordRepair creates the directory for the old files.
func recordRepair(dir string, repair Repair) (kept string, _ error) {
	if err := pruneKept(dir, maxKept-1, time.Now()); err != nil {
		return "", err
	}
	kept = filepath.Join(dir, keptPrefix+time.Now().UTC().Format(keptTimeFormat))
	if err := os.Mkdir(kept, 0o700); err != nil {
		return "", err
	}

	err := atomicfile.Replace(filepath.Join(kept, unreportedFile), atomicfile.Synced, func(w io.Writer) error {
		return json.NewEncoder(w).Encode(repair)
	})
	if err != nil {
		return "", errors.Join(err, os.RemoveAll(kept))
	}
	return kept, SyncDirs(dir)
}

type keptDir struct {
	path    string
	created time.Time
}

// listKept returns the directories of past repairs, oldest first.
func listKept(dir string) (all []keptDir, _ error) {
	entries, err := os.ReadDir(dir)
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return nil, fmt.Errorf("list damaged Raft files: %w", err)
	}
	for _, entry := range entries {
		text, ok := strings.CutPrefix(entry.Name(), keptPrefix)
		if created, err := time.Parse(keptTimeFormat, text); ok && err == nil {
			all = append(all, keptDir{filepath.Join(dir, entry.Name()), created})
		}
	}
	return all, nil
}

// pruneKept deletes the directories that have expired, and those beyond a limit. The oldest is
// exempt from the limit, so that a run of repairs cannot displace the files that started it.
func pruneKept(dir string, limit int, now time.Time) error {
	all, err := listKept(dir)
	keptOldest := false
	for i, kept := range all {
		expired := now.Sub(kept.created) > maxKeptAge
		isRecent := len(all)-i < limit
		if expired || keptOldest && !isRecent {
			err = errors.Join(err, os.RemoveAll(kept.path))
			continue
		}
		keptOldest = true
	}
	return err
}

// UnreportedRepairs returns the repairs of the stores in dir that were not marked as reported,
// oldest first. It skips records that are unreadable.
func UnreportedRepairs(dir string) (repairs []Repair, _ error) {
	all, err := listKept(dir)
	for _, kept := range all {
		repair := Repair{Kept: kept.path}
		text, err := os.ReadFile(filepath.Join(kept.path, unreportedFile))
		if err == nil && json.Unmarshal(text, &repair) == nil {
			repairs = append(repairs, repair)
		}
	}
	return repairs, err
}

// MarkReported removes r from the result of UnreportedRepairs.
func (r Repair) MarkReported() error {
	return os.Rename(filepath.Join(r.Kept, unreportedFile), filepath.Join(r.Kept, reportedFile))
}
