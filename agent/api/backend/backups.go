package backend

import (
	"context"
	"io"

	"github.com/skein-dev/skein/internal/backup/blocks"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

// Backups backs up and restores the volumes of this node. Its errors are suitable for users.
type Backups interface {
	// Archive writes a snapshot of a volume to w. If others is not empty, it writes a group archive
	// that includes those volumes too.
	Archive(ctx context.Context, src *skeinv1.BackupSource, w io.Writer, others ...*skeinv1.BackupSource) (*skeinv1.SavedVolume, error)
	// ArchiveBlocks is like Archive, but needs no copy of the volumes, and writes the uncompressed
	// archive as blocks. The first source is the main one.
	ArchiveBlocks(ctx context.Context, sources []*skeinv1.BackupSource, w blocks.Writer) (*skeinv1.SavedVolume, error)
	// Fill creates a volume from a sequence of archives or from a backup in a bucket.
	Fill(ctx context.Context, start *skeinv1.FillVolumeStart, archives []io.Reader) (*skeinv1.FilledVolume, error)
	// Downloaded returns the progress of a running Fill from a bucket, in stored bytes, or zeros.
	Downloaded(volume string) (done, total int64)
	// Store creates a backup in a bucket.
	Store(ctx context.Context, req *skeinv1.StoreVolumeRequest) (*skeinv1.StoreVolumeResponse, error)
	// StoreProgress returns the bytes that a running Store has read and expects to read, or zeros.
	StoreProgress(volume string) (read, total int64)
	// Verify tests a backup in a bucket, using scratch space on this node.
	Verify(ctx context.Context, req *skeinv1.VerifyStoredRequest) (*skeinv1.VerifyBackupResponse, error)
	// VerifyArchives tests a sequence of archives.
	VerifyArchives(ctx context.Context, archives []io.Reader) (*skeinv1.VerifyBackupResponse, error)
	// List lists the backups in a bucket. It works on any node.
	List(ctx context.Context, target *skeinv1.BackupTarget) ([]*skeinv1.StoredBackup, error)
}
