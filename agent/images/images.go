// Package images brings images to this machine: by the pull policy of Pods, from other
// nodes as far as they have them, else from their registry. What a name means the whole
// cluster agrees on. Its child pull finds out which node fetches what, and where the
// others find it.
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

	"github.com/skein-dev/skein/agent/images/pull"
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/kind"
	"github.com/skein-dev/skein/consensus"
	"github.com/skein-dev/skein/consensus/state"
	"github.com/skein-dev/skein/proto/skein/v1/skeinv1connect"
	"github.com/skein-dev/skein/runtime/container"
	"github.com/skein-dev/skein/runtime/image"
	"github.com/skein-dev/skein/runtime/image/registry"
)

// Config is what Images need.
type Config struct {
	Name    string // of this node
	Store   Store
	Open    OpenRepository
	Peers   Peers
	Replica *consensus.Replica
	Log     *state.Store // all objects; only a voter's are up to date
	Now     func() time.Time
	Logger  *slog.Logger
}

// Peers are the other nodes, and what they say of their images.
type Peers interface {
	Client(node string) skeinv1connect.PeerServiceClient
	Leader() string
	// Zone is a node's failure domain, "" where nobody has said.
	Zone(node string) string
	// IsAlive tells whether a node, this one or another, is there.
	IsAlive(node string) bool
	// Alive lists the other nodes of the cluster that are there.
	Alive() []string
	// Pieces is what a node has said last of the pieces it has, as pull.Filter made it.
	Pieces(node string) []byte
	// TellPieces says which pieces are here.
	TellPieces(digests []string) error
	// NameImage has the leader agree on what a reference means, and returns what holds.
	// moved says that an older meaning may be replaced.
	NameImage(ctx context.Context, leader string, spec object.ImageSpec, moved bool) (object.ImageSpec, error)
}

// An Store holds the images of one machine; image.Store is the real one.
type Store interface {
	Resolve(ctx context.Context, ref string) (image.Descriptor, error)
	Has(ctx context.Context, digest string) bool
	Fetch(ctx context.Context, ref string, desc image.Descriptor, from image.Fetcher, watch *image.Progress) error
	Copy(ctx context.Context, ref string, desc image.Descriptor, manifests []string, from image.Fetcher) error
	Config(ctx context.Context, digest string) (image.Config, error)
	Inspect(ctx context.Context, desc image.Descriptor, from image.Fetcher) (image.Config, *image.Healthcheck, error)
	Mounts(ctx context.Context, key, digest string) ([]container.Mount, error)
	Release(ctx context.Context, key string) error
	Unpack(ctx context.Context, digest string) error
	Used(ctx context.Context, key string, entries int) (bytes int64, over bool, err error)
	Snapshots(ctx context.Context) ([]string, error)
	Collect(ctx context.Context) error
	Verify(ctx context.Context) error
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

// An OpenRepository prepares to read the image that ref names, with these
// credentials or the machine's own. It asks nobody anything yet.
type OpenRepository func(ctx context.Context, ref string, keys ...registry.Keys) (Repository, error)

// A Repository is one image at a registry; registry.Source is the real one.
type Repository interface {
	image.Fetcher
	Host() string // of the registry
	Resolve(ctx context.Context) (image.Descriptor, error)
	Close()
}

// Images joins this machine's store with the cluster's agreement on what names
// mean, and with the stores of the other machines.
type Images struct {
	cfg     Config
	log     *slog.Logger
	store   Store
	open    OpenRepository
	tracker *pull.Tracker
	// agree and from are how the cluster is told and where pieces come from.
	agree func(ctx context.Context, spec object.ImageSpec, moved bool) object.ImageSpec
	from  func(spec object.ImageSpec, origin pull.Origin) image.Fetcher

	mu      sync.Mutex
	changed chan struct{}
}

// New returns the images of a store.
func New(cfg Config) *Images {
	i := &Images{
		cfg: cfg, log: cfg.Logger, store: cfg.Store, open: cfg.Open, tracker: pull.NewTracker(cfg.Peers.IsAlive), changed: make(chan struct{}),
	}
	i.agree = i.tellLeader
	i.from = func(spec object.ImageSpec, origin pull.Origin) image.Fetcher {
		return pieces{pull.NewSource(peerBlobs{i}, origin, i.holders(spec))}
	}
	return i
}

// Run tells the others which pieces are here, and looks once at what is here after the
// machine went down, until ctx ends.
func (i *Images) Run(ctx context.Context) error {
	group, ctx := errgroup.WithContext(ctx)
	group.Go(func() error { return i.tellPieces(ctx) })
	group.Go(func() error { return i.verify(ctx) })
	return group.Wait()
}

// Changed is closed when Present would answer differently.
func (i *Images) Changed() <-chan struct{} {
	i.mu.Lock()
	defer i.mu.Unlock()
	return i.changed
}

// Touched tells that what is here has changed.
func (i *Images) Touched() {
	i.mu.Lock()
	defer i.mu.Unlock()
	close(i.changed)
	i.changed = make(chan struct{})
}

// Config is what an image says of its containers.
func (i *Images) Config(ctx context.Context, digest string) (image.Config, error) {
	return i.store.Config(ctx, digest)
}

// Mounts prepares a root file system.
func (i *Images) Mounts(ctx context.Context, key, digest string) ([]container.Mount, error) {
	return i.store.Mounts(ctx, key, digest)
}

// Release gives a root file system back.
func (i *Images) Release(ctx context.Context, key string) error { return i.store.Release(ctx, key) }

// Used is what a root file system takes besides its image.
func (i *Images) Used(ctx context.Context, key string, entries int) (bytes int64, over bool, err error) {
	return i.store.Used(ctx, key, entries)
}

// Snapshots lists the root file systems.
func (i *Images) Snapshots(ctx context.Context) ([]string, error) { return i.store.Snapshots(ctx) }

// Collect frees what nothing needs any more.
func (i *Images) Collect(ctx context.Context) error {
	defer i.Touched()
	return i.store.Collect(ctx)
}

// maxImagesReported limits the images in a node's status to those that were used last. Pushed
// images are exempt, because their copies are counted there.
const maxImagesReported = 100

// Present lists the complete images of this node for its status: each with its references, its
// digest and, if it has several platforms, their manifests.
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

// Import keeps an archive that somebody has sent.
func (i *Images) Import(ctx context.Context, r io.Reader) ([]object.ImageSpec, error) {
	list, err := i.store.Import(ctx, r)
	if err != nil {
		return nil, err
	}
	i.Touched()
	debug.FreeOSMemory() // decompressing took much, once
	return specsOf(list), nil
}

// Blob reads a piece of an image for another machine.
func (i *Images) Blob(ctx context.Context, digest string, offset int64) (io.ReadCloser, int64, error) {
	return i.store.FollowBlob(ctx, digest, offset)
}
