package backup

import (
	"context"
	"fmt"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"filippo.io/age"

	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
	"github.com/skein-dev/skein/runtime/volume/archive"
)

const (
	// staleUpload is the age at which an unfinished upload is aborted if it belongs to another
	// volume of the claim. A newer upload may still be in progress, because a cluster that was
	// restored from a backup may use the same directory.
	staleUpload = 24 * time.Hour
	// discardTimeout limits the cleanup after a failed backup. Retention removes whatever is left.
	discardTimeout = 15 * time.Second
	// recentBackups is the number of backups that resume searches for the result of an earlier
	// attempt.
	recentBackups = 4
)

// A member is one volume of a backup in progress.
type member struct {
	owner      *Backups
	src        *skeinv1.BackupSource
	dir        *bucket
	recipients []age.Recipient
	list       []*stored      // the backups that existed before this one
	base       *archive.Index // nil for a full backup
	backup     *stored        // set when the upload starts
	index      *archive.Index // index of the new backup
	response   *skeinv1.StoreVolumeResponse
}

func (m *member) notice(text string) { m.response.Notices = append(m.response.Notices, text) }

// Store backs up a volume and the other volumes in its group from a single freeze, and reads the
// archives back to check them. No backup is committed until all are stored. A repeated request
// returns the existing backup.
func (b *Backups) Store(ctx context.Context, req *skeinv1.StoreVolumeRequest) (*skeinv1.StoreVolumeResponse, error) {
	if !isID(req.GetId()) {
		return nil, fmt.Errorf("invalid backup ID %q", req.GetId())
	}
	var members []*member
	for _, r := range append([]*skeinv1.StoreVolumeRequest{req}, req.GetOthers()...) {
		volume := r.GetSource().GetVolume()
		if !filepath.IsLocal(volume) || filepath.Base(volume) != volume {
			return nil, fmt.Errorf("invalid volume ID %q", volume)
		}
		release, err := b.lock(volume)
		if err != nil {
			return nil, err
		}
		defer release()
		m, err := b.prepare(ctx, r)
		if err != nil {
			return nil, err
		}
		members = append(members, m)
	}
	exists, err := resume(ctx, members, req)
	if err == nil && !exists {
		err = b.create(ctx, members, req)
	}
	if err != nil {
		return nil, fmt.Errorf("back up volume %s: %w", req.GetSource().GetVolume(), err)
	}
	out := members[0].response
	for i, m := range members {
		m.response.Backup = m.backup.proto()
		if i > 0 {
			out.Others = append(out.Others, m.response)
		}
	}
	if err := prune(ctx, members, time.Duration(req.GetKeepMs())*time.Millisecond); err != nil {
		members[0].notice("expired backups were not removed: " + err.Error())
	}
	return out, nil
}

// prepare lists a volume's directory and aborts the uploads that a crash has left there.
func (b *Backups) prepare(ctx context.Context, req *skeinv1.StoreVolumeRequest) (m *member, err error) {
	m = &member{owner: b, src: req.GetSource(), response: &skeinv1.StoreVolumeResponse{}}
	if m.recipients, err = recipients(req.GetTarget()); err != nil {
		return nil, err
	}
	if m.dir, err = b.open(req.GetTarget()); err != nil {
		return nil, err
	}
	if m.list, err = m.dir.list(ctx); err != nil {
		return nil, err
	}
	err = m.dir.client.AbortUploads(ctx, req.GetTarget().GetPrefix(), func(key string, started time.Time) bool {
		volume, _, _, ok := m.dir.parseKey(key)
		return ok && (volume == m.src.GetVolume() || b.now().Sub(started) > staleUpload)
	})
	if err != nil {
		m.notice("unfinished uploads were not aborted: " + err.Error())
	}
	return m, nil
}

// resume looks for a backup that an earlier attempt at req has stored for all members. If there is
// one, resume commits it for the members that the earlier attempt did not commit.
func resume(ctx context.Context, members []*member, req *skeinv1.StoreVolumeRequest) (exists bool, err error) {
	if req.GetOnDemand() {
		return false, nil
	}
	first := members[0]
	id := ""
	for _, s := range first.list[max(0, len(first.list)-recentBackups):] {
		if err := first.dir.loadRecord(ctx, s); err != nil {
			return false, err
		}
		// Older builds use the due time as the ID.
		forRequest := s.record == nil && s.id == req.GetId() || s.record != nil && s.record.Due == req.GetId()
		if forRequest && s.committed() {
			id = s.id
		}
	}
	var found []*stored
	for _, m := range members {
		at := slices.IndexFunc(m.list, func(s *stored) bool { return s.id == id && s.volume == m.src.GetVolume() })
		if at < 0 {
			return false, nil
		}
		s := m.list[at]
		if err := m.dir.loadRecord(ctx, s); err != nil {
			return false, err
		}
		if !s.committed() && s.record == nil || s.has(damageSuffix) || checkSize(s) != nil || req.GetFull() && s.base != "" {
			return false, nil //nolint:nilerr // a damaged backup is not reused
		}
		found = append(found, s)
	}
	for i, m := range members {
		m.backup = found[i]
		if !m.backup.committed() {
			if err := m.dir.commit(ctx, m.backup); err != nil {
				return false, err
			}
		}
	}
	return true, nil
}

// create stores a new backup of all members.
func (b *Backups) create(ctx context.Context, members []*member, req *skeinv1.StoreVolumeRequest) error {
	if !req.GetFull() && !needsCommonFull(members, b.now()) {
		for _, m := range members {
			m.base = b.chooseBase(ctx, m)
		}
	}
	// IDs have a resolution of one second.
	if now := b.now(); idTaken(members, formatID(now)) {
		select {
		case <-time.After(now.Truncate(time.Second).Add(time.Second).Sub(now)):
		case <-ctx.Done():
			return ctx.Err()
		}
	}
	if err := b.uploadAll(ctx, members, req); err != nil {
		discard(ctx, members)
		return err
	}
	// All data is stored at this point. If a commit fails, the next attempt completes the remaining
	// commits.
	for _, m := range members {
		if err := m.dir.commit(ctx, m.backup); err != nil {
			return err
		}
	}
	for _, m := range members {
		s := m.backup
		b.log.Info("volume backed up", "volume", s.volume, "claim", m.src.GetClaim(), "to", m.dir.String(), "id", s.id, "base", s.base, "bytes", s.size)
		if s.base != "" {
			continue
		}
		if err := b.writeIndex(s.volume, m.index); err != nil {
			m.notice("the next backup may be a full one too: " + err.Error())
		}
	}
	return nil
}

// uploadAll takes one snapshot of all members, and stores everything but the checksums.
func (b *Backups) uploadAll(ctx context.Context, members []*member, req *skeinv1.StoreVolumeRequest) error {
	var sources []*skeinv1.BackupSource
	for _, m := range members {
		sources = append(sources, m.src)
	}
	return b.snapshot(ctx, sources, func(ctx context.Context, moments []Snapshot) error {
		at := moments[0].At
		for idTaken(members, formatID(at)) { // the clock was set back
			at = at.Add(time.Second)
		}
		for i, m := range members {
			if err := m.upload(ctx, formatID(at), moments[i]); err != nil {
				return err
			}
			if !req.GetOnDemand() {
				m.backup.record.Due = req.GetId()
			}
			for _, other := range members {
				_, claim, _ := strings.Cut(other.src.GetClaim(), "/")
				if other != m {
					m.backup.record.Group = append(m.backup.record.Group, claim)
				}
			}
			if err := m.dir.writeRecord(ctx, m.backup); err != nil {
				return err
			}
		}
		return nil
	})
}

func idTaken(members []*member, id string) bool {
	return slices.ContainsFunc(members, func(m *member) bool {
		return slices.ContainsFunc(m.list, func(s *stored) bool { return s.id == id })
	})
}

// discard removes what a failed backup has uploaded.
func discard(ctx context.Context, members []*member) {
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), discardTimeout)
	defer cancel()
	for _, m := range members {
		if m.backup != nil {
			_ = m.dir.remove(ctx, m.backup) // the backup is uncommitted, so retention removes it if this fails
		}
	}
}
