package pull

import "hash/fnv"

// A filter is a compact summary of the blobs that a node probably has: a version byte followed by a
// Bloom filter (Bloom, 1970) of their digests. With ten bits per blob and seven hash functions, the
// false positive rate is 1%. A false positive costs one failed request.
const (
	filterVersion = 1
	bitsPerBlob   = 10
	numHashes     = 7
)

// Filter returns a filter of digests that is at most maxSize bytes long. If maxSize is too small
// for the digests, the false positive rate rises. The filter is empty if there are no digests.
func Filter(digests []string, maxSize int) []byte {
	if len(digests) == 0 || maxSize < 2 {
		return nil
	}
	out := make([]byte, min(1+(len(digests)*bitsPerBlob+7)/8, maxSize))
	out[0] = filterVersion
	for _, d := range digests {
		for bit := range bitPositions(d, len(out)-1) {
			out[1+bit/8] |= 1 << (bit % 8)
		}
	}
	return out
}

// InFilter reports whether filter probably contains digest. It returns false for a malformed
// filter.
func InFilter(filter []byte, digest string) bool {
	if len(filter) < 2 || filter[0] != filterVersion {
		return false
	}
	for bit := range bitPositions(digest, len(filter)-1) {
		if filter[1+bit/8]&(1<<(bit%8)) == 0 {
			return false
		}
	}
	return true
}

// bitPositions yields the bits that represent digest in a filter of size bytes.
func bitPositions(digest string, size int) func(yield func(uint64) bool) {
	return func(yield func(uint64) bool) {
		h := fnv.New64a()
		_, _ = h.Write([]byte(digest))
		for i := range uint64(numHashes) {
			if !yield(mix(h.Sum64()+i) % uint64(8*size)) {
				return
			}
		}
	}
}
