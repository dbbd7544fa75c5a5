package image

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"runtime/debug"
	"strings"
	"syscall"

	"github.com/containerd/containerd/v2/core/content"
	bolt "go.etcd.io/bbolt"
	bolterrors "go.etcd.io/bbolt/errors"
)

// errDamaged marks errors that rebuilding the metadata resolves.
var errDamaged = errors.New("damaged metadata")

// checkFiles checks the structure of both databases without changing them. bbolt has no checksums,
// and panics when it meets an invalid page.
func (s *Store) checkFiles() error {
	if _, err := os.Lstat(s.rebuildMarker()); err == nil {
		return fmt.Errorf("%w: an earlier rebuild was interrupted", errDamaged)
	}

	// An empty database would have the garbage collector delete all blobs.
	if blobs, _ := os.ReadDir(s.blobDir()); isMissingOrEmpty(s.metaPath()) && len(blobs) > 0 {
		return fmt.Errorf("%w: %s is missing or empty", errDamaged, s.metaPath())
	}

	for _, path := range []string{s.metaPath(), s.snapshotMetaPath()} {
		if isMissingOrEmpty(path) {
			continue
		}

		err := checkDatabase(path)
		if err != nil && !isHostProblem(err) {
			return fmt.Errorf("%w: %s: %w", errDamaged, path, err)
		}
		if err != nil {
			return fmt.Errorf("open image metadata in %s (is another agent using it?): %w", s.opt.Dir, err)
		}
	}
	return nil
}

func isMissingOrEmpty(path string) bool {
	info, err := os.Stat(path)
	return errors.Is(err, fs.ErrNotExist) || err == nil && info.Size() == 0
}

// isHostProblem reports whether an error is unrelated to the content of a database.
func isHostProblem(err error) bool {
	if errno, ok := errors.AsType[syscall.Errno](err); ok {
		return errno != syscall.EIO
	}
	return errors.Is(err, bolterrors.ErrTimeout) || errors.Is(err, context.DeadlineExceeded)
}

func checkDatabase(path string) (err error) {
	// Reading a truncated or unreadable part of the mapped file is a fault.
	defer debug.SetPanicOnFault(debug.SetPanicOnFault(true))
	defer func() {
		if cause := recover(); cause != nil {
			err = fmt.Errorf("%v", cause)
		}
	}()

	db, err := bolt.Open(path, 0o600, &bolt.Options{ReadOnly: true, PreLoadFreelist: true, Timeout: lockTimeout, NoStatistics: true})
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, db.Close()) }()

	return db.View(func(tx *bolt.Tx) error {
		// Check runs in another goroutine, in which a fault is fatal, so read all pages here first.
		if err := tx.ForEach(func(_ []byte, b *bolt.Bucket) error { return readBucket(b) }); err != nil {
			return err
		}

		var first error
		for err := range tx.Check() {
			if first == nil {
				first = err
			}
		}
		return first
	})
}

// readBucket reads every key and value in a bucket and below it.
func readBucket(b *bolt.Bucket) error {
	var scratch []byte
	return b.ForEach(func(key, value []byte) error {
		if int64(len(key)+len(value)) > b.Tx().Size() {
			return errors.New("a value is larger than the database")
		}
		scratch = append(append(scratch[:0], key...), value...)

		if child := b.Bucket(key); child != nil {
			return readBucket(child)
		}
		return nil
	})
}

// checkRecords checks that all records can be decoded, and that the two databases agree.
func (s *Store) checkRecords(ctx context.Context) error {
	_, imagesErr := s.images.List(ctx)
	_, leasesErr := s.leases.List(ctx)
	blobsErr := s.content.Walk(ctx, func(content.Info) error { return nil })
	if err := errors.Join(imagesErr, leasesErr, blobsErr); err != nil {
		return asDamage(s.metaPath(), err)
	}

	keys, err := s.snapshotKeys()
	if err != nil {
		return asDamage(s.metaPath(), err)
	}
	for _, key := range keys {
		if strings.HasPrefix(key, unpackPrefix) {
			continue // an interrupted commit has renamed it in only one database
		}
		if _, err := s.snapshots.Stat(ctx, key); err != nil {
			return asDamage(s.snapshotMetaPath(), fmt.Errorf("snapshot %s: %w", key, err))
		}
	}
	return nil
}

func asDamage(path string, err error) error {
	if isHostProblem(err) {
		return err
	}
	return fmt.Errorf("%w: %s: %w", errDamaged, path, err)
}

// snapshotKeys reads containerd's documented schema directly, because Walk omits the snapshots that
// the snapshotter lacks.
func (s *Store) snapshotKeys() (keys []string, err error) {
	err = s.bolt.View(func(tx *bolt.Tx) error {
		b := tx.Bucket([]byte("v1"))
		for _, name := range []string{namespace, "snapshots", snapshotter} {
			if b != nil {
				b = b.Bucket([]byte(name))
			}
		}
		if b == nil {
			return nil
		}

		return b.ForEachBucket(func(key []byte) error {
			keys = append(keys, string(key))
			return nil
		})
	})
	return keys, err
}
