package clusterbackup

import (
	"crypto/aes"
	"crypto/cipher"
	"crypto/rand"
	"sync"

	"github.com/skein-dev/skein/internal/backup/blocks"
)

// maxChecked limits a checkedFrames to about 40 MB, which covers 128 GiB of data.
const maxChecked = 1 << 20

// A frameTag identifies the stored bytes of a frame together with its entry in the pack's table.
type frameTag [16]byte

// checkedFrames is the set of frames whose blocks have matched their IDs. A nil set stays empty.
//
// The store may return other data on a second read, so frames are recognized by their content. The
// tags are those of AES-GCM, which is several times faster than SHA-256. A constant nonce is safe,
// because neither the key nor any output leaves the process.
type checkedFrames struct {
	mac cipher.AEAD

	mu   sync.Mutex
	tags map[frameTag]struct{}
}

// RememberChecks speeds up a second read of the same parts: blocks that are unchanged since they were
// checked are not hashed again. It must be called before the first read.
func (b *Backup) RememberChecks() error {
	key := make([]byte, 16)
	_, _ = rand.Read(key) // never fails

	block, err := aes.NewCipher(key)
	if err != nil {
		return err
	}
	mac, err := cipher.NewGCM(block)
	if err != nil {
		return err
	}

	b.checked = &checkedFrames{mac: mac, tags: map[frameTag]struct{}{}}
	return nil
}

// lookUp returns the tag of a frame, and whether the set contains it.
func (c *checkedFrames) lookUp(stored []byte, refs []blocks.Ref) (tag frameTag, found bool) {
	if c == nil {
		return tag, false
	}

	entry := make([]byte, 0, len(refs)*blocks.RefSize+len(tag))
	for _, ref := range refs {
		entry = ref.AppendTo(entry)
	}
	nonce := make([]byte, c.mac.NonceSize())
	sealed := c.mac.Seal(entry[:0], nonce, entry, stored) //nolint:gosec // see checkedFrames
	tag = frameTag(sealed[len(entry):])

	c.mu.Lock()
	defer c.mu.Unlock()

	_, found = c.tags[tag]
	return tag, found
}

func (c *checkedFrames) add(tag frameTag) {
	if c == nil {
		return
	}

	c.mu.Lock()
	defer c.mu.Unlock()

	if len(c.tags) < maxChecked {
		c.tags[tag] = struct{}{}
	}
}
