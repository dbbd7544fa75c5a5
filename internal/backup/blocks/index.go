package blocks

import (
	"hash/maphash"
	"iter"
)

// indexPage is the number of entries that an Index allocates at once.
const indexPage = 1024

// An Index maps IDs to values, in about half the memory of a Go map. Lookups are fastest in the order
// of insertion, which is the order in which a backup finds the blocks of the previous one.
//
// The zero value is empty. Not even Find is safe for concurrent use.
type Index[V any] struct {
	pages []*[indexPage]indexEntry[V]
	count uint32
	next  uint32 // the entry after the one that was last found
	// hashed is the number of entries that slots has. The later ones may include duplicates.
	hashed uint32

	seed maphash.Seed // a peer can choose IDs
	// slots is a hash table with linear probing. A slot is 0, or has 1 + the number of an entry in the
	// bits of mask. Its other bits are from the ID's hash, so that a probe rarely has to load the entry.
	slots []uint32
	mask  uint32 // len(slots) - 1
}

type indexEntry[V any] struct {
	value V // first, because an empty last field would be padded
	id    ID
}

func (x *Index[V]) entry(n uint32) *indexEntry[V] { return &x.pages[n/indexPage][n%indexPage] }

// Find returns the value of an ID, or nil. The caller may change the value.
func (x *Index[V]) Find(id ID) *V {
	if x.count == 0 {
		return nil
	}
	x.hashAdded()

	// The header and the data of small files alternate, and are looked up separately.
	for n := x.next; n < min(x.next+2, x.count); n++ {
		if e := x.entry(n); e.id == id {
			x.next = n + 1
			return &e.value
		}
	}

	slot, _ := x.slot(&id)
	if *slot == 0 {
		return nil
	}
	x.next = *slot & x.mask
	return &x.entry(x.next - 1).value
}

// Add adds an ID. If the Index has it already, its value stays.
func (x *Index[V]) Add(id ID, value V) {
	if int(x.count) == len(x.pages)*indexPage {
		x.pages = append(x.pages, new([indexPage]indexEntry[V]))
	}
	*x.entry(x.count) = indexEntry[V]{value: value, id: id}
	x.count++
}

// hashAdded adds the new entries to the hash table, and removes the duplicates among them. A backup
// starts with the IDs of all stored blocks, for which the table is thus built only once.
func (x *Index[V]) hashAdded() {
	if int(x.count) > len(x.slots)/4*3 {
		x.resetSlots()
	}

	for n := x.hashed; n < x.count; n++ {
		e := x.entry(n)
		slot, tag := x.slot(&e.id)
		if *slot != 0 {
			continue
		}

		if n != x.hashed {
			*x.entry(x.hashed) = *e
		}
		x.hashed++
		*slot = tag | x.hashed
	}
	x.count = x.hashed
}

// resetSlots replaces the hash table with an empty one that has room for all entries.
func (x *Index[V]) resetSlots() {
	size := indexPage
	for int(x.count) > size/4*3 {
		size *= 2
	}

	x.seed = maphash.MakeSeed()
	x.slots = make([]uint32, size)
	x.mask = uint32(size - 1)
	x.hashed = 0
}

// slot returns the slot that has id, or else the free one where it belongs. tag has the slot's bits
// outside the mask.
func (x *Index[V]) slot(id *ID) (slot *uint32, tag uint32) {
	hash := uint32(maphash.Bytes(x.seed, id[:]))
	tag = hash &^ x.mask
	for i := hash; ; i++ {
		slot = &x.slots[i&x.mask]
		if *slot == 0 {
			return slot, tag
		}
		if *slot&^x.mask == tag && x.entry(*slot&x.mask-1).id == *id {
			return slot, tag
		}
	}
}

// Values returns the values in the order of insertion.
func (x *Index[V]) Values() iter.Seq[V] {
	return func(yield func(V) bool) {
		x.hashAdded()
		for n := range x.count {
			if !yield(x.entry(n).value) {
				return
			}
		}
	}
}

// IDs returns the IDs in the order of insertion.
func (x *Index[V]) IDs() iter.Seq[ID] {
	return func(yield func(ID) bool) {
		x.hashAdded()
		for n := range x.count {
			if !yield(x.entry(n).id) {
				return
			}
		}
	}
}
