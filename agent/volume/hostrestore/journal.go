package hostrestore

import (
	"encoding/json"
	"errors"
	"io/fs"
	"os"
	"path"
	"slices"

	"github.com/skein-dev/skein/internal/storage/atomicfile"
)

// A journal records the copies that have been staged, and the progress of their switch.
type journal struct {
	Entries []*entry `json:"entries,omitempty"`
	// Restored has the source of the last completed switch, by real path.
	Restored map[string]string `json:"restored,omitempty"`

	file string
}

// A phase is a step of a restore. Every step can be repeated.
type phase string

const (
	staging  phase = "staging"  // the path is unchanged
	clearing phase = "clearing" // its files are being set aside
	placing  phase = "placing"  // the staged files are being renamed to it
	placed   phase = "placed"   // only the work directory remains to be deleted
)

// An entry is the restore of one path. All of its paths but Name are without symbolic links.
type entry struct {
	Name   string `json:"name"`
	Path   string `json:"path"`
	File   bool   `json:"file,omitempty"`
	Source string `json:"source"`
	Phase  phase  `json:"phase"`

	// Work is a directory on the path's file system. It is inside the path if that is a mount point.
	Work string `json:"work"`
	// Disk is the mount point of that file system.
	Disk string `json:"disk"`
	// Aside receives the path's files. It is the only such name in its directory, which hides it from Git.
	Aside    string `json:"aside,omitempty"`
	HadFiles bool   `json:"hadFiles,omitempty"`

	Exclude []string    `json:"exclude,omitempty"`
	Keep    [][]byte    `json:"keep,omitempty"` // relative to Path; bytes, because they need not be UTF-8
	Parents []Directory `json:"parents,omitempty"`

	inner  string // as in Path
	link   *Link  // whose Target is valid at Path
	linked bool   // the link is not needed
	err    error  // of the last attempt
}

func (e *entry) isSwitching() bool { return e.Phase == clearing || e.Phase == placing }

// holder returns the directory of Aside; see holder.Create.
func (e *entry) holder() string { return path.Dir(e.Aside) }

func readJournal(file string) (*journal, error) {
	j := &journal{file: file, Restored: map[string]string{}}
	text, err := os.ReadFile(file)
	if errors.Is(err, fs.ErrNotExist) {
		return j, nil
	}
	if err != nil {
		return nil, err
	}
	return j, json.Unmarshal(text, j)
}

func (j *journal) save() error {
	text, err := json.Marshal(j)
	if err != nil {
		return err
	}
	return atomicfile.Write(j.file, text)
}

// advance stores the next phase of entries. After an error, they keep their phases.
func (j *journal) advance(entries []*entry, next phase) error {
	var previous []phase
	for _, e := range entries {
		previous = append(previous, e.Phase)
		e.Phase = next
	}

	err := j.save()
	if err != nil {
		for i, e := range entries {
			e.Phase = previous[i]
		}
	}
	return err
}

// isInterrupted reports whether a path is in the middle of a switch.
func (j *journal) isInterrupted(path string) bool {
	return slices.ContainsFunc(j.Entries, func(e *entry) bool { return e.Path == path && e.isSwitching() })
}
