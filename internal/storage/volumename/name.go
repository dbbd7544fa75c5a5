// Package volumename defines the files with which volumes name themselves on disk, and which record
// the images that last ran on them. They are for the time when the cluster's state is lost, so they
// are JSON that a user can read with standard tools.
package volumename

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"hash/crc32"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
	"syscall"

	"github.com/skein-dev/skein/internal/storage/atomicfile"
)

const (
	// File holds a Name. It is in each directory with data of a volume, next to that data.
	File = "name.json"
	// ProjectsDir is the subdirectory of a node's volumes that has a file for each Project.
	ProjectsDir = ".projects"

	projectSuffix = ".json"
)

// A Name identifies a volume, and has what is needed to create its claim again.
type Name struct {
	Project string `json:"project"` // the claim's namespace
	Claim   string `json:"claim"`
	// Source is the Compose volume or local path that the volume stands for, as in "volume:db".
	Source string `json:"source,omitempty"`
	// Deleted is true if the claim was deleted, or has got another volume.
	Deleted bool `json:"deleted,omitempty"`
	Ran     Runs `json:"ran,omitempty"`

	Size         string            `json:"size"`
	StorageClass string            `json:"storageClass,omitempty"`
	AccessModes  []string          `json:"accessModes,omitempty"`
	Annotations  map[string]string `json:"annotations,omitempty"`

	// Mirrored is the volume's kind in the ownership Generation. A conversion leaves data of the other kind.
	Mirrored   bool  `json:"mirrored,omitempty"`
	Generation int64 `json:"generation"`

	Origin
}

// An Origin identifies the history of the cluster that wrote a file.
type Origin struct {
	Cluster    string `json:"cluster"`              // ID
	Recoveries uint64 `json:"recoveries,omitempty"` // from an older state
}

// A Project is a node's record of a Compose project. Projects in place have no other.
type Project struct {
	Project string `json:"project"`
	Ran     Runs   `json:"ran"`

	Origin
}

// A Form is the way in which a directory holds the data of a volume.
type Form string

// The forms of a directory volume, and those of a mirrored one.
const (
	Directory   Form = "directory" // also in the trash
	Replica     Form = "replica"
	Quarantined Form = "quarantined"

	Mirror  Form = "mirror" // also the primary
	Retired Form = "retired"
)

// ErrDamaged means that the content of a file does not match its checksum.
var ErrDamaged = errors.New("the file is damaged")

// Read returns the Name in a volume's directory.
func Read(dir string) (Name, error) { return readFile[Name](filepath.Join(dir, File)) }

// Write stores the Name in a volume's directory durably, unless the file has that content already.
// It does not create the directory.
func Write(dir string, name Name) error { return writeFile(filepath.Join(dir, File), name) }

// ReadProjects returns the records in keepDir, the directory of a node's volumes. If some cannot be
// read, it returns the others together with an error.
func ReadProjects(keepDir string) ([]Project, error) {
	entries, err := os.ReadDir(filepath.Join(keepDir, ProjectsDir))
	if errors.Is(err, fs.ErrNotExist) {
		return nil, nil
	}

	var projects []Project
	errs := []error{err}
	for _, entry := range entries {
		if !strings.HasSuffix(entry.Name(), projectSuffix) {
			continue
		}

		project, err := readFile[Project](filepath.Join(keepDir, ProjectsDir, entry.Name()))
		if err != nil {
			errs = append(errs, err)
			continue
		}
		projects = append(projects, project)
	}
	return projects, errors.Join(errs...)
}

// WriteProject stores a record durably.
func WriteProject(keepDir string, project Project) error {
	path, err := projectPath(keepDir, project.Project)
	if err != nil {
		return err
	}

	if _, err := os.Lstat(filepath.Dir(path)); err != nil {
		if err := os.MkdirAll(filepath.Dir(path), 0o700); err != nil {
			return err
		}
		if err := atomicfile.SyncDir(keepDir); err != nil {
			return err
		}
	}
	return writeFile(path, project)
}

// RemoveProject deletes a record, if it exists.
func RemoveProject(keepDir, project string) error {
	path, err := projectPath(keepDir, project)
	if err != nil {
		return err
	}

	if err := os.Remove(path); !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	return nil
}

func projectPath(keepDir, project string) (string, error) {
	if project == "" || strings.ContainsAny(project, "/.\x00") {
		return "", fmt.Errorf("%q is not the name of a project", project)
	}
	return filepath.Join(keepDir, ProjectsDir, project+projectSuffix), nil
}

func readFile[T any](path string) (T, error) {
	var value T
	body, err := os.ReadFile(path)
	if err != nil {
		return value, err
	}

	if err := decode(body, &value); err != nil {
		var zero T
		return zero, fmt.Errorf("read %s: %w", path, err)
	}
	return value, nil
}

func writeFile(path string, value any) error {
	body, err := encode(value)
	if err != nil {
		return err
	}

	stored, readErr := os.ReadFile(path)
	if readErr == nil && bytes.Equal(stored, body) {
		return nil
	}

	err = atomicfile.Write(path, body)
	isFull := errors.Is(err, syscall.ENOSPC) || errors.Is(err, syscall.EDQUOT)
	if isFull && readErr == nil {
		return overwrite(path, len(stored), body)
	}
	return err
}

// overwrite replaces a file of oldSize bytes in its own blocks, so that a full disk does not keep a service
// from starting. If a power cut tears the write, the checksum shows it, and the agent writes the file again.
func overwrite(path string, oldSize int, body []byte) (err error) {
	f, err := os.OpenFile(path, os.O_WRONLY, 0)
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, f.Close()) }()

	// Only this part may need a new block, so the old content survives its failure.
	kept := min(oldSize, len(body))
	if _, err := f.WriteAt(body[kept:], int64(kept)); err != nil {
		return errors.Join(err, f.Truncate(int64(oldSize)))
	}

	if _, err := f.WriteAt(body[:kept], 0); err != nil {
		return err
	}
	return errors.Join(f.Truncate(int64(len(body))), f.Sync())
}

// A file's last field is the checksum of all bytes before it. It thus also covers the fields of later
// releases.
const checksumField = ",\n  \"checksum\": "

func appendChecksum(fields []byte) []byte {
	return fmt.Appendf(bytes.Clone(fields), "%s\"%08x\"\n}\n", checksumField, crc32.ChecksumIEEE(fields))
}

func encode(value any) ([]byte, error) {
	var body bytes.Buffer
	encoder := json.NewEncoder(&body)
	encoder.SetIndent("", "  ")
	encoder.SetEscapeHTML(false) // a user searches for the source as it is written
	if err := encoder.Encode(value); err != nil {
		return nil, err
	}
	return appendChecksum(bytes.TrimSuffix(body.Bytes(), []byte("\n}\n"))), nil
}

func decode(body []byte, value any) error {
	end := bytes.LastIndex(body, []byte(checksumField))
	if end < 0 || !bytes.Equal(body, appendChecksum(body[:end])) {
		return ErrDamaged
	}
	return json.Unmarshal(body, value)
}
