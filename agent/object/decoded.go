package object

import (
	"hash/maphash"
	"sync"
	"weak"

	"github.com/skein-dev/skein/consensus/state"
)

// recent caches decoded rows. Several parts of an agent read each new version of a Pod at about the
// same time, and a deep copy costs a tenth as much as parsing JSON. Rows are immutable and are
// looked up by pointer, so no entry is ever stale. Entries are held weakly: the next garbage
// collection frees them.
var recent = decodeCache{seed: maphash.MakeSeed()}

// A decodeCache is a direct-mapped cache: a new row evicts the row that hashes to the same slot.
type decodeCache struct {
	seed maphash.Seed

	mu    sync.Mutex
	slots [1024]weak.Pointer[decoded]
}

// decoded holds the decoded object of a row. Callers only receive copies of it.
type decoded struct {
	row  *state.Row
	once sync.Once
	obj  Object
	err  error
}

func (c *decodeCache) entry(row *state.Row) *decoded {
	slot := &c.slots[maphash.Comparable(c.seed, row)%uint64(len(c.slots))]
	c.mu.Lock()
	defer c.mu.Unlock()
	d := slot.Value()
	if d == nil || d.row != row {
		d = &decoded{row: row}
		*slot = weak.Make(d)
	}
	return d
}

// decodeInto decodes row into obj, which must be an empty object of the row's kind.
func decodeInto(k *Kind, row *state.Row, obj Object) error {
	if k.DeepCopy == nil || k.Name == KindCustomResourceDefinition { // a decoded schema can take megabytes
		return unmarshal(row, obj)
	}
	d := recent.entry(row)
	d.once.Do(func() {
		d.obj = k.New()
		d.err = unmarshal(row, d.obj)
	})
	k.DeepCopy(d.obj, obj)
	return d.err
}
