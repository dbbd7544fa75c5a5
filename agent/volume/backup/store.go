package backup

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"slices"
	"strings"
	"time"

	"filippo.io/age"

	"github.com/skein-dev/skein/internal/backup/backupsource"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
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
	// These fields are set by prepare.
	src        *skeinv1.BackupSource
	dir        *directory
	recipients []age.Recipient // empty if the backup is not encrypted
	existing   []*storedBackup // the backups that existed before this one, sorted by ID
	response   *skeinv1.StoreVolumeResponse

	backup *storedBackup // the new backup, once it may have objects that a failure leaves behind
}

func (m *member) notice(text string) {
	m.response.Notices = append(m.response.Notices, text)
}

// Store backs up a volume and the other volumes in its group from one point in time, and reads the
// new data back to check it. No backup is committed until all are stored. A repeated request
// returns the existing backup.
func (b *Backups) Store(ctx context.Context, req *skeinv1.StoreVolumeRequest) (*skeinv1.StoreVolumeResponse, error) {
	if !isID(req.GetId()) {
		return nil, fmt.Errorf("invalid backup ID %q", req.GetId())
	}

	ctx, meter := backupsource.WithMeter(ctx)
	requests := append([]*skeinv1.StoreVolumeRequest{req}, req.GetOthers()...)
	var members []*member
	for _, memberReq := range requests {
		volume := memberReq.GetSource().GetVolume()
		if !isVolumeID(volume) {
			return nil, fmt.Errorf("invalid volume ID %q", volume)
		}

		release, err := b.lock(volume)
		if err != nil {
			return nil, err
		}
		defer release() // all members stay locked until Store returns

		b.storing.Store(volume, meter)
		defer b.storing.Delete(volume)

		m, err := b.prepare(ctx, memberReq)
		if err != nil {
			return nil, err
		}
		members = append(members, m)
	}

	resumed, err := resume(ctx, members, req)
	if err == nil && !resumed {
		err = b.create(ctx, members, req)
	}
	if err != nil {
		return nil, fmt.Errorf("back up volume %s: %w", req.GetSource().GetVolume(), err)
	}

	keep := time.Duration(req.GetKeepMs()) * time.Millisecond
	if err := prune(ctx, members, keep); err != nil {
		members[0].notice("expired backups were not removed: " + err.Error())
	}
	return groupResponse(members), nil
}

// StoreProgress returns the bytes that a running Store has read and expects to read, or zeros.
func (b *Backups) StoreProgress(volume string) (read, total int64) {
	value, _ := b.storing.Load(volume)
	if meter, running := value.(*backupsource.Meter); running {
		return meter.Counts()
	}
	return 0, 0
}

// groupResponse completes the responses of all members, and nests the others in the first.
func groupResponse(members []*member) *skeinv1.StoreVolumeResponse {
	for _, m := range members {
		m.response.Backup = m.backup.proto()
	}

	response := members[0].response
	if response.GetBackup().GetUnfrozen() {
		response.Notices = slices.Insert(response.Notices, 0, backupsource.UnfrozenWarning)
	}
	for _, other := range members[1:] {
		response.Others = append(response.Others, other.response)
	}
	return response
}

// prepare lists a volume's directory and aborts the uploads that a crash has left there.
func (b *Backups) prepare(ctx context.Context, req *skeinv1.StoreVolumeRequest) (*member, error) {
	target := req.GetTarget()
	recipients, err := parseRecipients(target)
	if err != nil {
		return nil, err
	}
	dir, err := b.open(target)
	if err != nil {
		return nil, err
	}
	existing, err := dir.list(ctx)
	if err != nil {
		return nil, err
	}

	m := &member{
		src:        req.GetSource(),
		dir:        dir,
		recipients: recipients,
		existing:   existing,
		response:   &skeinv1.StoreVolumeResponse{},
	}

	abandoned := func(key string, started time.Time) bool {
		volume, file, ok := dir.splitKey(key)
		backup, _ := dir.parseKey(key)
		isOurs := backup != nil || ok && isSharedFile(file)
		if !isOurs {
			return false
		}
		return volume == m.src.GetVolume() || b.cfg.Now().Sub(started) > staleUpload
	}
	if err := dir.client.AbortUploads(ctx, target.GetPrefix(), abandoned); err != nil {
		m.notice("unfinished uploads were not aborted: " + err.Error())
	}
	return m, nil
}

// resume looks for a backup that an earlier attempt at req has committed for all members.
func resume(ctx context.Context, members []*member, req *skeinv1.StoreVolumeRequest) (resumed bool, err error) {
	if req.GetOnDemand() {
		return false, nil
	}

	var backups []*storedBackup
	for _, m := range members {
		backup, err := m.findScheduled(ctx, req.GetId())
		if err != nil || backup == nil {
			return false, err
		}
		backups = append(backups, backup)

		isIncremental := backup.proto().GetBase() != ""
		if backup.id != backups[0].id || isIncremental && req.GetFull() {
			return false, nil
		}
	}

	for i, m := range members {
		m.backup = backups[i]
	}
	return true, nil
}

// findScheduled returns the newest intact backup of the member's volume for a due time, or nil if there
// is none among the recent backups.
func (m *member) findScheduled(ctx context.Context, due string) (*storedBackup, error) {
	recent := m.existing[max(0, len(m.existing)-recentBackups):]
	for _, backup := range slices.Backward(recent) {
		if backup.volume != m.src.GetVolume() || !backup.committed() {
			continue
		}

		err := m.dir.checkRecord(ctx, backup)
		if asDamage(err) != nil || errors.Is(err, fs.ErrNotExist) {
			continue
		}
		if err != nil {
			return nil, err
		}

		backupDue := backup.id // older builds write no record, and use the due time as the ID
		if backup.record != nil {
			backupDue = backup.record.Due
		}
		if backupDue == due {
			return backup, nil
		}
		if backupDue != "" && backupDue < due {
			break // the schedule had not reached due
		}
	}
	return nil, nil
}

// create stores a new backup of all members. If it fails, it tries to leave none of them.
func (b *Backups) create(ctx context.Context, members []*member, req *skeinv1.StoreVolumeRequest) error {
	if err := b.awaitFreeID(ctx, members); err != nil {
		return err
	}

	// The leader selects a replica only before the upgrade is final.
	mayRollBack := b.cfg.Format != nil && b.cfg.Format() < backupsource.PacksFormat
	store := b.storePacked
	if mayRollBack || req.GetSource().GetAside() == backupsource.Replica {
		store = b.storeArchives
	}
	if err := store(ctx, members, req); err != nil {
		discard(ctx, members)
		return err
	}

	for _, m := range members {
		b.log.Info("volume backed up", "volume", m.backup.volume, "claim", m.src.GetClaim(), "to", m.dir.String(),
			"id", m.backup.id, "bytes", m.backup.size)
	}
	return nil
}

// awaitFreeID waits for the next second if a backup already has the ID of the current one.
func (b *Backups) awaitFreeID(ctx context.Context, members []*member) error {
	now := b.cfg.Now()
	if !idTaken(members, formatID(now)) {
		return nil
	}

	next := now.Truncate(idResolution).Add(idResolution)
	select {
	case <-time.After(next.Sub(now)):
		return nil
	case <-ctx.Done():
		return ctx.Err()
	}
}

// freeID returns the ID of a backup taken at the given time. If that ID is taken because the clock
// was set back, it returns the next free one.
func freeID(members []*member, at time.Time) string {
	for idTaken(members, formatID(at)) {
		at = at.Add(idResolution)
	}
	return formatID(at)
}

func idTaken(members []*member, id string) bool {
	for _, m := range members {
		for _, backup := range m.existing {
			if backup.id == id {
				return true
			}
		}
	}
	return false
}

func sourcesOf(members []*member) []*skeinv1.BackupSource {
	var sources []*skeinv1.BackupSource
	for _, m := range members {
		sources = append(sources, m.src)
	}
	return sources
}

// dueOf returns the scheduled time of a backup, or "" for one on demand.
func dueOf(req *skeinv1.StoreVolumeRequest) string {
	if req.GetOnDemand() {
		return ""
	}
	return req.GetId()
}

// otherClaims returns the claim names of all members except self, without their namespace.
func otherClaims(members []*member, self *member) []string {
	var claims []string
	for _, m := range members {
		if m != self {
			_, claim, _ := strings.Cut(m.src.GetClaim(), "/")
			claims = append(claims, claim)
		}
	}
	return claims
}

// discard removes what a failed backup has uploaded.
func discard(ctx context.Context, members []*member) {
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), discardTimeout)
	defer cancel()

	for _, m := range members {
		if m.backup != nil {
			_ = m.dir.remove(ctx, m.backup) // otherwise retention removes it
		}
	}
}
