// Package blocks describes a file as a sequence of content-addressed blocks. An incremental backup
// stores each block once, however many files and backups contain it.
package blocks

import (
	"crypto/hmac"
	"crypto/sha256"
	"encoding/hex"
	"hash"
)

// An ID identifies the contents of a block. It is a keyed hash, so that it can be stored without
// encryption: a reader who lacks the Key cannot test whether a block has given contents.
type ID [16]byte

func (id ID) String() string { return hex.EncodeToString(id[:]) }

// A Key is the secret from which IDs are computed. It decrypts nothing.
type Key [32]byte

// Sum returns the ID of a block.
func (k *Key) Sum(data []byte) ID { return k.NewHasher().Sum(data) }

// A Hasher computes many IDs without allocating. It is not safe for concurrent use.
type Hasher struct {
	mac hash.Hash
	sum [sha256.Size]byte
}

// NewHasher returns a Hasher for the key.
func (k *Key) NewHasher() *Hasher { return &Hasher{mac: hmac.New(sha256.New, k[:])} }

// Sum returns the ID of a block.
func (h *Hasher) Sum(data []byte) ID {
	h.mac.Reset()
	h.mac.Write(data)
	return ID(h.mac.Sum(h.sum[:0]))
}

// MaxSize is the size of the largest block, in bytes. No block is empty.
const MaxSize = 1 << 20

// A Sink receives one file. Its methods are not called concurrently.
//
// Data and order are separate, so that a producer can send the blocks of a volume that is still
// changing, and decide afterwards which of them make up the file.
type Sink interface {
	// Has reports whether the block is stored, by an earlier backup or by Put. It does no I/O.
	Has(id ID) bool
	// Put stores a block. It does not retain data. The file need not include the block.
	Put(id ID, data []byte) error
	// Append adds a stored block to the end of the file. A block can be appended more than once.
	Append(id ID, size int) error
}
