package backup

import (
	"bytes"
	"context"
	"crypto/sha256"
	"io"
	"log/slog"
	"path/filepath"
	"testing"
	"time"

	"github.com/skein-dev/skein/internal/backup/grouparchive"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
	"github.com/skein-dev/skein/runtime/volume/replication"
)

// groupVolumes snapshots any number of volumes.
type groupVolumes struct{ *fakeVolumes }

func (m groupVolumes) Snapshot(ctx context.Context, volumes []replication.Member, use func(context.Context, []Snapshot) error) error {
	var moments []Snapshot
	for _, v := range volumes {
		moments = append(moments, Snapshot{Dir: filepath.Join(m.dir, v.ID), At: m.at})
	}
	return use(ctx, moments)
}

func TestGroupArchiveRestoresEachVolume(t *testing.T) {
	t.Parallel()
	m := &fakeVolumes{dir: t.TempDir(), at: time.Unix(1_800_000_000, 0), room: 1 << 30}
	backups := New(Config{Volumes: groupVolumes{m}, Dir: t.TempDir(), Logger: slog.New(slog.DiscardHandler)})
	m.write(t, "v1/f", "data")
	m.write(t, "v2/f", "wal")
	var file bytes.Buffer
	saved, err := backups.Archive(t.Context(), &skeinv1.BackupSource{Volume: "v1", Claim: "default/data"}, &file, &skeinv1.BackupSource{Volume: "v2", Claim: "default/wal"})
	if sum := sha256.Sum256(file.Bytes()); err != nil || !bytes.Equal(saved.GetSha256(), sum[:]) || saved.GetBytes() != 4 || len(saved.GetOthers()) != 1 {
		t.Fatalf("Archive() = %v, %v; want the file's checksum, 4 bytes and one other claim", saved, err)
	}
	r, err := grouparchive.NewReader(&file)
	if err != nil || len(r.Members()) != 2 {
		t.Fatalf("NewReader() = %v, %v; want two members", r, err)
	}
	for _, member := range r.Members() {
		archive, err := r.Open(member)
		if err != nil {
			t.Fatal(err)
		}
		filled, err := backups.Fill(t.Context(), &skeinv1.FillVolumeStart{Volume: member.Name()}, []io.Reader{archive})
		if err != nil || filled.GetClaim() != member.Claim || m.read(t, member.Name()+"/f") != member.Name() {
			t.Errorf("Fill() of %s = %v, %v; want that claim's data", member.Claim, filled, err)
		}
	}
}
