// Package boltfile reads a small bbolt database that may be damaged. The bbolt library maps the file
// into memory and trusts its pages, so damage makes it panic, fault or overwrite pages in use.
//
// Only the structure is verified, because bbolt has no checksums for keys and values.
package boltfile

import (
	"bytes"
	"encoding/binary"
	"errors"
	"fmt"
	"hash/fnv"
)

// A DB is the content of a database without nested buckets.
type DB struct {
	Buckets map[string]map[string][]byte
	// LostMeta is set if one of the two meta pages is invalid. Like bbolt, Parse then uses the
	// other, which may lack the last transaction.
	LostMeta bool
}

const (
	magic   = 0xed0cdaed
	version = 2

	minPageSize = 1 << 10
	maxPageSize = 64 << 10

	pageHeaderSize   = 16
	metaSize         = 64
	elementSize      = 16
	bucketHeaderSize = 16

	branchPage   = 0x01
	leafPage     = 0x02
	freelistPage = 0x10

	bucketFlag = 1
)

var order = binary.NativeEndian

type meta struct {
	pageSize, root, freelist, pages, transaction uint64
}

// parseMeta returns the meta page at an offset, if it is valid.
func parseMeta(data []byte, offset uint64) (m meta, ok bool) {
	if offset+pageHeaderSize+metaSize > uint64(len(data)) {
		return m, false
	}
	b := data[offset+pageHeaderSize:]
	sum := fnv.New64a()
	sum.Write(b[:metaSize-8])
	if order.Uint32(b) != magic || order.Uint32(b[4:]) != version || order.Uint64(b[metaSize-8:]) != sum.Sum64() {
		return m, false
	}

	m = meta{
		pageSize: uint64(order.Uint32(b[8:])), root: order.Uint64(b[16:]), freelist: order.Uint64(b[32:]),
		pages: order.Uint64(b[40:]), transaction: order.Uint64(b[48:]),
	}
	return m, minPageSize <= m.pageSize && m.pageSize <= maxPageSize
}

// Parse returns the content of a database file. The values refer to data.
func Parse(data []byte) (*DB, error) {
	current, hasFirst := parseMeta(data, 0)
	hasSecond := false
	for size := uint64(minPageSize); size <= maxPageSize && !hasSecond; size *= 2 {
		second, ok := parseMeta(data, size)
		hasSecond = ok && second.pageSize == size
		if hasSecond && (!hasFirst || second.transaction > current.transaction) {
			current = second
		}
	}
	if !hasFirst && !hasSecond {
		return nil, errors.New("no valid meta page")
	}

	p := &parser{meta: current, data: data, claimed: map[uint64]bool{0: true, 1: true}}
	db := &DB{Buckets: map[string]map[string][]byte{}, LostMeta: !hasFirst || !hasSecond}
	err := p.walk(p.root, bucketFlag, func(name, header []byte) (err error) {
		db.Buckets[string(name)], err = p.bucket(header)
		return err
	})
	if err != nil {
		return nil, err
	}
	return db, p.checkFreelist()
}

type parser struct {
	meta
	data    []byte
	claimed map[uint64]bool // pages that are in use or free
}

func (p *parser) claim(id uint64) error {
	if id >= p.pages || p.claimed[id] {
		return fmt.Errorf("invalid reference to page %d", id)
	}
	p.claimed[id] = true
	return nil
}

// page claims a page and returns it together with its overflow pages.
func (p *parser) page(id uint64) ([]byte, error) {
	inFile := uint64(len(p.data)) / p.pageSize
	if id >= inFile {
		return nil, fmt.Errorf("page %d is beyond the end of the file", id)
	}
	page := p.data[id*p.pageSize:]
	count := 1 + uint64(order.Uint32(page[12:]))
	if order.Uint64(page) != id || id+count > inFile {
		return nil, fmt.Errorf("page %d has an invalid header", id)
	}

	for i := range count {
		if err := p.claim(id + i); err != nil {
			return nil, err
		}
	}
	return page[:count*p.pageSize], nil
}

func (p *parser) bucket(header []byte) (map[string][]byte, error) {
	if len(header) < bucketHeaderSize {
		return nil, errors.New("invalid bucket header")
	}
	values := map[string][]byte{}
	visit := func(key, value []byte) error {
		values[string(key)] = value
		return nil
	}

	if root := order.Uint64(header); root != 0 {
		return values, p.walk(root, 0, visit)
	}
	return values, walkLeaf(header[bucketHeaderSize:], 0, visit)
}

// walk visits the elements of a tree, all of which must have the given flags.
func (p *parser) walk(id uint64, flags uint32, visit func(key, value []byte) error) error {
	page, err := p.page(id)
	if err != nil {
		return err
	}
	if order.Uint16(page[8:]) != branchPage {
		return walkLeaf(page, flags, visit)
	}

	count, err := countElements(page, branchPage, elementSize)
	if err != nil {
		return err
	}
	for i := range count {
		element := page[pageHeaderSize+i*elementSize:]
		if err := p.walk(order.Uint64(element[8:]), flags, visit); err != nil {
			return err
		}
	}
	return nil
}

func walkLeaf(page []byte, flags uint32, visit func(key, value []byte) error) error {
	count, err := countElements(page, leafPage, elementSize)
	if err != nil {
		return err
	}

	var previous []byte
	next := uint64(pageHeaderSize + count*elementSize) // keys and values follow without gaps
	for i := range count {
		at := pageHeaderSize + i*elementSize
		element := page[at:]
		keyStart := uint64(at) + uint64(order.Uint32(element[4:]))
		keyEnd := keyStart + uint64(order.Uint32(element[8:]))
		valueEnd := keyEnd + uint64(order.Uint32(element[12:]))
		if order.Uint32(element) != flags || keyStart != next || valueEnd > uint64(len(page)) {
			return errors.New("a page has an invalid element")
		}

		key := page[keyStart:keyEnd]
		if bytes.Compare(key, previous) <= 0 {
			return errors.New("the keys of a page are out of order")
		}
		if err := visit(key, page[keyEnd:valueEnd]); err != nil {
			return err
		}
		previous = key
		next = valueEnd
	}
	return nil
}

// countElements returns the number of elements in a page of the given type.
func countElements(page []byte, pageType uint16, size int) (int, error) {
	if len(page) < pageHeaderSize || order.Uint16(page[8:]) != pageType {
		return 0, errors.New("a page has the wrong type")
	}
	count := int(order.Uint16(page[10:]))
	if pageHeaderSize+count*size > len(page) {
		return 0, errors.New("a page has too many elements")
	}
	return count, nil
}

// checkFreelist verifies that no page is both free and in use.
func (p *parser) checkFreelist() error {
	const idSize = 8
	page, err := p.page(p.freelist)
	if err != nil {
		return err
	}
	count, err := countElements(page, freelistPage, idSize)
	if err != nil {
		return err
	}

	for i := range count {
		if err := p.claim(order.Uint64(page[pageHeaderSize+i*idSize:])); err != nil {
			return err
		}
	}
	return nil
}
