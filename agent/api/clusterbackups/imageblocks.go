package clusterbackups

import (
	"cmp"
	"context"
	"io"
	"slices"
	"sync"

	"github.com/skein-dev/skein/internal/backup/backupsource"
	"github.com/skein-dev/skein/internal/backup/blocks"
)

// imageBlockSize is large, because image layers never change.
const imageBlockSize = blocks.MaxSize

// writeImageBlocks passes the tar file of writeImage to sink. It does not read an image again if
// sink has all of its blocks.
func (s *Server) writeImageBlocks(ctx context.Context, img *imageLayout, key *blocks.Key, sink blocks.Sink) error {
	id := img.identity(key)
	if refs := s.imageBlocks.get(id); len(refs) > 0 && !slices.ContainsFunc(refs, func(r blocks.Ref) bool { return !sink.Has(r.ID) }) {
		for _, ref := range refs {
			if err := sink.Append(ref.ID, ref.Size); err != nil {
				return err
			}
		}
		return nil
	}
	r, w := io.Pipe()
	written := make(chan error, 1)
	go func() {
		err := s.writeImage(ctx, w, img)
		written <- err // before the reader can fail because of it
		w.CloseWithError(err)
	}()
	recorder := &refRecorder{Sink: sink, meter: backupsource.MeterOf(ctx)}
	err := blocks.SplitTar(r, imageBlockSize, key, recorder)
	select {
	case cause := <-written:
		err = cmp.Or(cause, err)
	default: // only after an error
		r.CloseWithError(err)
		err = cmp.Or(err, <-written)
	}
	if err == nil {
		s.imageBlocks.put(id, recorder.refs)
	}
	return err
}

// identity hashes everything that determines the blocks of the image's tar file.
func (img *imageLayout) identity(key *blocks.Key) blocks.ID {
	text := []byte(img.spec.Reference + "\n" + img.root.MediaType)
	for _, blob := range img.blobs {
		text = append(append(text, '\n'), blob.Digest...)
	}
	return key.Sum(text)
}

type refRecorder struct {
	blocks.Sink
	refs  []blocks.Ref
	meter *backupsource.Meter
}

func (r *refRecorder) Append(id blocks.ID, size int) error {
	r.refs = append(r.refs, blocks.Ref{ID: id, Size: size})
	r.meter.Add(int64(size))
	return r.Sink.Append(id, size)
}

// maxCachedRefs limits a refCache to about 3 MB, which describe up to 128 GiB of images.
const maxCachedRefs = 128 << 10

// A refCache remembers the blocks of the images that this agent has exported.
type refCache struct {
	mu     sync.Mutex
	images map[blocks.ID][]blocks.Ref
	refs   int
}

func (c *refCache) get(image blocks.ID) []blocks.Ref {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.images[image]
}

func (c *refCache) put(image blocks.ID, refs []blocks.Ref) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.refs += len(refs) - len(c.images[image])
	if c.images == nil || c.refs > maxCachedRefs {
		c.images = map[blocks.ID][]blocks.Ref{}
		c.refs = len(refs)
	}
	c.images[image] = refs
}
