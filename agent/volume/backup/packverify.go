package backup

import (
	"context"
	"errors"
	"io"

	"github.com/skein-dev/skein/internal/backup/clusterbackup"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
	"github.com/skein-dev/skein/runtime/volume/archive"
)

// verifyPacked is Verify for a backup in packs.
func (b *Backups) verifyPacked(ctx context.Context, dir *directory, backup *storedBackup) (*skeinv1.VerifyBackupResponse, error) {
	listed, err := dir.findPacked(ctx, backup)
	if err != nil {
		return nil, err
	}
	err = backup.setListed(listed)
	response := &skeinv1.VerifyBackupResponse{Backup: backup.proto()}

	switch damage := asDamage(err); {
	case listed.Marked:
		err = dir.checkPacks(ctx, backup) // the pack may have been repaired
	case damage != nil:
		// Every listing detects this damage, so there is no need to mark it.
		response.Problem = damage.Error()
		return response, nil
	}

	if err == nil {
		err = b.restorePacked(ctx, dir, backup, response)
	}
	return dir.recordResult(ctx, []*storedBackup{backup}, response, err)
}

// restorePacked fills in response. It returns a *damageError if the backup cannot be restored.
func (b *Backups) restorePacked(ctx context.Context, dir *directory, backup *storedBackup, response *skeinv1.VerifyBackupResponse) error {
	readErr := b.testRestore(ctx, backup, response, func(use func([]io.Reader) (*archive.Result, error)) (*archive.Result, error) {
		download, err := dir.downloadPacked(ctx, backup)
		if err != nil {
			return nil, err
		}
		defer download.close()

		return use(download.readers())
	})
	if readErr == nil || isStoreError(readErr) || ctx.Err() != nil {
		return readErr
	}

	// The checksums need no key. They also find the damaged packs, which later backups must not use.
	if err := dir.checkPacks(ctx, backup); err != nil {
		return err
	}
	if errors.Is(readErr, ErrKey) {
		return dir.reportNoKey(ctx, []*storedBackup{backup}, response)
	}

	isDamage := errors.Is(readErr, archive.ErrDamaged) || asDamage(backup.explain(readErr)) != nil
	if isDamage {
		return &damageError{backup: backup, reason: "cannot be restored: " + readErr.Error()}
	}
	return readErr
}

// checkPacks compares all files of a backup in packs with their checksums.
func (d *directory) checkPacks(ctx context.Context, backup *storedBackup) error {
	store, err := d.store(backup.volume)
	if err != nil {
		return err
	}
	return backup.explain(clusterbackup.Check(ctx, store, backup.manifest))
}
