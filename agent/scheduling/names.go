package scheduling

// interner assigns small, reference-counted IDs to strings.
type interner struct {
	ids  map[string]int32
	uses []int32
	free []int32
}

func newInterner() interner { return interner{ids: map[string]int32{}} }

func (n *interner) get(name string) int32 {
	id, ok := n.ids[name]
	if !ok {
		if last := len(n.free) - 1; last >= 0 {
			id = n.free[last]
			n.free = n.free[:last]
		} else {
			id = int32(len(n.uses))
			n.uses = append(n.uses, 0)
		}
		n.ids[name] = id
	}
	n.uses[id]++
	return id
}

func (n *interner) drop(name string) {
	id, ok := n.ids[name]
	if !ok {
		return
	}

	n.uses[id]--
	if n.uses[id] == 0 {
		delete(n.ids, name)
		n.free = append(n.free, id)
	}
}

func setBit(bits []uint64, i int32) []uint64 {
	for len(bits) <= int(i/64) {
		bits = append(bits, 0)
	}
	bits[i/64] |= 1 << (i % 64)
	return bits
}

func hasBit(bits []uint64, i int32) bool {
	return i >= 0 && int(i/64) < len(bits) && bits[i/64]&(1<<(i%64)) != 0
}
