package backup

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"io"

	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
	"github.com/skein-dev/skein/runtime/volume/archive"
)

// Verify restores a backup from a bucket into scratch space, and compares the archives and all
// files with their checksums. It records the result in the bucket. Damage is reported in the
// response. An error means that the verification could not be completed.
func (b *Backups) Verify(ctx context.Context, req *skeinv1.VerifyStoredRequest) (*skeinv1.VerifyBackupResponse, error) {
	dir, err := b.open(req.GetTarget())
	if err != nil {
		return nil, err
	}
	backup, list, err := dir.lookUp(ctx, req.GetId())
	if err != nil {
		return nil, err
	}

	var response *skeinv1.VerifyBackupResponse
	if backup.isPacked() {
		response, err = b.verifyPacked(ctx, dir, backup)
	} else {
		response, err = b.verifyArchive(ctx, dir, list, backup)
	}
	if err != nil {
		return nil, fmt.Errorf("verify backup %s: %w", backup.id, err)
	}
	return response, nil
}

// verifyArchive is Verify for a backup of a chain.
func (b *Backups) verifyArchive(
	ctx context.Context, dir *directory, list []*storedBackup, backup *storedBackup,
) (*skeinv1.VerifyBackupResponse, error) {
	chain, err := dir.loadChain(ctx, list, backup)
	response := &skeinv1.VerifyBackupResponse{Backup: backup.proto()}
	if damage := asDamage(err); damage != nil {
		// Every listing detects this damage, so there is no need to mark it.
		response.Problem = damage.Error()
		return response, nil
	}
	if err != nil {
		return nil, err
	}

	err = b.verifyChain(ctx, dir, chain, response)
	return dir.recordResult(ctx, chain, response, err)
}

// recordResult records the result of verifying backups in the bucket, and completes the response.
func (d *directory) recordResult(
	ctx context.Context, verified []*storedBackup, response *skeinv1.VerifyBackupResponse, result error,
) (*skeinv1.VerifyBackupResponse, error) {
	if damage := asDamage(result); damage != nil {
		response.Problem = damage.Error()
		if err := d.mark(ctx, damage); err != nil {
			response.Notices = append(response.Notices, "the backup was not marked as damaged: "+err.Error())
		}
		return response, nil
	}
	if result != nil {
		return nil, result
	}

	for _, backup := range verified {
		if err := d.unmark(ctx, backup); err != nil {
			response.Notices = append(response.Notices, "the backup is still marked as damaged: "+err.Error())
		}
	}
	return response, nil
}

// loadChain returns the chain of a backup with its records loaded. It returns a *damageError if an
// archive is missing or has the wrong size.
func (d *directory) loadChain(
	ctx context.Context, list []*storedBackup, backup *storedBackup,
) ([]*storedBackup, error) {
	chain, err := chainOf(list, backup)
	if err != nil {
		return nil, err
	}

	for _, part := range chain {
		if err := d.loadRecord(ctx, part); err != nil {
			return nil, err
		}
		if err := checkSize(part); err != nil {
			return nil, err
		}
	}
	return chain, nil
}

// verifyChain fills in response. It returns a *damageError if the chain cannot be restored.
func (b *Backups) verifyChain(
	ctx context.Context, dir *directory, chain []*storedBackup, response *skeinv1.VerifyBackupResponse,
) error {
	encrypted, decryptable, err := dir.countDecryptable(ctx, chain)
	if err != nil {
		return err
	}
	if decryptable == encrypted {
		return b.verifyFiles(ctx, dir, chain, response)
	}

	// Without the key, only the checksums of the archives can be compared.
	if err := dir.checkSums(ctx, chain); err != nil {
		return err
	}
	if decryptable > 0 { // older builds extended a chain after the key had changed
		last := chain[len(chain)-1]
		reason := "and its full backup " + last.base + " are encrypted with different keys"
		return &damageError{backup: last, reason: reason}
	}

	return dir.reportNoKey(ctx, chain, response)
}

// reportNoKey completes the response for backups that match their checksums, but cannot be decrypted.
func (d *directory) reportNoKey(ctx context.Context, verified []*storedBackup, response *skeinv1.VerifyBackupResponse) error {
	// The checksums cannot rule out what a verification with the key has found.
	for _, backup := range verified {
		if err := d.checkKeyedMark(ctx, backup); err != nil {
			return err
		}
	}

	response.NoKey = true
	response.NotRestored = "it is encrypted, and there is no decryption key"
	if d.target.GetPassphrase() != "" || d.target.GetIdentity() != "" {
		response.NotRestored = "it is encrypted with a different key"
	}
	return nil
}

// countDecryptable returns how many archives of a chain are encrypted, and how many of those the
// target's keys decrypt.
func (d *directory) countDecryptable(
	ctx context.Context, chain []*storedBackup,
) (encrypted, decryptable int, err error) {
	for _, part := range chain {
		if !part.encrypted {
			continue
		}
		encrypted++

		ok, err := d.canDecrypt(ctx, part)
		if err != nil {
			return 0, 0, err
		}
		if ok {
			decryptable++
		}
	}
	return encrypted, decryptable, nil
}

// verifyFiles is verifyChain for a chain whose archives can all be read.
func (b *Backups) verifyFiles(
	ctx context.Context, dir *directory, chain []*storedBackup, response *skeinv1.VerifyBackupResponse,
) error {
	err := b.testRestore(ctx, chain[len(chain)-1], response, func(use func([]io.Reader) (*archive.Result, error)) (*archive.Result, error) {
		return dir.readChain(ctx, chain, use)
	})
	if err != nil {
		return dir.diagnose(ctx, chain, err)
	}
	return nil
}

// A readFunc downloads the archives of a backup, and passes them to use.
type readFunc func(use func([]io.Reader) (*archive.Result, error)) (*archive.Result, error)

// testRestore restores a backup into scratch space if there is room, or else only compares its files
// with their checksums. It fills in response.
func (b *Backups) testRestore(ctx context.Context, backup *storedBackup, response *skeinv1.VerifyBackupResponse, read readFunc) error {
	var need int64
	if backup.record != nil {
		need = backup.record.DataBytes
	}

	result, err := read(func(archives []io.Reader) (*archive.Result, error) {
		return b.restoreToScratch(ctx, need, archives)
	})
	if errors.Is(err, archive.ErrNoRoom) {
		response.NotRestored = "the node has too little free disk space, " +
			"so the files were compared without writing them"
		result, err = read(func(archives []io.Reader) (*archive.Result, error) {
			return archive.Check(ctx, archives...)
		})
	}
	if err != nil {
		return err
	}

	response.Files = result.Files
	response.Bytes = result.Bytes
	response.Notices = result.Notices
	return nil
}

// readChain passes the archives of a chain to use, and then compares each with its checksum.
func (d *directory) readChain(
	ctx context.Context, chain []*storedBackup, use func([]io.Reader) (*archive.Result, error),
) (*archive.Result, error) {
	downloads := d.downloadChain(ctx, chain)
	defer downloads.close()

	result, err := use(downloads.readers())
	if err != nil {
		return nil, err
	}

	for _, download := range downloads {
		if err := download.checkSum(); err != nil {
			return nil, err
		}
	}
	return result, nil
}

// diagnose returns the error to report after readChain has failed with readErr. That is a
// *damageError if the cause is in an archive.
func (d *directory) diagnose(ctx context.Context, chain []*storedBackup, readErr error) error {
	if asDamage(readErr) != nil || isStoreError(readErr) || ctx.Err() != nil {
		return readErr
	}

	// The checksums show which archive is damaged, and whether damage caused a decryption error.
	if err := d.checkSums(ctx, chain); err != nil {
		return err
	}

	if errors.Is(readErr, archive.ErrDamaged) {
		last := chain[len(chain)-1]
		return &damageError{backup: last, reason: "cannot be restored: " + readErr.Error()}
	}
	return readErr
}

// VerifyArchives restores a full archive, and optionally an incremental one, into scratch space.
func (b *Backups) VerifyArchives(ctx context.Context, archives []io.Reader) (*skeinv1.VerifyBackupResponse, error) {
	result, err := b.restoreToScratch(ctx, 0, archives)
	if errors.Is(err, archive.ErrDamaged) {
		return &skeinv1.VerifyBackupResponse{Problem: err.Error()}, nil
	}
	if err != nil {
		return nil, fmt.Errorf("verify the backup: %w", err)
	}

	return &skeinv1.VerifyBackupResponse{
		Backup: &skeinv1.StoredBackup{
			Id:           result.ID,
			Base:         result.Base,
			MomentUnixMs: result.Moment.UnixMilli(),
			Volume:       result.Volume,
		},
		Files:   result.Files,
		Bytes:   result.Bytes,
		Notices: result.Notices,
	}, nil
}

// errDiscard makes Volumes.Fill remove a volume that was restored successfully.
var errDiscard = errors.New("the volume was only restored as a test")

// restoreToScratch restores archives as a real restore does, and removes the result. It uses at
// most half of the available disk space, to leave room for Pods. need is the expected size, or 0 if
// it is unknown.
func (b *Backups) restoreToScratch(ctx context.Context, need int64, archives []io.Reader) (*archive.Result, error) {
	var result *archive.Result
	unpack := func(dir string, room int64) error {
		limit := room / 2
		if need > limit {
			return archive.ErrNoRoom
		}

		var err error
		result, err = archive.Unpack(ctx, dir, limit, archives...)
		if err != nil {
			return err
		}
		return errDiscard
	}

	scratchID := "verify-" + rand.Text()
	err := b.cfg.Volumes.Fill(scratchID, unpack)
	if errors.Is(err, errDiscard) {
		return result, nil
	}
	return nil, err
}
