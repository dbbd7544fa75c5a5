package backup

import (
	"context"
	"crypto/sha256"
	"encoding/hex"
	"hash"
	"io"
	"sync/atomic"
)

// A download reads and decrypts one archive. It does not send its request until the first Read, so
// that the connection does not sit idle while an earlier archive is being read.
type download struct {
	ctx    context.Context // kept here because Read takes none
	dir    *directory
	backup *storedBackup
	hash   hash.Hash    // of the stored bytes that have been read
	done   atomic.Int64 // bytes that Read has returned; slightly fewer than are stored

	body  io.ReadCloser // nil until raw has sent the request
	plain io.Reader     // nil until open has succeeded
}

func (d *directory) download(ctx context.Context, backup *storedBackup) *download {
	return &download{ctx: ctx, dir: d, backup: backup, hash: sha256.New()}
}

// raw returns the stored bytes that have not been read yet.
func (d *download) raw() (io.Reader, error) {
	if d.body == nil {
		body, err := d.dir.client.Get(d.ctx, d.backup.key)
		if err != nil {
			return nil, err
		}
		d.body = body
	}
	return io.TeeReader(d.body, d.hash), nil
}

// open starts the download and decrypts the header.
func (d *download) open() error {
	reader, err := d.raw()
	if err != nil {
		return err
	}

	if d.backup.encrypted {
		reader, err = decrypt(d.dir.target, reader)
		if err != nil {
			return err
		}
	}

	d.plain = reader
	return nil
}

func (d *download) Read(p []byte) (int, error) {
	if d.plain == nil {
		if err := d.open(); err != nil {
			return 0, err
		}
	}

	n, err := d.plain.Read(p)
	d.done.Add(int64(n))
	return n, err
}

// sum reads the rest of the archive and returns the SHA-256 of all its stored bytes, in hex.
func (d *download) sum() (string, error) {
	rest, err := d.raw()
	if err != nil {
		return "", err
	}
	if _, err := io.Copy(io.Discard, rest); err != nil {
		return "", err
	}
	return hex.EncodeToString(d.hash.Sum(nil)), nil
}

func (d *download) close() {
	if d.body != nil {
		d.body.Close()
	}
}

// downloads are the archives of a chain, in the order in which they are restored.
type downloads []*download

func (d *directory) downloadChain(ctx context.Context, chain []*storedBackup) downloads {
	var all downloads
	for _, backup := range chain {
		all = append(all, d.download(ctx, backup))
	}
	return all
}

func (ds downloads) readers() []io.Reader {
	var readers []io.Reader
	for _, d := range ds {
		readers = append(readers, d)
	}
	return readers
}

func (ds downloads) progress() (done, total int64) {
	for _, d := range ds {
		done += d.done.Load()
		total += d.backup.size
	}
	return done, total
}

func (ds downloads) close() {
	for _, d := range ds {
		d.close()
	}
}

// canDecrypt reports whether the target's keys decrypt the header of an archive. It returns an error
// only if the header cannot be downloaded.
func (d *directory) canDecrypt(ctx context.Context, backup *storedBackup) (bool, error) {
	if !backup.encrypted {
		return true, nil
	}

	download := d.download(ctx, backup)
	defer download.close()

	err := download.open()
	if isStoreError(err) {
		return false, err
	}
	return err == nil, nil
}
