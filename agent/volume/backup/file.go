package backup

import (
	"context"
	"crypto/sha256"
	"fmt"
	"io"
	"slices"
	"time"

	"github.com/skein-dev/skein/internal/grouparchive"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
	"github.com/skein-dev/skein/runtime/volume/archive"
)

// Archive writes a snapshot of a volume to w. If others is not empty, it snapshots all the volumes
// in one freeze and writes a group archive whose main member is src.
func (b *Backups) Archive(ctx context.Context, src *skeinv1.BackupSource, w io.Writer, others ...*skeinv1.BackupSource) (*skeinv1.SavedVolume, error) {
	sources := append([]*skeinv1.BackupSource{src}, others...)
	var out *skeinv1.SavedVolume
	write := func(ctx context.Context, moments []Snapshot) (err error) {
		out, err = b.writeFile(ctx, w, sources, moments)
		return err
	}
	var err error
	if quarantineName(src) != "" {
		sources = sources[:1]
		err = b.cfg.Volumes.Quarantined(ctx, src.GetVolume(), src.GetAside(), func(ctx context.Context, m Snapshot) error { return write(ctx, []Snapshot{m}) })
	} else {
		err = b.snapshot(ctx, sources, write)
	}
	if err != nil {
		return nil, fmt.Errorf("save volume %s: %w", src.GetVolume(), err)
	}
	return out, nil
}

// writeFile writes moments[i] as the archive of sources[i]. The first source is the main one.
func (b *Backups) writeFile(ctx context.Context, w io.Writer, sources []*skeinv1.BackupSource, moments []Snapshot) (*skeinv1.SavedVolume, error) {
	list := make([]grouparchive.Member, len(sources))
	for i, src := range sources {
		list[i] = groupMember(src, moments[i].At)
	}
	out := &skeinv1.SavedVolume{MomentUnixMs: moments[0].At.UnixMilli()}
	hash := sha256.New()
	err := grouparchive.Write(io.MultiWriter(w, hash), grouparchive.Index{Main: list[0], Others: list[1:]}, func(m grouparchive.Member, w io.Writer) error {
		i := slices.Index(list, m)
		res, _, err := archive.Write(ctx, w, moments[i].Dir, b.metadata(sources[i], formatID(m.Moment), m.Moment), nil)
		switch {
		case err != nil && i > 0:
			return fmt.Errorf("claim %s: %w", m.Claim, err)
		case err != nil:
			return err
		}
		addResult(out, m, i == 0, res)
		return nil
	})
	out.Sha256 = hash.Sum(nil)
	return out, err
}

func groupMember(src *skeinv1.BackupSource, at time.Time) grouparchive.Member {
	return grouparchive.Member{Claim: src.GetClaim(), Volume: src.GetVolume(), Moment: at.UTC(), Size: src.GetSize()}
}

// addResult adds the result of archiving one member to out.
func addResult(out *skeinv1.SavedVolume, m grouparchive.Member, main bool, res *archive.Result) {
	if main {
		out.Files = res.Files
		out.Bytes = res.Bytes
		out.Notices = append(out.Notices, res.Notices...)
		return
	}
	out.Others = append(out.Others, &skeinv1.SavedClaim{Claim: m.Claim, Files: res.Files, Bytes: res.Bytes})
	for _, notice := range res.Notices {
		out.Notices = append(out.Notices, m.Name()+": "+notice)
	}
}

// Fill creates a volume from archives, or from a backup in a bucket.
func (b *Backups) Fill(ctx context.Context, start *skeinv1.FillVolumeStart, archives []io.Reader) (*skeinv1.FilledVolume, error) {
	if start.GetTarget() != nil {
		from, err := b.open(start.GetTarget())
		if err != nil {
			return nil, err
		}
		opened, end, err := from.read(ctx, start.GetFrom())
		if err != nil {
			return nil, err
		}
		defer end()
		archives = opened
	}
	var res *archive.Result
	err := b.cfg.Volumes.Fill(start.GetVolume(), func(dir string, room int64) (err error) {
		res, err = archive.Unpack(ctx, dir, room, archives...)
		return err
	})
	if err != nil {
		return nil, err
	}
	b.log.Info("volume restored", "volume", start.GetVolume(), "claim", res.Claim, "of", res.Moment, "files", res.Files)
	return &skeinv1.FilledVolume{
		MomentUnixMs: res.Moment.UnixMilli(), Files: res.Files, Bytes: res.Bytes,
		Claim: res.Claim, Size: res.Size, StorageClass: res.Class, Manifest: res.Manifest, Notices: res.Notices,
	}, nil
}
