package backup

import (
	"context"
	"fmt"
	"io"
	"slices"
	"strings"
	"time"

	"filippo.io/age"

	"github.com/skein-dev/skein/internal/backup/blocks"
	"github.com/skein-dev/skein/internal/backup/clusterbackup"
	"github.com/skein-dev/skein/internal/backup/grouparchive"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
	"github.com/skein-dev/skein/runtime/volume/archive"
)

// scheduleName is the clusterbackup.Record.Schedule of all volume backups.
const scheduleName = "volume-backup"

// A packedWrite is the unfinished backup of one member.
type packedWrite struct {
	*member

	writer *clusterbackup.Writer // nil once the backup is committed or aborted
	part   *clusterbackup.PartWriter
	blocks blocks.Writer // writes to part
	record record
}

// storePacked stores a backup of all members from one point in time. Each member has its own store,
// because the claims of a group may have different buckets and keys.
func (b *Backups) storePacked(ctx context.Context, members []*member, req *skeinv1.StoreVolumeRequest) error {
	started := timeOf(freeID(members, b.cfg.Now()))

	var writes []*packedWrite
	defer func() {
		for _, w := range writes {
			w.abort()
		}
	}()

	var writers []blocks.Writer
	for _, m := range members {
		w, err := b.beginPacked(ctx, m, started, req.GetFull())
		if err != nil {
			return err
		}
		writes = append(writes, w)
		writers = append(writers, w.blocks)
	}

	group, err := b.storeGroup(ctx, sourcesOf(members), writers)
	if err != nil {
		return err
	}
	members[0].response.Notices = append(members[0].response.Notices, group.notices...)

	for i, w := range writes {
		w.record.Due = dueOf(req)
		w.record.Group = otherClaims(members, w.member)
		if err := w.end(group, i, b.metadata(w.src, formatID(started), group.Snapshot)); err != nil {
			return fmt.Errorf("claim %s: %w", w.src.GetClaim(), err)
		}
	}

	for _, w := range writes {
		if err := w.commit(); err != nil {
			return err
		}
		b.removeChainState(w.src.GetVolume())
	}
	return nil
}

// beginPacked starts the backup of a member. If full is set, the backup shares no pack with earlier ones.
func (b *Backups) beginPacked(ctx context.Context, m *member, started time.Time, full bool) (*packedWrite, error) {
	previous, err := m.checkPrevious(ctx)
	if damage := asDamage(err); damage != nil {
		m.response.Damage = damage.Error()
		full = true
	} else if err != nil {
		return nil, err
	}

	secrets, err := b.packSecrets(m.src.GetVolume(), full)
	if err != nil {
		return nil, err
	}
	store, err := m.dir.store(m.src.GetVolume())
	if err != nil {
		return nil, err
	}

	inc := &clusterbackup.Incremental{
		Secret:      secrets.Secret,
		Fingerprint: clusterbackup.WeeklyFingerprint(keyFingerprint(m.dir.target), started),
		NewKey:      func() (clusterbackup.Key, error) { return m.newKey(secrets) },
	}
	namespace, _, _ := strings.Cut(m.src.GetClaim(), "/")
	writer, err := clusterbackup.Begin(ctx, store, inc, clusterbackup.Options{Time: started, Namespace: namespace, Schedule: scheduleName})
	if err != nil {
		return nil, err
	}

	if len(m.recipients) == 0 {
		if err := writer.AddFile(identityFile, []byte(secrets.Identity+"\n")); err != nil {
			writer.Abort()
			return nil, err
		}
	}

	w := &packedWrite{member: m, writer: writer, part: writer.NewPart()}
	w.blocks = blocks.NewWriter(writer.BlockKey(), w.part)
	if previous != nil && previous.manifest.Packs.Set == writer.Set() {
		w.record.Previous = previous.id
	}
	return w, nil
}

// checkPrevious returns the last backup in packs of the member's volume, or nil. If that backup is
// damaged, it returns a *damageError.
func (m *member) checkPrevious(ctx context.Context) (*storedBackup, error) {
	for _, backup := range slices.Backward(m.existing) {
		if !backup.isPacked() || !backup.committed() || backup.volume != m.src.GetVolume() {
			continue
		}
		if err := m.dir.checkRecord(ctx, backup); err != nil {
			return nil, err
		}

		// Above the budget, the Writer hashes only the overwritten packs, and stores their blocks again.
		if m.dir.isSuspect(backup) && backup.hashSize() <= listHashBudget {
			return backup, m.dir.hash(ctx, backup)
		}
		return backup, nil
	}
	return nil, nil
}

// newKey returns the backup key for a new set of packs.
func (m *member) newKey(secrets *packSecrets) (clusterbackup.Key, error) {
	recipients := m.recipients
	if len(recipients) == 0 {
		identity, err := age.ParseX25519Identity(secrets.Identity)
		if err != nil {
			return clusterbackup.Key{}, err
		}
		recipients = []age.Recipient{identity.Recipient()}
	}
	return clusterbackup.NewKey(func(w io.Writer) (io.WriteCloser, error) { return age.Encrypt(w, recipients...) })
}

// end appends the archive of the group's member i, which must be w's.
func (w *packedWrite) end(group *storedGroup, i int, about archive.About) error {
	var result *archive.Result
	index := grouparchive.Index{Main: groupMember(w.src, group.At)}
	err := grouparchive.WriteBlocks(w.blocks, index, func(_ grouparchive.Member, file blocks.Writer) (err error) {
		result, err = group.write(i, file, about)
		return err
	})
	if err != nil {
		return err
	}
	w.response.Notices = append(w.response.Notices, result.Notices...)

	namespace, claim, _ := strings.Cut(w.src.GetClaim(), "/")
	part := clusterbackup.Part{Kind: clusterbackup.Volumes, Namespace: namespace, Claims: []string{claim}, Unfrozen: group.Unfrozen}
	if report := group.damaged[i]; report.AffectsData() {
		part.Damaged = []clusterbackup.DamagedClaim{{Claim: w.src.GetClaim(), Report: report}}
		w.noteDamagedData(report)
	}
	w.part.End(part)

	w.record.Moment = group.At.UTC()
	w.record.DataBytes = result.Bytes
	return nil
}

// commit finishes the backup, and sets w.backup.
func (w *packedWrite) commit() error {
	for key, value := range w.record.labels() {
		w.writer.SetLabel(key, value)
	}

	manifest, _, err := w.writer.Commit()
	w.writer = nil
	if err != nil {
		return fmt.Errorf("finish the backup in %s: %w", w.dir, err)
	}

	w.backup = w.dir.newPacked(w.src.GetVolume(), manifest.ID)
	w.backup.files[archiveSuffix] = time.Time{}
	w.backup.setManifest(manifest)
	return nil
}

func (w *packedWrite) abort() {
	if w.writer != nil {
		w.writer.Abort()
	}
}
