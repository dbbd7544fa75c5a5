// Package images makes images available on this node according to each Pod's pull policy. It
// fetches them from other nodes where possible, and otherwise from the registry. All nodes agree on
// the digest that a reference resolves to. Package pull decides which node fetches each blob and
// where the other nodes find it.
package images

import (
	"context"
	"io"
	"log/slog"
	"runtime/debug"
	"slices"
	"strings"
	"sync"
	"time"

	"golang.org/x/sync/errgroup"
	corev1 "k8s.io/api/core/v1"

	"github.com/skein-dev/skein/agent/node/images/pull"
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/kind"
	"github.com/skein-dev/skein/consensus"
	"github.com/skein-dev/skein/consensus/state"
	"github.com/skein-dev/skein/proto/skein/v1/skeinv1connect"
	"github.com/skein-dev/skein/runtime/container"
	"github.com/skein-dev/skein/runtime/image"
	"github.com/skein-dev/skein/runtime/image/registry"
)

// Config is the configuration of Images.
type Config struct {
	Name    string // node name
	Store   Store
	Open    OpenRepository
	Peers   Peers
	Replica *consensus.Replica
	Log     *state.Store // the Raft store with all objects; up to date only on voters
	Now     func() time.Time
	Logger  *slog.Logger
}

// Peers provides access to the other nodes and the blobs that they advertise.
type Peers interface {
	Client(node string) skeinv1connect.PeerServiceClient
	Leader() string
	// Zone returns a node's failure domain, or "" if it is not set.
	Zone(node string) string
	// IsAlive reports whether a node, possibly this one, is up.
	IsAlive(node string) bool
	// Alive returns the other nodes that are up.
	Alive() []string
	// BlobFilter returns the filter that a node last advertised, in the format of pull.Filter.
	BlobFilter(node string) []byte
	// AdvertiseBlobs announces the blobs that this node has.
	AdvertiseBlobs(digests []string) error
	// NameImage asks the leader to record the digest of a reference and returns the record that is
	// in effect. If replace is set, an existing record may be replaced.
	NameImage(ctx context.Context, leader string, spec object.ImageSpec, replace bool) (object.ImageSpec, error)
}

// Store holds the images of one node. It is implemented by image.Store.
type Store interface {
	Resolve(ctx context.Context, ref string) (image.Descriptor, error)
	Has(ctx context.Context, digest string) bool
	Fetch(ctx context.Context, ref string, desc image.Descriptor, from image.Fetcher, watch *image.Progress) error
	Copy(ctx context.Context, ref string, desc image.Descriptor, manifests []string, from image.Fetcher) error
	Config(ctx context.Context, digest string) (image.Config, error)
	Inspect(ctx context.Context, desc image.Descriptor, from image.Fetcher) (image.Config, *image.Healthcheck, error)
	Variant(ctx context.Context, desc image.Descriptor, architecture string, from image.Fetcher) (image.Variant, error)
	Mounts(ctx context.Context, key, digest string) ([]container.Mount, error)
	Release(ctx context.Context, key string) error
	Unpack(ctx context.Context, digest string) error
	Used(ctx context.Context, key string, entries int) (bytes int64, over bool, err error)
	Snapshots(ctx context.Context) ([]string, error)
	Collect(ctx context.Context) error
	Maintain(ctx context.Context, verified func())
	List(ctx context.Context) ([]image.Image, error)
	Blobs(ctx context.Context) (digests []string, err error)
	Import(ctx context.Context, r io.Reader) ([]image.Imported, error)
	Use(ctx context.Context, ref string, now time.Time) error
	Remove(ctx context.Context, ref string) error
	Parts(ctx context.Context, digest string) ([]image.Descriptor, error)
	BeginPush(ctx context.Context, entries []image.Entry) (*image.Push, error)
	FollowBlob(ctx context.Context, digest string, offset int64) (io.ReadCloser, int64, error)
	Close() error
}

// OpenRepository prepares to read the image ref, using keys or the node's own credentials. It sends
// no requests.
type OpenRepository func(ctx context.Context, ref string, keys ...registry.Keys) (Repository, error)

// Repository is one image in a registry. It is implemented by registry.Source.
type Repository interface {
	image.Fetcher
	Host() string // registry host
	Resolve(ctx context.Context) (image.Descriptor, error)
	Close()
}

// Images combines the local image store with the cluster's image records and the stores of other
// nodes.
type Images struct {
	cfg     Config
	log     *slog.Logger
	store   Store
	open    OpenRepository
	tracker *pull.Tracker
	// publish records an image in the cluster, and newFetcher returns the source of its blobs.
	// Tests replace both.
	publish    func(ctx context.Context, spec object.ImageSpec, replace bool) object.ImageSpec
	newFetcher func(spec object.ImageSpec, origin pull.Origin) image.Fetcher

	mu      sync.Mutex
	changed chan struct{}
}

// New returns an Images for the store in cfg.
func New(cfg Config) *Images {
	i := &Images{
		cfg: cfg, log: cfg.Logger, store: cfg.Store, open: cfg.Open, tracker: pull.NewTracker(cfg.Peers.IsAlive), changed: make(chan struct{}),
	}
	i.publish = i.publishToLeader
	i.newFetcher = func(spec object.ImageSpec, origin pull.Origin) image.Fetcher {
		return sourceFetcher{pull.NewSource(peerBlobs{i}, origin, i.holders(spec))}
	}
	return i
}

// Run advertises the local blobs to other nodes until ctx is done. If the host has crashed, Run
// also verifies the store once.
func (i *Images) Run(ctx context.Context) error {
	group, ctx := errgroup.WithContext(ctx)
	group.Go(func() error { return i.advertiseBlobs(ctx) })
	group.Go(func() error {
		i.store.Maintain(ctx, i.NotifyChanged)
		return nil
	})
	return group.Wait()
}

// Changed returns a channel that is closed when the result of Present changes.
func (i *Images) Changed() <-chan struct{} {
	i.mu.Lock()
	defer i.mu.Unlock()
	return i.changed
}

// NotifyChanged signals that the local images have changed.
func (i *Images) NotifyChanged() {
	i.mu.Lock()
	defer i.mu.Unlock()
	close(i.changed)
	i.changed = make(chan struct{})
}

// Config returns the container configuration of an image.
func (i *Images) Config(ctx context.Context, digest string) (image.Config, error) {
	return i.store.Config(ctx, digest)
}

// Mounts prepares a root filesystem and returns its mounts.
func (i *Images) Mounts(ctx context.Context, key, digest string) ([]container.Mount, error) {
	return i.store.Mounts(ctx, key, digest)
}

// Release deletes a root filesystem.
func (i *Images) Release(ctx context.Context, key string) error { return i.store.Release(ctx, key) }

// Used returns the disk usage of a root filesystem, excluding its image.
func (i *Images) Used(ctx context.Context, key string, entries int) (bytes int64, over bool, err error) {
	return i.store.Used(ctx, key, entries)
}

// Snapshots returns the keys of all root filesystems.
func (i *Images) Snapshots(ctx context.Context) ([]string, error) { return i.store.Snapshots(ctx) }

// Collect deletes unreferenced content.
func (i *Images) Collect(ctx context.Context) error {
	defer i.NotifyChanged()
	return i.store.Collect(ctx)
}

// maxImagesReported is the maximum number of images in a node's status; the most recently used ones
// are listed. Pushed images are exempt, because their copies are counted from node statuses.
const maxImagesReported = 100

// Present lists this node's complete images for the node's status. Each entry has the image's
// references and digest, and the digests of its manifests if the image has several platforms.
func (i *Images) Present(ctx context.Context) ([]corev1.ContainerImage, error) {
	list, err := i.store.List(ctx)
	if err != nil {
		return nil, err
	}
	list = slices.DeleteFunc(list, func(img image.Image) bool { return img.Incomplete })
	if len(list) > maxImagesReported {
		slices.SortStableFunc(list, func(a, b image.Image) int { return b.Used.Compare(a.Used) })
		older := slices.DeleteFunc(list[maxImagesReported:], func(img image.Image) bool { return !i.isPushed(img.Digest) })
		list = list[:maxImagesReported+len(older)]
		slices.SortFunc(list, func(a, b image.Image) int { return strings.Compare(a.Digest, b.Digest) })
	}
	var out []corev1.ContainerImage
	for _, img := range list {
		out = append(out, corev1.ContainerImage{Names: slices.Concat(img.References, []string{img.Digest}, img.Manifests), SizeBytes: img.Size})
	}
	return out, nil
}

func (i *Images) isPushed(digest string) bool {
	return slices.ContainsFunc(i.cfg.Replica.Store().List(object.KindImage, "", kind.IndexDigest+digest), func(row *state.Row) bool {
		img, err := object.Decode[object.Image](row)
		return err != nil || !img.Spec.Registry
	})
}

// Import stores the images in an uploaded archive.
func (i *Images) Import(ctx context.Context, r io.Reader) ([]object.ImageSpec, error) {
	list, err := i.store.Import(ctx, r)
	if err != nil {
		return nil, err
	}
	i.NotifyChanged()
	debug.FreeOSMemory() // decompression causes a one-time memory spike
	return toSpecs(list), nil
}

// Blob opens a blob to serve it to another node.
func (i *Images) Blob(ctx context.Context, digest string, offset int64) (io.ReadCloser, int64, error) {
	return i.store.FollowBlob(ctx, digest, offset)
}
