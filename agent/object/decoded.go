package object

import (
	"fmt"
	"reflect"
	"sync"
	"sync/atomic"
	"testing"

	"github.com/skein-dev/skein/consensus/state"
)

const (
	// maxGeneration limits one generation of the cache, in bytes of JSON. A server with 100 Compose
	// projects reads about half of that regularly.
	maxGeneration = 8 << 20
	// entryOverhead is the least that an entry counts, because a small row decodes into a large struct.
	entryOverhead = 256
)

// recent caches decoded rows. Controllers and reports read the same rows again and again, and a deep
// copy costs a tenth as much as parsing JSON. Rows are immutable and are looked up by pointer, so no
// entry is ever stale.
var recent decodeCache

// A decodeCache keeps the rows that were used in its current or its previous generation.
type decodeCache struct {
	mu                sync.Mutex
	current, previous map[*state.Row]*decoded
	size              int // of current
}

// decoded holds the decoded object of a row.
type decoded struct {
	once sync.Once
	obj  Object // must not be modified
	err  error

	// original is a copy of obj from when that was first shared. Only tests have it.
	original atomic.Pointer[Object]
}

// ExpireDecoded frees the decoded rows that have not been used since the previous call. Without
// these calls, only their total size is limited.
func ExpireDecoded() {
	recent.mu.Lock()
	defer recent.mu.Unlock()
	recent.beginGeneration()
}

func (c *decodeCache) beginGeneration() {
	c.previous = c.current
	c.current = nil
	c.size = 0
}

func (c *decodeCache) entry(row *state.Row) *decoded {
	c.mu.Lock()
	defer c.mu.Unlock()

	if d := c.current[row]; d != nil {
		return d
	}
	d := c.previous[row]
	if d == nil {
		d = new(decoded)
	}

	if c.size >= maxGeneration {
		c.beginGeneration()
	}
	if c.current == nil {
		c.current = map[*state.Row]*decoded{}
	}
	c.current[row] = d
	c.size += entryOverhead + len(row.Body)
	return d
}

// get returns the decoded object of a row of kind k. In a test, it panics if that has been modified.
func (d *decoded) get(k *Kind, row *state.Row) (Object, error) {
	d.once.Do(func() {
		d.obj = k.New()
		d.err = unmarshal(row, d.obj)
	})

	if original := d.original.Load(); original != nil && !reflect.DeepEqual(*original, d.obj) {
		panic(fmt.Sprintf("the shared object of %s was modified", row.Key))
	}
	return d.obj, d.err
}

// isCached reports whether a row's object is kept. A decoded schema can take megabytes.
func isCached(row *state.Row) bool {
	return row.Key.Kind != KindCustomResourceDefinition && len(row.Body) <= maxGeneration/8
}

// decodeInto decodes row into obj, which must be an empty object of the row's kind.
func decodeInto(k *Kind, row *state.Row, obj Object) error {
	if !isCached(row) {
		return unmarshal(row, obj)
	}

	shared, err := recent.entry(row).get(k, row)
	k.DeepCopy(shared, obj)
	return err
}

// Shared is like Decode, but saves the copy. The caller must not modify any part of the result.
func Shared[T any](row *state.Row) (*T, error) {
	obj, err := SharedAny(row)
	if err != nil {
		return nil, err
	}

	typed, ok := any(obj).(*T)
	if !ok {
		return nil, fmt.Errorf("cannot decode %s into %T", row.Key, typed)
	}
	return typed, nil
}

// SharedAny is like Shared, for a row of any kind.
func SharedAny(row *state.Row) (Object, error) {
	k, builtIn := KindsByName[row.Key.Kind]
	if !builtIn || !isCached(row) {
		return DecodeAny(row)
	}

	d := recent.entry(row)
	obj, err := d.get(k, row)
	if testing.Testing() && d.original.Load() == nil {
		original := k.New()
		k.DeepCopy(obj, original)
		d.original.CompareAndSwap(nil, &original)
	}
	return obj, err
}
