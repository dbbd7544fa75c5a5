package backup

import (
	"context"
	"crypto/sha256"
	"encoding/hex"
	"hash"
	"io"
)

// A download reads and decrypts one archive. It does not send its request until the first Read, so
// that the connection does not sit idle while an earlier archive is being read.
type download struct {
	ctx    context.Context
	from   *bucket
	backup *stored
	hash   hash.Hash // hash of the stored bytes

	body  io.ReadCloser
	plain io.Reader
}

// raw returns the stored bytes that have not been read yet.
func (d *download) raw() (io.Reader, error) {
	if d.body == nil {
		body, err := d.from.client.Get(d.ctx, d.backup.key)
		if err != nil {
			return nil, err
		}
		d.body = body
	}
	return io.TeeReader(d.body, d.hash), nil
}

// open starts the download and decrypts the header.
func (d *download) open() error {
	r, err := d.raw()
	if err == nil && d.backup.sealed {
		r, err = decrypt(d.from.target, r)
	}
	if err == nil {
		d.plain = r
	}
	return err
}

func (d *download) Read(p []byte) (int, error) {
	if d.plain == nil {
		if err := d.open(); err != nil {
			return 0, err
		}
	}
	return d.plain.Read(p)
}

// sum reads the rest of the archive and returns the SHA-256 of all its stored bytes, in hex.
func (d *download) sum() (string, error) {
	r, err := d.raw()
	if err != nil {
		return "", err
	}
	if _, err := io.Copy(io.Discard, r); err != nil {
		return "", err
	}
	return hex.EncodeToString(d.hash.Sum(nil)), nil
}

func (d *download) close() {
	if d.body != nil {
		d.body.Close()
	}
}

type downloads []*download

func (k *bucket) downloadOne(ctx context.Context, s *stored) *download {
	return &download{ctx: ctx, from: k, backup: s, hash: sha256.New()}
}

func (k *bucket) download(ctx context.Context, chain []*stored) (all downloads) {
	for _, s := range chain {
		all = append(all, k.downloadOne(ctx, s))
	}
	return all
}

func (all downloads) readers() (readers []io.Reader) {
	for _, d := range all {
		readers = append(readers, d)
	}
	return readers
}

func (all downloads) close() {
	for _, d := range all {
		d.close()
	}
}

// canDecrypt reports whether the target's keys decrypt the header of an archive.
func (k *bucket) canDecrypt(ctx context.Context, s *stored) (bool, error) {
	if !s.sealed {
		return true, nil
	}
	d := k.downloadOne(ctx, s)
	defer d.close()
	err := d.open()
	if isStoreError(err) {
		return false, err
	}
	return err == nil, nil
}
