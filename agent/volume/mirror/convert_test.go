package mirror

import (
	"errors"
	"log/slog"
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/skein-dev/skein/agent/object/storage"
	"github.com/skein-dev/skein/internal/storage/mirrorstate"
	"github.com/skein-dev/skein/runtime/volume/mirror"
)

func TestConvertedImageIsKeptForSevenDays(t *testing.T) {
	t.Parallel()
	now := time.Now()
	images := t.TempDir()
	s := New(Config{Images: images, DiskPresent: func() error { return nil }, Now: func() time.Time { return now }, Logger: slog.New(slog.DiscardHandler)})
	primary := mirror.Meta{Image: "a", Record: mirrorstate.Record{Primary: "a"}}
	err := errors.Join(
		os.Mkdir(filepath.Join(images, "used"), 0o700), s.discard("used", primary, false),
		os.Mkdir(filepath.Join(images, "unused"), 0o700), os.WriteFile(filepath.Join(images, "unused", incompleteFile), nil, 0o600), s.discard("unused", primary, false),
	)
	if err != nil {
		t.Fatal(err)
	}
	for _, tt := range []struct {
		after time.Duration
		want  int
	}{{7*24*time.Hour - time.Minute, 1}, {2 * time.Minute, 0}} {
		now = now.Add(tt.after)
		if _, err := s.scan(); err != nil {
			t.Fatal(err)
		}
		if kept, err := os.ReadDir(images); err != nil || len(kept) != tt.want {
			t.Errorf("after another %v, the copies are %v, %v; want %d", tt.after, kept, err, tt.want)
		}
	}
}

// Backups read the volumes that List returns.
func TestTargetOfConversionIsNotListed(t *testing.T) {
	t.Parallel()
	s := New(Config{Name: "n1", Logger: slog.New(slog.DiscardHandler)})
	record := mirrorstate.New(0, mirrorstate.MinSize, mirrorstate.Member{Image: "a", Node: "n1"})
	s.assigned = map[string]storage.NodeMirror{
		"target": {Record: record, Conversion: storage.NodeConversion{To: storage.ToMirrored}},
		"source": {Record: record, Conversion: storage.NodeConversion{To: storage.ToDirectory}},
	}
	listed, err := s.List()
	if _, ok := listed["source"]; err != nil || !ok || len(listed) != 1 {
		t.Errorf("List() = %v, %v; want only the source", listed, err)
	}
}
