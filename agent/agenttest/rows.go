package agenttest

import (
	"fmt"
	"sync"

	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/consensus/state"
)

// maxRead bounds how many rows are kept decoded. What is dropped is decoded again.
const maxRead = 8192

// readRows keeps rows decoded. The invariants look at all objects several times a virtual second,
// and few of them are other ones than before.
var readRows = struct {
	mu      sync.Mutex
	objects map[*state.Row]any
}{objects: map[*state.Row]any{}}

// read decodes a row, which is never modified. Nor may the object be: others get the same.
func read[T any](row *state.Row) (*T, error) {
	readRows.mu.Lock()
	known, is := readRows.objects[row].(*T)
	readRows.mu.Unlock()
	if is {
		return known, nil
	}
	obj, err := object.Decode[T](row)
	if err != nil {
		return nil, err
	}
	readRows.mu.Lock()
	defer readRows.mu.Unlock()
	if len(readRows.objects) >= maxRead {
		clear(readRows.objects)
	}
	readRows.objects[row] = obj
	return obj, nil
}

// decoded lists the objects of a kind in a copy.
func decoded[T any](store *state.Store, kind string) []*T {
	var out []*T
	for _, row := range store.List(kind, "", "") {
		obj, err := read[T](row)
		if err != nil {
			panic(fmt.Sprintf("decode %s: %v", row.Key, err)) // skipping it would hide it from every check
		}
		out = append(out, obj)
	}
	return out
}
