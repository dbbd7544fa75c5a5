package backup

import (
	"context"
	"crypto/sha256"
	"fmt"
	"io"
	"slices"
	"time"

	"github.com/skein-dev/skein/internal/backup/grouparchive"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
	"github.com/skein-dev/skein/runtime/volume/archive"
)

// Archive writes a snapshot of a volume to w. If others is not empty, it snapshots all the volumes
// in one freeze and writes a group archive whose main member is src.
func (b *Backups) Archive(
	ctx context.Context, src *skeinv1.BackupSource, w io.Writer, others ...*skeinv1.BackupSource,
) (*skeinv1.SavedVolume, error) {
	quarantined := quarantineName(src)
	sources := []*skeinv1.BackupSource{src}
	if quarantined == "" { // quarantined data is archived without its group
		sources = append(sources, others...)
	}

	// A snapshot is known to have been read correctly only at the end. Until then, the file must not
	// look complete.
	out := &delayedWriter{w: w}

	var saved *skeinv1.SavedVolume
	write := func(ctx context.Context, snapshots []Snapshot) error {
		var err error
		saved, err = b.writeFile(ctx, out, sources, snapshots)
		return err
	}

	var err error
	if quarantined != "" {
		writeOne := func(ctx context.Context, snapshot Snapshot) error { return write(ctx, []Snapshot{snapshot}) }
		err = b.cfg.Volumes.Quarantined(ctx, src.GetVolume(), quarantined, writeOne)
	} else {
		err = b.snapshot(ctx, sources, write)
	}
	if err == nil {
		err = out.flush()
	}
	if err != nil {
		return nil, fmt.Errorf("save volume %s: %w", src.GetVolume(), err)
	}
	return saved, nil
}

// A delayedWriter passes on the data of each write at the next one.
type delayedWriter struct {
	w       io.Writer
	pending []byte
}

func (d *delayedWriter) Write(p []byte) (int, error) {
	if len(p) == 0 {
		return 0, nil
	}
	if err := d.flush(); err != nil {
		return 0, err
	}

	d.pending = append(d.pending, p...)
	return len(p), nil
}

func (d *delayedWriter) flush() error {
	if len(d.pending) == 0 {
		return nil
	}

	_, err := d.w.Write(d.pending)
	d.pending = d.pending[:0]
	return err
}

// writeFile writes snapshots[i] as the archive of sources[i]. The first source is the main one.
func (b *Backups) writeFile(
	ctx context.Context, w io.Writer, sources []*skeinv1.BackupSource, snapshots []Snapshot,
) (*skeinv1.SavedVolume, error) {
	members := make([]grouparchive.Member, len(sources))
	for i, src := range sources {
		members[i] = groupMember(src, snapshots[i].At)
	}
	saved := newSavedVolume(snapshots[0])

	writeMember := func(member grouparchive.Member, w io.Writer) error {
		i := slices.Index(members, member)
		isMain := i == 0
		about := b.metadata(sources[i], formatID(member.Moment), snapshots[i])

		result, err := archive.Pack(ctx, w, snapshots[i].Dir, about)
		if err != nil {
			if isMain {
				return err
			}
			return fmt.Errorf("claim %s: %w", member.Claim, err)
		}

		report, _, err := snapshots[i].savedDamage(ctx, nil)
		if err != nil {
			return err
		}

		addDamage(saved, member.Claim, report)
		addResult(saved, member, isMain, result)
		return nil
	}

	hash := sha256.New()
	index := grouparchive.Index{Main: members[0], Others: members[1:]}
	err := grouparchive.Write(io.MultiWriter(w, hash), index, writeMember)
	saved.Sha256 = hash.Sum(nil)
	return saved, err
}

// newSavedVolume starts the result of a backup from the Snapshot of its main volume.
func newSavedVolume(snapshot Snapshot) *skeinv1.SavedVolume {
	return &skeinv1.SavedVolume{MomentUnixMs: snapshot.At.UnixMilli(), Unfrozen: snapshot.Unfrozen, Notices: snapshot.notices}
}

func groupMember(src *skeinv1.BackupSource, at time.Time) grouparchive.Member {
	return grouparchive.Member{
		Claim:  src.GetClaim(),
		Volume: src.GetVolume(),
		Moment: at.UTC(),
		Size:   src.GetSize(),
	}
}

// addResult adds the result of archiving one member to saved.
func addResult(saved *skeinv1.SavedVolume, member grouparchive.Member, isMain bool, result *archive.Result) {
	if isMain {
		saved.Files = result.Files
		saved.Bytes = result.Bytes
		saved.Notices = append(saved.Notices, result.Notices...)
		return
	}

	claim := &skeinv1.SavedClaim{Claim: member.Claim, Files: result.Files, Bytes: result.Bytes}
	saved.Others = append(saved.Others, claim)
	for _, notice := range result.Notices {
		saved.Notices = append(saved.Notices, member.Name()+": "+notice)
	}
}
