package compose

import (
	"context"
	"path/filepath"
	"strings"
	"testing"
)

func TestDatabaseWithoutItsDirectoryGetsAWarning(t *testing.T) {
	t.Parallel()
	dir := writeProject(t, map[string]string{
		"compose.yaml": "services: {web: {image: web, volumes: [./wal.db:/a, ./journal.db:/b, ./read.db:/c:ro]}}",
		"wal.db":       "SQLite format 3\x00\x10\x00\x02\x02",
		"journal.db":   "SQLite format 3\x00\x10\x00\x01\x01",
		"read.db":      "SQLite format 3\x00\x10\x00\x02\x02",
	})
	m := mustConvert(t, Options{
		Files: []string{filepath.Join(dir, "compose.yaml")}, InPlace: &InPlace{Node: "n1", Directory: dir},
		Stored: func(context.Context, string) (*Stored, error) { return &Stored{}, nil },
	})

	warnings := formatNotes("warning", m.Warnings)
	if !strings.Contains(warnings, "wal.db is a SQLite database") || strings.Count(warnings, "SQLite") != 1 {
		t.Errorf("want one warning, about wal.db:\n%s", warnings)
	}
}
