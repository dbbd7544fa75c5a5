package clusterbackup

import (
	"bytes"
	"cmp"
	"context"
	"crypto/sha256"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"iter"
	"maps"
	"math/bits"
	"regexp"
	"slices"
	"sync"
	"time"

	"github.com/klauspost/compress/zstd"

	"github.com/skein-dev/skein/internal/backup/blocks"
	"github.com/skein-dev/skein/internal/backup/s3bucket"
)

// stateDir has files that only schedules use. No backup needs them, and release 0.4.0 ignores them:
//
//	catalog-HASH.json.zst   see catalog; HASH is the first half of the file's SHA-256
//	verified-HASH.json      see Verification; HASH identifies the Owner
const stateDir = "schedule-state"

const (
	catalogFormat = 1
	// maxCatalogs limits the files that are merged or deleted at once. There are several only if
	// schedules ran concurrently, or if one was interrupted.
	maxCatalogs    = 4
	maxCatalogData = 256 << 20 // bytes, after decompression
)

var (
	catalogPattern = regexp.MustCompile(`^` + stateDir + `/catalog-[0-9a-f]{32}\.json\.zst$`)

	errCatalog = errors.New("invalid catalog")
)

// A catalog caches what the records and the pack lists in a store contain, so that a schedule reads
// each of them once.
//
// It needs no lock, because it is never the authority on which backups exist. The listing is, and a
// summary counts only while its backup is listed with the same stamp. Finished backups do not
// change, so an outdated or lost catalog costs requests, but cannot hide that a pack is needed.
type catalog struct {
	backups map[string]*summary // by ID; only those in the listing
	packs   []storedPack
	numbers map[storedPack]int // indexes into packs
	written time.Time          // by the store's clock; zero if no file could be read
	changed bool               // since it was loaded
}

type storedPack struct {
	Set  string `json:"set"`
	Name string `json:"name"`
	Size int64  `json:"size"`
}

func (p storedPack) use() packUse { return packUse{name: p.Name, size: p.Size} }

func (p storedPack) path() string { return packPath(p.Set, p.Name+packSuffix) }

// A summary has the fields of a Record that retention needs, and the backup's packs.
type summary struct {
	ID         string    `json:"id"`
	Stamp      stamp     `json:"stamp"`
	Owner      Owner     `json:"owner"`
	Time       time.Time `json:"time"`
	Namespace  string    `json:"namespace,omitempty"`
	Claims     []string  `json:"claims,omitzero"`      // and host paths
	Missing    []string  `json:"missing,omitempty"`    // likewise
	Incomplete bool      `json:"incomplete,omitempty"` // or split, so retention prefers others
	Set        string    `json:"set,omitempty"`
	Packs      bitset    `json:"packs,omitempty"`   // indexes into catalog.packs
	Damaged    bool      `json:"damaged,omitempty"` // a file in the backup's directory
	// Invalid means that the record or the pack list could not be parsed, so Packs is unknown.
	Invalid bool `json:"invalid,omitempty"`

	MissingImageHashes []string `json:"missingImageHashes,omitempty"`
	DamagedData        []string `json:"damagedData,omitempty"`
}

// An Owner identifies the backups of one schedule.
type Owner struct {
	Cluster  string `json:"cluster"`
	Schedule string `json:"schedule"`
}

func (r *Record) owner() Owner { return Owner{Cluster: r.Cluster, Schedule: r.Schedule} }

// A stamp changes when a file of a backup is added, replaced or deleted.
type stamp struct {
	Modified int64 `json:"modified"` // in Unix nanoseconds
	Files    int   `json:"files"`
	Size     int64 `json:"size"`
}

func (b *Listed) stamp() stamp {
	s := stamp{Modified: b.modified.UnixNano(), Files: len(b.files)}
	for _, size := range b.files {
		s.Size += size
	}
	return s
}

func (b *Listed) hasRecord() bool {
	_, ok := b.files[recordFile]
	return ok
}

// A catalogHeader is the first JSON value in a catalog's file. The summaries follow.
type catalogHeader struct {
	Format int          `json:"format"`
	Packs  []storedPack `json:"packs"`
}

func catalogPath(data []byte) string {
	sum := sha256.Sum256(data)
	return stateDir + "/catalog-" + packName(sum[:]) + ".json.zst"
}

func newCatalog() *catalog {
	return &catalog{backups: map[string]*summary{}, numbers: map[storedPack]int{}}
}

// loadCatalog merges the newest catalogs in l. It skips those that it cannot read.
func loadCatalog(ctx context.Context, store Store, l *listing) *catalog {
	c := newCatalog()
	slices.SortFunc(l.catalogs, func(a, b Entry) int { return a.Modified.Compare(b.Modified) })
	for _, file := range l.catalogs[max(0, len(l.catalogs)-maxCatalogs):] {
		data, err := readMetadata(ctx, store, file.Name)
		if err == nil && catalogPath(data) == file.Name && c.merge(data, l) == nil {
			c.written = file.Modified
		}
	}
	c.changed = len(l.catalogs) > 1
	return c
}

// merge adds the summaries in a file that match the listing.
func (c *catalog) merge(data []byte, l *listing) error {
	z, err := zstd.NewReader(bytes.NewReader(data), zstd.WithDecoderConcurrency(1), zstd.WithDecoderMaxWindow(8<<20))
	if err != nil {
		return err
	}
	defer z.Close()

	values := json.NewDecoder(io.LimitReader(z, maxCatalogData))
	var header catalogHeader
	if values.Decode(&header) != nil || header.Format != catalogFormat {
		return errCatalog
	}
	numbers := make([]int, len(header.Packs))
	for i, p := range header.Packs {
		if !setPattern.MatchString(p.Set) || !packPattern.MatchString(p.Name) {
			return errCatalog
		}
		numbers[i] = c.number(p)
	}

	var claims []string // of the previous summary; most backups have the same
	for values.More() {
		s := &summary{}
		if err := values.Decode(s); err != nil {
			return err
		}
		if b := l.backups[s.ID]; b == nil || !b.hasRecord() || b.stamp() != s.Stamp {
			continue
		}

		var packs bitset
		for i := range s.Packs.all() {
			if i >= len(numbers) {
				return errCatalog
			}
			packs.add(numbers[i])
		}
		s.Packs = packs
		if len(claims) > 0 && slices.Equal(s.Claims, claims) {
			s.Claims = claims
		}
		claims = s.Claims
		c.backups[s.ID] = s
	}
	return nil
}

func (c *catalog) number(p storedPack) int {
	n, ok := c.numbers[p]
	if !ok {
		n = len(c.packs)
		c.numbers[p] = n
		c.packs = append(c.packs, p)
	}
	return n
}

// unread returns the finished backups that have no summary, newest first.
func (c *catalog) unread(l *listing) []*Listed {
	return slices.DeleteFunc(l.sorted(), func(b *Listed) bool { return b.removed || !b.hasRecord() || c.backups[b.ID] != nil })
}

// read summarizes backups, and also those that were invalid, because they may have been repaired.
func (c *catalog) read(ctx context.Context, store Store, l *listing, backups []*Listed) error {
	todo := map[string]*Listed{}
	for _, b := range backups {
		todo[b.ID] = b
		c.changed = true
	}
	for id, s := range c.backups {
		if s.Invalid {
			todo[id] = l.backups[id]
		}
	}

	var mu sync.Mutex
	return forEach(ctx, slices.Collect(maps.Values(todo)), func(ctx context.Context, b *Listed) error {
		s, packs, err := summarize(ctx, store, b)
		if err != nil {
			return err
		}

		mu.Lock()
		defer mu.Unlock()
		for _, p := range packs {
			s.Packs.add(c.number(storedPack{Set: s.Set, Name: p.name, Size: p.size}))
		}
		c.backups[b.ID] = s
		return nil
	})
}

// summarize reads a backup. It returns an error only if the store fails.
func summarize(ctx context.Context, store Store, b *Listed) (*summary, []packUse, error) {
	if b.Record == nil {
		if err := b.load(ctx, store); err != nil {
			return nil, nil, err
		}
	}
	r := b.Record
	if r == nil {
		return &summary{ID: b.ID, Stamp: b.stamp(), Invalid: true}, nil, nil
	}

	packs, err := readPackList(ctx, store, r)
	if err != nil && !isUnreadable(err) {
		return nil, nil, err
	}
	s := &summary{
		ID: b.ID, Stamp: b.stamp(), Owner: r.owner(), Time: r.Time, Namespace: r.Namespace,
		Claims: append(slices.Clip(r.Claims), r.Paths...), Missing: slices.Concat(r.Missing, r.MissingPaths),
		MissingImageHashes: r.MissingImageHashes, Incomplete: r.Incomplete() || len(r.Projects.Split) > 0, Damaged: b.checkSizes() != nil || err != nil, Invalid: err != nil,
		DamagedData: r.DamagedData,
	}
	if r.Packs != nil {
		s.Set = r.Packs.Set
	}
	return s, packs, nil
}

// needed returns the packs of the backups that match.
func (c *catalog) needed(match func(*summary) bool) (packs []storedPack) {
	var union bitset
	for _, s := range c.backups {
		if match(s) {
			union.addAll(s.Packs)
		}
	}
	for i := range union.all() {
		packs = append(packs, c.packs[i])
	}
	return packs
}

// damaged returns the IDs of an owner's backups with a file or a pack that is missing, has the wrong
// size or is marked as damaged.
func (c *catalog) damaged(l *listing, owner Owner) map[string]bool {
	var bad bitset
	for i, p := range c.packs {
		if l.packProblem(p.Set, p.use()) != "" {
			bad.add(i)
		}
	}

	ids := map[string]bool{}
	for id, s := range c.backups {
		if s.Owner == owner && (s.Damaged || s.Packs.overlaps(bad)) {
			ids[id] = true
		}
	}
	return ids
}

// countRemaining returns how many of the damaged backups still exist. A listing is not atomic, so a
// backup that is deleted meanwhile appears to be damaged.
func countRemaining(ctx context.Context, store Store, ids map[string]bool) (n int, _ error) {
	if len(ids) == 0 {
		return 0, nil
	}
	l, err := scan(ctx, store)
	if err != nil {
		return 0, err
	}
	for id := range ids {
		if b := l.backups[id]; b != nil && b.hasRecord() {
			n++
		}
	}
	return n, nil
}

// save replaces the catalogs in l. It writes a new file, and does not overwrite one, so that no
// versions accumulate in a versioned bucket, and a concurrent schedule's catalog is not lost.
func (c *catalog) save(ctx context.Context, store Store, l *listing) error {
	if !c.changed {
		return nil
	}
	data, err := c.encode()
	if err != nil {
		return err
	}
	path := catalogPath(data)
	if err := store.Put(ctx, path, bytes.NewReader(data), int64(len(data))); err != nil {
		return fmt.Errorf("write %s: %w", path, err)
	}

	for _, old := range l.catalogs[:min(len(l.catalogs), maxCatalogs)] {
		if old.Name == path {
			continue
		}
		if err := store.Remove(ctx, old.Name); err != nil && !errors.Is(err, s3bucket.ErrLocked) {
			return fmt.Errorf("remove %s: %w", old.Name, err)
		}
	}
	return nil
}

// encode omits the packs that no backup needs.
func (c *catalog) encode() ([]byte, error) {
	header := catalogHeader{Format: catalogFormat, Packs: c.needed(func(*summary) bool { return true })}
	numbers := make([]int, len(c.packs))
	for i, p := range header.Packs {
		numbers[c.numbers[p]] = i
	}

	var data bytes.Buffer
	z, err := blocks.NewEncoder(&data)
	if err != nil {
		return nil, err
	}
	values := json.NewEncoder(z)
	err = values.Encode(header)
	for _, id := range slices.Sorted(maps.Keys(c.backups)) {
		s := *c.backups[id]
		s.Packs = nil
		for i := range c.backups[id].Packs.all() {
			s.Packs.add(numbers[i])
		}
		err = cmp.Or(err, values.Encode(s))
	}
	err = cmp.Or(err, z.Close())
	return data.Bytes(), err
}

// A bitset is a set of small numbers.
type bitset []byte

func (s *bitset) grow(length int) {
	if length > len(*s) {
		*s = append(*s, make([]byte, length-len(*s))...)
	}
}

func (s *bitset) add(n int) {
	s.grow(n/8 + 1)
	(*s)[n/8] |= 1 << (n % 8)
}

func (s *bitset) addAll(other bitset) {
	s.grow(len(other))
	for i, b := range other {
		(*s)[i] |= b
	}
}

func (s *bitset) overlaps(other bitset) bool {
	for i := range min(len(*s), len(other)) {
		if (*s)[i]&other[i] != 0 {
			return true
		}
	}
	return false
}

func (s *bitset) all() iter.Seq[int] {
	return func(yield func(int) bool) {
		for i, b := range *s {
			for ; b != 0; b &= b - 1 {
				if !yield(8*i + bits.TrailingZeros8(b)) {
					return
				}
			}
		}
	}
}
