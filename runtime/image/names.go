package image

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/containerd/containerd/v2/core/images"
	"github.com/containerd/errdefs"
	"github.com/distribution/reference"
	"github.com/opencontainers/go-digest"
	ocispec "github.com/opencontainers/image-spec/specs-go/v1"
)

// Descriptor identifies the image that a reference resolves to.
type Descriptor struct {
	Digest    string // digest of the manifest or of its index
	MediaType string
	Size      int64 // stored bytes for this platform: manifest, configuration and layers
}

// Image describes a local image.
type Image struct {
	References []string // sorted, in familiar form
	Digest     string
	Size       int64 // as in Descriptor
	// Used is the local wall-clock time, accurate to an hour, at which the image was last tagged or
	// requested.
	Used time.Time
	// Incomplete is set if a blob that this node's platform needs is missing.
	Incomplete bool
	// Manifests lists the platforms that are stored completely, like Imported.Manifests.
	Manifests []string
}

// Labels on image records. labelSize holds Descriptor.Size, and labelUsed the time at which the
// reference was last requested.
const (
	labelSize = "skein.dev/size"
	labelUsed = "skein.dev/used"
)

// usedResolution is the precision of labelUsed. Every update costs a disk write.
const usedResolution = time.Hour

// record tags a tree as name. If name referred to another image, the previous image is kept as
// name@digest, because a workload may roll back to it and no registry may have it.
func (s *Store) record(ctx context.Context, name string, t *tree) error {
	defer s.blobStates.reset()
	img := images.Image{
		Name:   name,
		Target: ocispec.Descriptor{Digest: t.root.Digest, MediaType: t.root.MediaType, Size: t.root.Size},
		Labels: map[string]string{
			labelSize: strconv.FormatInt(t.size(), 10), labelUsed: time.Now().UTC().Format(time.RFC3339),
		},
	}
	_, err := s.images.Create(ctx, img)
	if errdefs.IsAlreadyExists(err) {
		if err := s.recordPrevious(ctx, name, t.root.Digest); err != nil {
			return err
		}
		_, err = s.images.Update(ctx, img, "target", "labels")
	}
	if err != nil {
		return fmt.Errorf("tag image %s: %w", familiar(name), err)
	}
	return nil
}

// recordPrevious tags the image that name currently refers to as name@digest. It does nothing if
// name already refers to the digest next.
func (s *Store) recordPrevious(ctx context.Context, name string, next digest.Digest) error {
	old, err := s.images.Get(ctx, name)
	if errdefs.IsNotFound(err) || err == nil && old.Target.Digest == next {
		return nil
	}
	if err == nil {
		old.Name += "@" + old.Target.Digest.String()
		_, err = s.images.Create(ctx, old)
	}
	if err != nil && !errdefs.IsAlreadyExists(err) {
		return fmt.Errorf("tag previous image %s: %w", familiar(name), err)
	}
	return nil
}

// Resolve returns the local image that ref refers to. A reference with a digest matches any tagged
// image with that digest. Resolve returns ErrNotFound if nothing matches.
func (s *Store) Resolve(ctx context.Context, ref string) (Descriptor, error) {
	named, err := parse(ref)
	if err != nil {
		return Descriptor{}, err
	}
	ctx = s.context(ctx)
	img, err := s.images.Get(ctx, named.String())
	if pinned, ok := named.(reference.Digested); ok && errdefs.IsNotFound(err) {
		var list []images.Image
		list, err = s.images.List(ctx, "target.digest=="+pinned.Digest().String())
		if err == nil && len(list) == 0 {
			err = errdefs.ErrNotFound
		}
		if err == nil {
			img = list[0]
		}
	}
	if errdefs.IsNotFound(err) {
		return Descriptor{}, fmt.Errorf("image %s: %w", reference.FamiliarString(named), ErrNotFound)
	}
	if err != nil {
		return Descriptor{}, fmt.Errorf("look up image %s: %w", reference.FamiliarString(named), err)
	}
	return Descriptor{Digest: img.Target.Digest.String(), MediaType: img.Target.MediaType, Size: recordedSize(img)}, nil
}

// Use records that ref was requested at the local wall-clock time now. It returns ErrNotFound for
// an unknown reference.
func (s *Store) Use(ctx context.Context, ref string, now time.Time) error {
	named, err := parse(ref)
	if err != nil {
		return err
	}
	ctx = s.context(ctx)
	img, err := s.images.Get(ctx, named.String())
	if err == nil {
		if last := lastUsed(img); now.Sub(last) < usedResolution && !last.After(now) {
			return nil
		}
		img.Labels[labelUsed] = now.UTC().Format(time.RFC3339)
		_, err = s.images.Update(ctx, img, "labels."+labelUsed)
	}
	if errdefs.IsNotFound(err) {
		return fmt.Errorf("image %s: %w", reference.FamiliarString(named), ErrNotFound)
	}
	return err
}

func lastUsed(img images.Image) time.Time {
	if at, err := time.Parse(time.RFC3339, img.Labels[labelUsed]); err == nil {
		return at
	}
	return img.UpdatedAt
}

func recordedSize(img images.Image) int64 {
	n, _ := strconv.ParseInt(img.Labels[labelSize], 10, 64) // written by record; zero means unknown
	return n
}

// List returns the tagged local images, sorted by digest.
func (s *Store) List(ctx context.Context) ([]Image, error) {
	records, err := s.images.List(s.context(ctx))
	if err != nil {
		return nil, fmt.Errorf("list images: %w", err)
	}
	byDigest := map[string]*Image{}
	for _, r := range records {
		d := r.Target.Digest.String()
		if byDigest[d] == nil {
			byDigest[d] = &Image{Digest: d, Size: recordedSize(r)}
		}
		byDigest[d].References = append(byDigest[d].References, familiar(r.Name))
		if at := lastUsed(r); at.After(byDigest[d].Used) {
			byDigest[d].Used = at
		}
	}
	list := make([]Image, 0, len(byDigest))
	for _, img := range byDigest {
		slices.Sort(img.References)
		list = append(list, *img)
	}
	slices.SortFunc(list, func(a, b Image) int { return strings.Compare(a.Digest, b.Digest) })
	if err := s.checkBlobs(s.context(ctx), list); err != nil {
		return nil, fmt.Errorf("list images: %w", err)
	}
	return list, nil
}

// Parts returns the configuration and then the layers of an image, whether or not all of them are
// present.
func (s *Store) Parts(ctx context.Context, digest string) ([]Descriptor, error) {
	t, err := s.loadTree(ctx, digest)
	if err != nil {
		return nil, err
	}
	return t.descriptors(), nil
}

// Has reports whether every blob that this node needs to run the image is present.
func (s *Store) Has(ctx context.Context, digest string) bool {
	err := s.checkComplete(ctx, digest)
	if err != nil && !errors.Is(err, ErrNotFound) {
		s.log.Debug("image cannot be used", "digest", digest, "err", err)
	}
	return err == nil
}

func (s *Store) checkComplete(ctx context.Context, digest string) error {
	t, err := s.loadTree(ctx, digest)
	if err != nil {
		return err
	}
	missing, err := s.firstMissingLayer(s.context(ctx), t)
	if err == nil && missing != "" {
		err = fmt.Errorf("layer %s: %w", missing, ErrNotFound)
	}
	return err
}

// Remove deletes a reference. The next Collect deletes the image, unless another reference or a
// root filesystem uses it.
func (s *Store) Remove(ctx context.Context, ref string) error {
	named, err := parse(ref)
	if err != nil {
		return err
	}
	err = s.images.Delete(s.context(ctx), named.String())
	if errdefs.IsNotFound(err) {
		return fmt.Errorf("image %s: %w", reference.FamiliarString(named), ErrNotFound)
	}
	return err
}

// Collect deletes all data that is not used by a reference, a root filesystem or an operation in
// progress. Concurrent calls are coalesced: one collection satisfies every call that was made
// before the collection started.
func (s *Store) Collect(ctx context.Context) error {
	ticket := s.gcRequested.Add(1)
	unlock, err := s.locks.lock(ctx, "collect")
	if err != nil {
		return err
	}
	defer unlock()
	if s.gcCompleted.Load() >= ticket {
		return nil
	}
	covers := s.gcRequested.Load()
	stats, err := s.db.GarbageCollect(s.context(ctx))
	if err != nil {
		return fmt.Errorf("garbage collect image store: %w", err)
	}
	s.gcCompleted.Store(covers)
	s.log.Debug("image store garbage collected", "in", stats.Elapsed())
	return nil
}
