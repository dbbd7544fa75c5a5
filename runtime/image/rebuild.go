package image

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"time"

	"github.com/containerd/containerd/v2/core/content"
	"github.com/opencontainers/go-digest"
	ocispec "github.com/opencontainers/image-spec/specs-go/v1"

	"github.com/skein-dev/skein/internal/storage/atomicfile"
)

// If a database is damaged, both are set aside, with the unpacked layers and root filesystems that they
// describe. The images are then recorded again from their blobs, because this node may have the only
// copy of a pushed image. Their names are lost, but Resolve finds them by digest.

const (
	// recoveredName is the name of images whose own name was lost.
	recoveredName = "skein.invalid/recovered"
	// asidePrefix starts the name of a directory with damaged metadata. The boot ID follows.
	asidePrefix = "damaged."
	// keepAside is how long the user can retrieve files from the root filesystems there.
	keepAside = 7 * 24 * time.Hour
)

func (s *Store) metaPath() string { return filepath.Join(s.opt.Dir, "meta.db") }

func (s *Store) snapshotDir() string { return filepath.Join(s.opt.Dir, "snapshots") }

func (s *Store) snapshotMetaPath() string { return filepath.Join(s.snapshotDir(), "metadata.db") }

// rebuildMarker returns the file that exists while the new database may lack images.
func (s *Store) rebuildMarker() string { return filepath.Join(s.opt.Dir, "rebuilding") }

// rebuild replaces the metadata. The databases must be closed.
func (s *Store) rebuild(ctx context.Context, cause error) error {
	if err := atomicfile.Write(s.rebuildMarker(), nil); err != nil {
		return err
	}
	aside, err := s.setAside()
	if err != nil {
		return err
	}
	if err := s.openDatabases(ctx); err != nil {
		return err
	}

	recovered, err := s.recordBlobs(ctx)
	if err != nil {
		return err
	}
	if err := errors.Join(os.Remove(s.rebuildMarker()), atomicfile.SyncDir(s.opt.Dir)); err != nil {
		return err
	}

	s.aside = aside
	s.log.Warn("rebuilt the image store; containers start again from their images",
		"images", recovered, "previous", aside, "err", cause)
	return s.Collect(ctx)
}

// Rebuilt returns the directory with the previous root filesystems if Open has rebuilt the store, or "".
func (s *Store) Rebuilt() string { return s.aside }

// setAside moves the metadata and the snapshots into a new directory. Running containers keep theirs.
func (s *Store) setAside() (dir string, err error) {
	boot, err := s.bootID()
	if err != nil {
		return "", err
	}
	dir, err = os.MkdirTemp(s.opt.Dir, asidePrefix+boot+".")
	if err != nil {
		return "", err
	}

	for _, path := range []string{s.metaPath(), s.snapshotDir()} {
		if err := ignoreMissing(os.Rename(path, filepath.Join(dir, filepath.Base(path)))); err != nil {
			return "", err
		}
	}
	return dir, errors.Join(atomicfile.SyncDir(dir), atomicfile.SyncDir(s.opt.Dir))
}

// removeExpiredAsides spares those of this boot, which containers may still use.
func (s *Store) removeExpiredAsides() error {
	entries, err := os.ReadDir(s.opt.Dir)
	errs := []error{err}
	for _, entry := range entries {
		boot, isAside := strings.CutPrefix(entry.Name(), asidePrefix)
		if !isAside || strings.HasPrefix(boot, s.opt.BootID+".") {
			continue
		}

		info, err := entry.Info()
		if err == nil && time.Since(info.ModTime()) > keepAside {
			err = os.RemoveAll(filepath.Join(s.opt.Dir, entry.Name()))
		}
		errs = append(errs, err)
	}
	return errors.Join(errs...)
}

// recordBlobs adds all blob files to an empty database, and tags the complete images among them.
func (s *Store) recordBlobs(ctx context.Context) (images int, err error) {
	ctx, release, err := s.lease(ctx)
	if err != nil {
		return 0, err
	}
	defer release()

	var blobs []content.Info
	err = s.blobs.Walk(ctx, func(info content.Info) error {
		blobs = append(blobs, info)
		return nil
	})
	if ignoreMissing(err) != nil {
		return 0, err
	}

	for _, blob := range blobs {
		if err := s.recordBlob(ctx, blob); err != nil {
			return 0, fmt.Errorf("record blob %s: %w", blob.Digest, err)
		}
	}

	for _, blob := range blobs {
		t := s.completeTree(ctx, blob.Digest)
		if t == nil {
			continue
		}
		if err := s.recordRecovered(ctx, t); err != nil {
			return 0, err
		}
		images++
	}
	return images, nil
}

// recordBlob copies no data, because the content store shares a blob whose file exists.
func (s *Store) recordBlob(ctx context.Context, blob content.Info) error {
	desc := ocispec.Descriptor{Digest: blob.Digest, Size: blob.Size}
	w, err := s.content.Writer(ctx, content.WithRef(ingestRef(blob.Digest)), content.WithDescriptor(desc))
	if err != nil {
		return err
	}
	defer w.Close()

	return w.Commit(ctx, blob.Size, blob.Digest)
}

// completeTree returns nil unless a blob is the manifest or index of an image with all its layers.
func (s *Store) completeTree(ctx context.Context, root digest.Digest) *tree {
	t, err := s.walk(ctx, ocispec.Descriptor{Digest: root}, s.readLocal)
	if err != nil {
		return nil
	}
	if missing, err := s.firstMissingLayer(ctx, t); err != nil || missing != "" {
		return nil
	}
	return t
}

func (s *Store) recordRecovered(ctx context.Context, t *tree) error {
	if err := s.retain(ctx, t); err != nil {
		return err
	}
	if len(t.indexes) > 0 {
		if _, err := s.keepPlatforms(ctx, t.root.Digest); err != nil {
			return err
		}
	}
	return s.record(ctx, recoveredName+"@"+t.root.Digest.String(), t)
}
