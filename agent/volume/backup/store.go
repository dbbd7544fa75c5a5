package backup

import (
	"bytes"
	"cmp"
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"time"

	"filippo.io/age"

	"github.com/skein-dev/skein/internal/atomicfile"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
	"github.com/skein-dev/skein/runtime/volume/archive"
)

// fullEvery is how long changes are made against the same full backup.
const fullEvery = 7 * 24 * time.Hour

// Store makes a backup in a bucket and reads it back. One with the same ID that is there already
// is not made again, so that asking twice does no harm.
func (b *Backups) Store(ctx context.Context, req *skeinv1.StoreVolumeRequest) (*skeinv1.StoreVolumeResponse, error) {
	src := req.GetSource()
	if !isID(req.GetId()) || !filepath.IsLocal(src.GetVolume()) || filepath.Base(src.GetVolume()) != src.GetVolume() {
		return nil, fmt.Errorf("%q of %q is no ID of a backup", req.GetId(), src.GetVolume())
	}
	release, err := b.take(src.GetVolume())
	if err != nil {
		return nil, err
	}
	defer release()
	to, err := b.open(req.GetTarget())
	if err != nil {
		return nil, err
	}
	list, err := to.list(ctx, src.GetVolume())
	if err != nil {
		return nil, err
	}
	if done := find(list, req.GetId()); done != nil {
		return &skeinv1.StoreVolumeResponse{Backup: done.proto()}, nil
	}
	r := &run{Backups: b, to: to, src: src, id: req.GetId()}
	if !req.GetFull() {
		r.base = b.base(src.GetVolume(), list, req.GetId())
	}
	var made *stored
	err = b.cfg.Volumes.Moment(ctx, members(src), func(ctx context.Context, m []Moment) (err error) {
		made, err = r.make(ctx, m[0])
		return err
	})
	if err != nil {
		return nil, fmt.Errorf("back up volume %s: %w", src.GetVolume(), err)
	}
	b.log.Info("volume backed up", "volume", src.GetVolume(), "claim", src.GetClaim(), "to", to.String(), "id", made.id, "base", made.base, "bytes", made.size)
	out := &skeinv1.StoreVolumeResponse{Backup: made.proto(), Notices: r.notices}
	if err := to.prune(ctx, time.Duration(req.GetKeepMs())*time.Millisecond); err != nil {
		out.Notices = append(out.Notices, "older backups stay: "+err.Error())
	}
	return out, nil
}

// A run is one backup that is being made.
type run struct {
	*Backups
	to      *bucket
	src     *skeinv1.BackupSource
	id      string
	base    *archive.Index // nil: all is saved
	notices []string
}

// make writes the archive to the bucket, reads it back, and makes it count.
func (r *run) make(ctx context.Context, m Moment) (*stored, error) {
	to, err := recipients(r.to.target)
	if err != nil {
		return nil, err
	}
	out := &stored{name: name{id: r.id, sealed: len(to) > 0}, volume: r.src.GetVolume()}
	if r.base != nil {
		out.base = r.base.ID
	}
	out.key = r.to.target.GetPrefix() + out.volume + "/" + out.String()
	var seen *witness
	if out.sealed {
		seen = &witness{Recipient: to[0]}
		to[0] = seen
	}
	var index *archive.Index
	hash, count := sha256.New(), &counter{}
	reader, writer := io.Pipe()
	written := make(chan error, 1)
	go func() {
		err := func() error {
			w, end, err := encrypt(io.MultiWriter(writer, hash, count), to)
			if err != nil {
				return err
			}
			var res *archive.Result
			res, index, err = archive.Write(ctx, w, m.Dir, about(r.src, r.id, m.At), r.base)
			if err != nil {
				return err
			}
			r.notices = res.Notices
			return end()
		}()
		_ = writer.CloseWithError(err) // always nil
		written <- err
	}()
	err = r.to.put(ctx, out.key, reader, m.Bytes)
	_ = reader.CloseWithError(cmp.Or(err, io.ErrClosedPipe)) // always nil
	if werr := <-written; werr != nil && (err == nil || !errors.Is(werr, err)) {
		err = werr
	}
	if err != nil {
		return nil, err
	}
	out.size = count.n
	if err := r.to.readBack(ctx, out, seen, hash.Sum(nil)); err != nil {
		return nil, errors.Join(err, r.to.remove(context.WithoutCancel(ctx), out.key))
	}
	if err := r.to.check(ctx, out.key, hash.Sum(nil)); err != nil {
		return nil, err
	}
	if r.base == nil {
		return out, r.keepIndex(r.src.GetVolume(), index)
	}
	return out, nil
}

// encrypt returns where to write what is encrypted on its way to w, and how to end it.
func encrypt(w io.Writer, to []age.Recipient) (io.Writer, func() error, error) {
	if len(to) == 0 {
		return w, func() error { return nil }, nil
	}
	sealed, err := age.Encrypt(w, to...)
	if err != nil {
		return nil, nil, fmt.Errorf("encrypt the backup: %w", err)
	}
	return sealed, sealed.Close, nil
}

type counter struct{ n int64 }

func (c *counter) Write(b []byte) (int, error) {
	c.n += int64(len(b))
	return len(b), nil
}

// readBack reads a backup out of the bucket and compares all that it holds.
func (k *bucket) readBack(ctx context.Context, s *stored, seen *witness, want []byte) error {
	o, err := k.client.GetObject(ctx, k.target.GetBucket(), s.key, getOptions)
	if err != nil {
		return k.failed("read the backup back", err)
	}
	defer func() { _ = o.Close() }() // it was read
	hash := sha256.New()
	whole := io.TeeReader(o, hash)
	plain := whole
	if seen != nil {
		if plain, err = age.Decrypt(whole, age.NewInjectedFileKeyIdentity(seen.key)); err != nil {
			return k.failed("read the backup back", err)
		}
	}
	if _, err := archive.Check(ctx, plain); err != nil {
		return k.failed("read the backup back", err)
	}
	if _, err := io.Copy(io.Discard, whole); err != nil {
		return k.failed("read the backup back", err)
	}
	if !bytes.Equal(hash.Sum(nil), want) {
		return k.failed("read the backup back", errors.New("it is not what was written there"))
	}
	return nil
}

// base returns what a volume had in its last full backup, nil if a new one is due: the last one
// is too old or gone from the bucket, so much has changed since that changes save little, or it
// was made on another node.
func (b *Backups) base(volume string, list []*stored, id string) *archive.Index {
	f, err := os.Open(b.indexFile(volume))
	if err != nil {
		return nil
	}
	defer f.Close()
	x, err := archive.ReadIndex(f)
	if err != nil {
		b.log.Warn("the next backup is a full one, as the index of the last does not read", "volume", volume, "err", err)
		return nil
	}
	full := find(list, x.ID)
	if age := timeOf(id).Sub(timeOf(x.ID)); full == nil || full.base != "" || age >= fullEvery || age <= 0 {
		return nil
	}
	for _, s := range list {
		if s.base == x.ID && s.checked && s.size > full.size/2 {
			return nil
		}
	}
	return x
}

func (b *Backups) indexFile(volume string) string { return filepath.Join(b.cfg.Dir, volume+".index") }

func (b *Backups) keepIndex(volume string, x *archive.Index) error {
	if err := os.MkdirAll(b.cfg.Dir, 0o700); err != nil {
		return err
	}
	return atomicfile.Replace(b.indexFile(volume), atomicfile.Synced, x.Write)
}

// Forget removes what is kept of volumes that are not here any more.
func (b *Backups) Forget(here func(volume string) bool) error {
	list, err := os.ReadDir(b.cfg.Dir)
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	errs := []error{err}
	for _, e := range list {
		if volume := e.Name()[:len(e.Name())-len(filepath.Ext(e.Name()))]; !here(volume) {
			errs = append(errs, os.Remove(filepath.Join(b.cfg.Dir, e.Name())))
		}
	}
	return errors.Join(errs...)
}
