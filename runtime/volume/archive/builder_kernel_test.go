//go:build kernel

package archive

import (
	"bytes"
	"os"
	"path/filepath"
	"testing"

	"github.com/google/go-cmp/cmp"

	"github.com/skein-dev/skein/internal/backup/blocks"
	"github.com/skein-dev/skein/runtime/volume/replication"
)

type memoryFile struct {
	stored map[blocks.ID][]byte
	data   []byte
}

func (m *memoryFile) Has(id blocks.ID) bool { return m.stored[id] != nil }

func (m *memoryFile) Put(id blocks.ID, data []byte) error {
	m.stored[id] = bytes.Clone(data)
	return nil
}

func (m *memoryFile) Append(id blocks.ID, _ int) error {
	m.data = append(m.data, m.stored[id]...)
	return nil
}

func TestBuilderPreservesAllFileTypes(t *testing.T) {
	t.Parallel()
	store := t.TempDir()
	file := &memoryFile{stored: map[blocks.ID][]byte{}}
	dir := filepath.Join(store, "v", "data")
	noError(t, os.Mkdir(filepath.Dir(dir), 0o700), os.Rename(newTestVolume(t), dir),
		os.WriteFile(filepath.Join(store, "v", "volume.json"), []byte(`{"id": "v"}`), 0o600))
	w := blocks.NewWriter(&blocks.Key{}, file)
	b := NewBuilder(t.Context(), w)
	capture, err := replication.Open(store).Capture(t.Context(), []replication.Member{{ID: "v"}}, []replication.Destination{b})
	noError(t, err, os.Truncate(filepath.Join(dir, "holes"), 9<<20+3000))
	_, err = capture.Finish(t.Context(), nil)
	noError(t, err)
	res, err := b.Write(w, About{}, capture.Files(0))
	noError(t, err)
	if res.Format != blockFormat {
		t.Errorf("format %d after a file has changed, want %d", res.Format, blockFormat)
	}
	restored := t.TempDir()
	_, err = Unpack(t.Context(), restored, 1<<30, bytes.NewReader(compressed(t, file.data)))
	noError(t, err)
	if diff := cmp.Diff(describeTree(t, dir), describeTree(t, restored)); diff != "" {
		t.Errorf("restored tree (-want +got):\n%s", diff)
	}
	file.data[bytes.LastIndex(file.data, bytes.Repeat([]byte{7}, 3000))]++ // in "holes"
	if _, err := Check(t.Context(), bytes.NewReader(compressed(t, file.data))); err == nil {
		t.Error("a damaged file in BLOCKSUMS passed the check")
	}
}
