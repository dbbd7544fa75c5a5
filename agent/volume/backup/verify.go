package backup

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"io"
	"slices"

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
	list, err := dir.list(ctx)
	if err != nil {
		return nil, err
	}
	s := find(list, req.GetId())
	if s == nil {
		return nil, fmt.Errorf("backup %q not found in %s", req.GetId(), dir)
	}
	out := &skeinv1.VerifyBackupResponse{}
	chain, err := chainOf(list, s)
	for _, part := range chain {
		if err == nil {
			err = dir.loadRecord(ctx, part)
		}
		if err == nil {
			err = checkSize(part)
		}
	}
	out.Backup = s.proto()
	if damage := asDamage(err); damage != nil { // every listing detects this damage, so there is no need to mark it
		out.Problem = damage.Error()
		return out, nil
	}
	if err == nil {
		err = b.verifyChain(ctx, dir, chain, out)
	}
	if damage := asDamage(err); damage != nil {
		out.Problem = damage.Error()
		if err := dir.mark(ctx, damage); err != nil {
			out.Notices = append(out.Notices, "the backup was not marked as damaged: "+err.Error())
		}
		return out, nil
	}
	if err != nil {
		return nil, fmt.Errorf("verify backup %s: %w", s.id, err)
	}
	for _, part := range chain {
		if !part.has(damageSuffix) {
			continue
		}
		if err := dir.client.Remove(ctx, part.key+damageSuffix); err != nil {
			out.Notices = append(out.Notices, "the backup is still marked as damaged: "+err.Error())
		}
	}
	return out, nil
}

// verifyChain fills in out. It returns a *damageError if the chain cannot be restored.
func (b *Backups) verifyChain(ctx context.Context, dir *bucket, chain []*stored, out *skeinv1.VerifyBackupResponse) error {
	checkSums := func() error {
		for _, part := range chain {
			if err := dir.checkSum(ctx, part); err != nil {
				return err
			}
		}
		return nil
	}
	last := chain[len(chain)-1]
	var opened []bool // whether each encrypted archive can be decrypted
	for _, part := range chain {
		ok, err := dir.canDecrypt(ctx, part)
		if err != nil {
			return err
		}
		if part.sealed {
			opened = append(opened, ok)
		}
	}
	if slices.Contains(opened, false) {
		if err := checkSums(); err != nil {
			return err
		}
		if slices.Contains(opened, true) { // older builds extended a chain after the key had changed
			return &damageError{last, "and its full backup " + last.base + " are encrypted with different keys"}
		}
		out.NoKey = true
		out.NotRestored = "it is encrypted, and there is no decryption key"
		if dir.target.GetPassphrase() != "" || dir.target.GetIdentity() != "" {
			out.NotRestored = "it is encrypted with a different key"
		}
		return nil
	}

	read := func(use func(...io.Reader) (*archive.Result, error)) (*archive.Result, error) {
		downloads := dir.download(ctx, chain)
		defer downloads.close()
		res, err := use(downloads.readers()...)
		for _, d := range downloads {
			if err == nil {
				err = d.checkSum()
			}
		}
		return res, err
	}
	var need int64
	if last.record != nil {
		need = last.record.DataBytes
	}
	res, err := read(func(archives ...io.Reader) (*archive.Result, error) { return b.restoreToScratch(ctx, need, archives) })
	if errors.Is(err, archive.ErrNoRoom) {
		out.NotRestored = "the node has too little free disk space, so the files were compared without writing them"
		res, err = read(func(archives ...io.Reader) (*archive.Result, error) { return archive.Check(ctx, archives...) })
	}
	switch {
	case err == nil:
		out.Files = res.Files
		out.Bytes = res.Bytes
		out.Notices = res.Notices
		return nil
	case asDamage(err) != nil || isStoreError(err) || ctx.Err() != nil:
		return err
	}
	// The checksums show which archive is damaged, and whether damage caused a decryption error.
	if err := checkSums(); err != nil {
		return err
	}
	if errors.Is(err, archive.ErrDamaged) {
		return &damageError{last, "cannot be restored: " + err.Error()}
	}
	return err
}

// VerifyArchives restores a full archive, and optionally an incremental one, into scratch space.
func (b *Backups) VerifyArchives(ctx context.Context, archives []io.Reader) (*skeinv1.VerifyBackupResponse, error) {
	res, err := b.restoreToScratch(ctx, 0, archives)
	if errors.Is(err, archive.ErrDamaged) {
		return &skeinv1.VerifyBackupResponse{Problem: err.Error()}, nil
	}
	if err != nil {
		return nil, fmt.Errorf("verify the backup: %w", err)
	}
	return &skeinv1.VerifyBackupResponse{
		Backup: &skeinv1.StoredBackup{Id: res.ID, Base: res.Base, MomentUnixMs: res.Moment.UnixMilli(), Volume: res.Volume},
		Files:  res.Files, Bytes: res.Bytes, Notices: res.Notices,
	}, nil
}

// errDiscard makes Volumes.Fill remove a volume that was restored successfully.
var errDiscard = errors.New("the volume was only restored as a test")

// restoreToScratch restores archives as a real restore does, and removes the result. It uses at
// most half of the available disk space, to leave room for Pods. need is the expected size, or 0 if
// it is unknown.
func (b *Backups) restoreToScratch(ctx context.Context, need int64, archives []io.Reader) (res *archive.Result, err error) {
	err = b.cfg.Volumes.Fill("verify-"+rand.Text(), func(dir string, room int64) (err error) {
		if need > room/2 {
			return archive.ErrNoRoom
		}
		if res, err = archive.Unpack(ctx, dir, room/2, archives...); err != nil {
			return err
		}
		return errDiscard
	})
	if errors.Is(err, errDiscard) {
		return res, nil
	}
	return nil, err
}
