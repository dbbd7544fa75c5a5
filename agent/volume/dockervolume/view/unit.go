package view

import (
	"bytes"
	"crypto/sha256"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"strconv"
	"strings"

	"github.com/skein-dev/skein/internal/storage/atomicfile"
)

const (
	unitPrefix = "skein-view-"
	wantedBy   = "sysinit.target"
	// recordKey precedes the View in JSON. systemd ignores keys that start with X-.
	recordKey = "\nX-Skein-View="
)

// Without default dependencies, the unit starts as soon as its disks are mounted, and a disk on the network
// causes no cycle. The condition keeps it from failing once either side has been removed.
const unitFormat = `# Written by skeind, which removes it when the volume returns to Docker. It works without skein.
[Unit]
Description=Read-only view of a volume that has moved from Docker to skein
DefaultDependencies=no
RequiresMountsFor=%s %s
After=local-fs.target
Before=docker.service cron.service crond.service skein.service` + recordKey + `%s

[Install]
WantedBy=` + wantedBy + `

[Service]
Type=oneshot
RemainAfterExit=yes
ExecCondition=test -d %[4]s -a -d %[5]s
ExecStart=mount --bind -o ro,nosuid,nodev %[4]s %[5]s
`

func (v View) unitText() ([]byte, error) {
	record, err := json.Marshal(v)
	if err != nil {
		return nil, err
	}
	return fmt.Appendf(nil, unitFormat, quote(v.Source), quote(filepath.Dir(v.Path)), record, quoteArgument(v.Source), quoteArgument(v.Path)), nil
}

// quote returns a word of a setting; see systemd.syntax(7).
func quote(word string) string { return strings.ReplaceAll(strconv.Quote(word), "%", "%%") }

// quoteArgument returns a word of a command line.
func quoteArgument(word string) string { return strings.ReplaceAll(quote(word), "$", "$$") }

// unitPaths returns the unit of the view at a path, and the link that enables it.
func (h Host) unitPaths(path string) (unit, link string) {
	sum := sha256.Sum256([]byte(path))
	name := fmt.Sprintf("%s%x.service", unitPrefix, sum[:8])
	return filepath.Join(h.UnitDir, name), filepath.Join(h.UnitDir, wantedBy+".wants", name)
}

// List returns the views that have units.
func (h Host) List() (views []View, _ error) {
	entries, err := os.ReadDir(h.UnitDir)
	if err != nil {
		return nil, err
	}

	for _, entry := range entries {
		if !strings.HasPrefix(entry.Name(), unitPrefix) || !entry.Type().IsRegular() {
			continue
		}
		text, err := os.ReadFile(filepath.Join(h.UnitDir, entry.Name()))
		if err != nil {
			return nil, err
		}

		var v View
		_, record, _ := bytes.Cut(text, []byte(recordKey))
		if json.NewDecoder(bytes.NewReader(record)).Decode(&v) == nil { // otherwise the unit is the user's
			views = append(views, v)
		}
	}
	return views, nil
}

func (h Host) writeUnit(v View) error {
	text, err := v.unitText()
	if err != nil {
		return err
	}
	unit, link := h.unitPaths(v.Path)
	if stored, err := os.ReadFile(link); err == nil && bytes.Equal(stored, text) {
		return nil
	}

	if err := os.MkdirAll(filepath.Dir(link), 0o755); err != nil {
		return err
	}
	if err := atomicfile.Write(unit, text); err != nil {
		return err
	}
	if err := os.Symlink(unit, link); err != nil && !errors.Is(err, fs.ErrExist) {
		return err
	}
	return errors.Join(os.Chmod(unit, 0o644), atomicfile.SyncDir(filepath.Dir(link)))
}

func (h Host) removeUnit(v View) error {
	unit, link := h.unitPaths(v.Path)
	for _, path := range []string{link, unit} {
		if err := os.Remove(path); err != nil && !errors.Is(err, fs.ErrNotExist) {
			return err
		}
	}
	return atomicfile.SyncDir(h.UnitDir)
}
