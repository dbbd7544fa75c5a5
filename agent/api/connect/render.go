package connect

import (
	"compress/gzip"
	"context"
	"io"
	"runtime"
	"slices"
	"sync"
	"time"

	"connectrpc.com/connect/v2"
	"connectrpc.com/connect/v2/connectgzip"

	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/printer"
	"github.com/skein-dev/skein/consensus/state"
	"github.com/skein-dev/skein/internal/protocol/rpczstd"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

// renderer formats objects for clients. It renders each change once, regardless of the number of
// watchers, and uses at most half of the CPUs so that heartbeats are not starved.
type renderer struct {
	Slots chan struct{}

	mu    sync.Mutex
	cache map[RenderKey]*rendered
}

// renderCacheTTL is how long a rendered change is cached for other watchers.
const renderCacheTTL = 2 * time.Second

// maxCachedRows is the largest batch of changes that is worth caching.
const maxCachedRows = 32

// RenderKey identifies one version of an object in one output format.
type RenderKey struct {
	Key                        state.Key
	uid                        string
	Version                    uint64
	format                     skeinv1.Format
	managedFields, inNamespace bool
}

type rendered struct {
	once  sync.Once
	value any
	err   error
}

func NewRenderer() *renderer {
	return &renderer{Slots: make(chan struct{}, max(1, runtime.GOMAXPROCS(0)/2)), cache: map[RenderKey]*rendered{}}
}

// Do calls do once a slot is free.
func (r *renderer) Do(ctx context.Context, do func() error) error {
	select {
	case r.Slots <- struct{}{}:
	case <-ctx.Done():
		return context.Cause(ctx)
	}
	defer func() { <-r.Slots }()
	return do()
}

// Once returns the cached result for key, calling do if there is none. The result is shared and
// must not be modified.
func Once[T any](ctx context.Context, r *renderer, key RenderKey, do func() (T, error)) (T, error) {
	r.mu.Lock()
	entry, ok := r.cache[key]
	if !ok {
		entry = &rendered{}
		r.cache[key] = entry
		time.AfterFunc(renderCacheTTL, func() {
			r.mu.Lock()
			defer r.mu.Unlock()
			delete(r.cache, key)
		})
	}
	r.mu.Unlock()
	entry.once.Do(func() {
		entry.err = r.Do(context.WithoutCancel(ctx), func() (err error) { // other watchers share the result
			entry.value, err = do()
			return err
		})
	})
	value, _ := entry.value.(T)
	return value, entry.err
}

func (sel *selection) renderKey(row *state.Row) RenderKey {
	return RenderKey{
		Key: row.Key, uid: row.UID, Version: row.Version, format: sel.req.GetFormat(),
		managedFields: sel.req.GetManagedFields(), inNamespace: sel.ns != "",
	}
}

// cacheable reports whether the rendering of a row depends on neither other objects nor the caller.
// Decrypted Secret values are never cached.
func (sel *selection) cacheable() bool {
	switch sel.kind.Name {
	case object.KindNode, object.KindImage, object.KindEvent, object.KindSecret:
		return false
	}
	return sel.redact == nil && !object.IsCustom(sel.kind.Name) // the key has no version of the kind
}

// changedTable renders changed rows as a table.
func (s *Server) changedTable(ctx context.Context, sel *selection, rows []*state.Row) (table *skeinv1.Table, err error) {
	if object.IsCustom(sel.kind.Name) {
		return s.customTable(ctx, sel, rows)
	}
	if !sel.cacheable() || len(rows) == 0 || len(rows) > maxCachedRows {
		err = s.renderer.Do(ctx, func() error {
			table, err = printer.Table(sel.kind.Name, rows, s.tableOptions(sel))
			return err
		})
		return table, err
	}
	table = &skeinv1.Table{}
	for _, row := range rows {
		single, err := Once(ctx, s.renderer, sel.renderKey(row), func() (*skeinv1.Table, error) {
			return printer.Table(sel.kind.Name, []*state.Row{row}, s.tableOptions(sel))
		})
		if err != nil {
			return nil, err
		}
		table.Columns = slices.Clip(single.GetColumns())
		for _, r := range single.GetRows() { // clip, so that appending columns copies the cells
			table.Rows = append(table.Rows, &skeinv1.TableRow{Key: r.GetKey(), Cells: slices.Clip(r.GetCells())})
		}
	}
	return table, nil
}

// changedDocument renders a changed row as a document.
func (s *Server) changedDocument(ctx context.Context, sel *selection, row *state.Row) (doc []byte, err error) {
	if sel.cacheable() {
		return Once(ctx, s.renderer, sel.renderKey(row), func() ([]byte, error) { return sel.document([]*state.Row{row}, true) })
	}
	err = s.renderer.Do(ctx, func() error {
		doc, err = sel.document([]*state.Row{row}, true)
		return err
	})
	return doc, err
}

// CompressMinBytes is the minimum size at which responses to clients are compressed.
const CompressMinBytes = 4 << 10

// compressor compresses responses to clients. Compressing costs more CPU than rendering, so
// compressor uses the fastest level and shares the renderer's slots.
type compressor struct {
	connect.Compressor
	renderer *renderer
}

// Compressors returns the encodings of responses to clients.
func (s *Server) Compressors() []connect.Compressor {
	return []connect.Compressor{
		compressor{connectgzip.New(connectgzip.WithLevel(gzip.BestSpeed)), s.renderer},
		compressor{responsesOnly{new(rpczstd.Compressor)}, s.renderer},
	}
}

// responsesOnly refuses compressed requests. The memory of a request is accounted for before it is
// decompressed, and that is implemented only for gzip.
type responsesOnly struct{ connect.Compressor }

func (r responsesOnly) Decompress(io.Reader) (io.ReadCloser, error) {
	return nil, connect.NewError(connect.CodeUnimplemented, "requests can be compressed with gzip, but not with "+r.Name())
}

// Compress holds a slot until the returned writer is closed. This is brief, because Connect writes
// one complete message and then closes the writer.
func (p compressor) Compress(dst io.Writer) (io.WriteCloser, error) {
	p.renderer.Slots <- struct{}{}
	w, err := p.Compressor.Compress(dst)
	if err != nil {
		<-p.renderer.Slots
		return nil, err
	}
	return compressWriter{w, p.renderer}, nil
}

type compressWriter struct {
	io.WriteCloser
	renderer *renderer
}

func (p compressWriter) Close() error {
	defer func() { <-p.renderer.Slots }()
	return p.WriteCloser.Close()
}
