package restore

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/scheduling/ledger"
	"github.com/skein-dev/skein/consensus/state"
	"github.com/skein-dev/skein/internal/text/bytesize"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

// measureTimeout limits the wait for a node's free space. Its last report is used after that.
const measureTimeout = 10 * time.Second

// A UsageFetcher fetches the disk usage of a node.
type UsageFetcher interface {
	VolumeUsage(ctx context.Context, node string, sizes map[string]int64) (*skeinv1.VolumeUsageResponse, error)
}

// imageBytes returns the space that the request's mirrored volumes need on their node.
func (r *Request) imageBytes() int64 {
	var total int64
	for _, size := range r.Images {
		total += size
	}
	return total
}

// estimateUnsized replaces the default sizes in a request. A backup file gives only the size that its
// claim requests, so the claim's present data is the best estimate. The caller holds the cache's lock.
func (p *Placer) estimateUnsized(ns *namespace, req *Request) {
	req.Claims = maps.Clone(req.Claims)
	for name, size := range req.Claims {
		existing := p.term.Cache.Claims[claimKey(req.Namespace, name)]
		reservesNone := existing != nil && existing.Size == 0
		if reservesNone && size == ns.claims[name].size {
			req.Claims[name] = p.term.Cache.SpaceOf(existing)
		}
	}
}

// hold enters the request's volumes in the ledger, and returns "". If their images do not fit, it
// enters only the directories and returns the reason. The caller holds the cache's lock.
func (p *Placer) hold(req *Request) (noRoom string) {
	disks := p.term.Cache.View.Disks
	for name, id := range req.Volumes {
		if req.Images[name] == 0 {
			disks.Put(id, ledger.Share{Node: req.Node, Kind: ledger.Directory, Bytes: req.Claims[name]})
		} else {
			disks.Put(id)
		}
	}

	needed := req.imageBytes()
	free := max(0, p.term.Cache.Balance(req.Node).Free)
	if needed > free {
		return fmt.Sprintf("node %s has %s of disk space left for volumes, but the mirrored data needs %s",
			req.Node, bytesize.BinaryFloor(free), bytesize.Binary(needed))
	}

	for name, size := range req.Images {
		disks.Put(req.Volumes[name], ledger.Share{Node: req.Node, Kind: ledger.Primary, Bytes: size})
	}
	return ""
}

// reserve implements Placement.Reserve.
func (p *Placer) reserve(ctx context.Context, req *Request, images map[string]int64) (noRoom string, err error) {
	// The node's last report may be older than the restored files.
	usage := p.measure(ctx, req.Node)

	release, err := p.term.TakeTurn(ctx)
	if err != nil {
		return "", err
	}
	defer release()

	p.term.Cache.Lock()
	defer p.term.Cache.Unlock()

	if usage.GetDiskBytes() > 0 {
		p.term.Cache.View.Disks.Lower(req.Node, usage.GetFreeBytes())
	}

	// The copies of a thin volume are placed before the next poll.
	restored := slices.Collect(maps.Values(req.Volumes))
	for _, volume := range usage.GetVolumes() {
		if slices.Contains(restored, volume.GetId()) {
			p.term.Cache.View.Disks.SetUsed(req.Node, volume.GetId(), volume.GetBytes())
		}
	}

	final := *req
	final.Images = images
	return p.hold(&final), nil
}

// measure returns the usage of a node's disk, or nil if it is unknown.
func (p *Placer) measure(ctx context.Context, node string) *skeinv1.VolumeUsageResponse {
	if p.usage == nil {
		return nil
	}
	ctx, cancel := context.WithTimeout(ctx, measureTimeout)
	defer cancel()

	usage, err := p.usage.VolumeUsage(ctx, node, nil)
	if err != nil {
		return nil
	}
	return usage
}

// dropHolds removes the request's volumes from the ledger, except those that now have a
// PersistentVolume. The cache replaces their entries.
func (p *Placer) dropHolds(req *Request) {
	p.term.Cache.Lock()
	defer p.term.Cache.Unlock()

	for _, id := range req.Volumes {
		if _, exists := p.term.Store.Get(state.Key{Kind: object.KindPersistentVolume, Name: id}); !exists {
			p.term.Cache.View.Disks.Put(id)
		}
	}
}

// fitsImages reports whether a node has room for the request's mirrored volumes.
func (c *chooser) fitsImages(node string) bool {
	return c.req.imageBytes() <= max(0, c.cache.Balance(node).Free)
}

// room returns the space that a node has for the restored directories.
func (c *chooser) room(node string) int64 { return c.cache.Balance(node).ForDirectories }
