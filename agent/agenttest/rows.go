package agenttest

import (
	"fmt"
	"sync"

	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/consensus/state"
)

// maxCachedRows limits the size of rowCache.
const maxCachedRows = 8192

// rowCache caches decoded rows. The checks read all objects several times per virtual second, and
// few of them change in between.
var rowCache = struct {
	mu      sync.Mutex
	objects map[*state.Row]any
}{objects: map[*state.Row]any{}}

// read decodes a row. The result is shared and must not be modified.
func read[T any](row *state.Row) (*T, error) {
	rowCache.mu.Lock()
	cached, ok := rowCache.objects[row].(*T)
	rowCache.mu.Unlock()
	if ok {
		return cached, nil
	}
	obj, err := object.Decode[T](row)
	if err != nil {
		return nil, err
	}
	rowCache.mu.Lock()
	defer rowCache.mu.Unlock()
	if len(rowCache.objects) >= maxCachedRows {
		clear(rowCache.objects)
	}
	rowCache.objects[row] = obj
	return obj, nil
}

// decoded returns all objects of a kind in a store.
func decoded[T any](store *state.Store, kind string) []*T {
	var out []*T
	for _, row := range store.List(kind, "", "") {
		obj, err := read[T](row)
		if err != nil {
			panic(fmt.Sprintf("decode %s: %v", row.Key, err)) // skipping the row would hide it from every check
		}
		out = append(out, obj)
	}
	return out
}
