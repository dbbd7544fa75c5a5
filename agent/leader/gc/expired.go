package gc

import (
	"context"
	"time"

	"github.com/skein-dev/skein/agent/leader/controller"
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/podspec"
	"github.com/skein-dev/skein/consensus/state"
	logv1 "github.com/skein-dev/skein/proto/log/v1"
)

const (
	// expiredTokenTTL is how long an expired token stays listed, so that a user can find out why
	// the token is rejected.
	expiredTokenTTL = 24 * time.Hour
	// unusedImageTTL is how long an Image object is kept when no node has the image and nothing
	// references it.
	unusedImageTTL = time.Hour
)

// An unusedImage is an Image that no node has and nothing references.
type unusedImage struct {
	version uint64
	since   time.Time
}

// trimExpired deletes tokens that expired long ago, and unused Images.
func (g *Collector) trimExpired(ctx context.Context) error {
	var ops []*logv1.Op
	for _, row := range g.Store.List(object.KindToken, "", "") {
		t, err := object.Decode[object.Token](row)
		if err != nil {
			return err
		}
		if e := t.Spec.Expires; e != nil && g.Now().Sub(e.Time) > expiredTokenTTL {
			ops = append(ops, object.Remove(row, g.Now()))
		}
	}
	images, err := g.unusedImages()
	if err != nil {
		return err
	}
	ops = append(ops, images...)
	ops = ops[:min(len(ops), 2*controller.MaxPods)] // the next pass deletes the rest
	if len(ops) == 0 {
		return nil
	}
	if _, err = g.Commit(ctx, ops); controller.IsConflict(err) {
		return nil // an object just changed; the next pass retries
	}
	return err
}

// unusedImages returns operations that delete the Images that have been unused for unusedImageTTL,
// measured on this leader's clock.
func (g *Collector) unusedImages() (ops []*logv1.Op, err error) {
	now := time.Now()
	unused := map[state.Key]unusedImage{}
	used, candidates := g.usedImages()
	for _, key := range candidates {
		row, ok := g.Store.Get(key)
		if !ok {
			continue
		}
		img, err := object.Decode[object.Image](row)
		if err != nil {
			return nil, err
		}
		if used[img.Spec.Digest] {
			continue // a node has the image under another name
		}
		old := g.unused[key]
		if old.version != row.Version {
			old = unusedImage{row.Version, now}
		}
		unused[key] = old
		if now.Sub(old.since) >= unusedImageTTL {
			ops = append(ops, object.Remove(row, g.Now()))
		}
	}
	g.unused = unused
	return ops, nil
}

// usedImages returns the set of images in use: the names and digests of the images on nodes, and
// the names that Pods and Revisions reference. It also returns the Image objects whose names are
// not in that set.
func (g *Collector) usedImages() (used map[string]bool, candidates []state.Key) {
	g.Cache.Lock()
	defer g.Cache.Unlock()
	used = map[string]bool{}
	markUsed := func(names []string) {
		for _, name := range names {
			used[name] = true
		}
	}
	for _, n := range g.Cache.Nodes {
		markUsed(n.Place.Images)
	}
	for _, owner := range g.owners {
		owner.Images(markUsed)
	}
	for _, p := range g.Cache.Pods {
		markUsed(p.Shape.Images)
	}
	for key, name := range g.Cache.Images {
		if _, short := object.SplitImage(name); !used[podspec.FamiliarImage(short)] && !used[name] {
			candidates = append(candidates, key)
		}
	}
	return used, candidates
}
