package clusterbackup

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"slices"
	"strings"
	"time"
)

// ErrUnfinished reports a backup without a record: it was interrupted, or is still being written.
var ErrUnfinished = errors.New("it was interrupted or is still being written")

// Listed describes a backup found in a Store.
type Listed struct {
	ID     string
	Record *Record // nil if it is missing or invalid
	// Err is nil if the backup is finished and all of its files exist with the right size. Such a
	// backup is intact, but may be incomplete; see Record.Incomplete.
	Err error

	// Marked means that the only problem is a pack that failed an earlier Check. The parts that do
	// not need the pack can be read, and the pack may have been repaired.
	Marked bool

	files    map[string]int64 // sizes by file name
	modified time.Time        // modification time of the newest file
	removed  bool
}

// Running reports whether an incremental backup appears to be in progress.
func (b *Listed) Running(now time.Time) bool {
	_, finished := b.files[recordFile]
	_, leased := b.files[runningFile]
	return leased && !finished && now.Sub(b.modified) < leaseDuration
}

// A listing has the files of a store.
type listing struct {
	backups map[string]*Listed
	sets    map[string]map[string]Entry // by set and file name

	catalogs []Entry
}

// scan lists a store. It reads no file.
func scan(ctx context.Context, store Store) (*listing, error) {
	entries, err := store.List(ctx)
	if err != nil {
		return nil, err
	}
	l := &listing{backups: map[string]*Listed{}, sets: map[string]map[string]Entry{}}
	for _, e := range entries {
		rest, inSet := strings.CutPrefix(e.Name, packsDir+"/")
		dir, name, _ := strings.Cut(rest, "/")
		switch {
		case name == "" || strings.Contains(name, "/"):
		case catalogPattern.MatchString(e.Name):
			l.catalogs = append(l.catalogs, e)
		case inSet && setPattern.MatchString(dir):
			if l.sets[dir] == nil {
				l.sets[dir] = map[string]Entry{}
			}
			l.sets[dir][name] = e
		case !inSet && IsID(dir):
			if l.backups[dir] == nil {
				l.backups[dir] = &Listed{ID: dir, files: map[string]int64{}}
			}
			b := l.backups[dir]
			b.files[name] = e.Size
			if e.Modified.After(b.modified) {
				b.modified = e.Modified
			}
		}
	}
	return l, nil
}

// scanRecords lists a store and reads the records.
func scanRecords(ctx context.Context, store Store) (*listing, error) {
	l, err := scan(ctx, store)
	if err != nil {
		return nil, err
	}
	return l, forEach(ctx, l.sorted(), func(ctx context.Context, b *Listed) error { return b.load(ctx, store) })
}

func (l *listing) sorted() []*Listed { return slices.SortedFunc(maps.Values(l.backups), newestFirst) }

// List returns the backups in a store, newest first, including unfinished and damaged ones.
func List(ctx context.Context, store Store) ([]*Listed, error) {
	l, err := scanRecords(ctx, store)
	if err != nil {
		return nil, err
	}
	all := l.sorted()
	if err := forEach(ctx, all, func(ctx context.Context, b *Listed) error { return l.checkPacks(ctx, store, b) }); err != nil {
		return nil, err
	}
	return all, nil
}

// LastWith returns the newest intact backup of a cluster that has the data of a claim, or nil. all
// is a result of List, and claim is NAMESPACE/NAME. An empty cluster matches every cluster. The
// records of releases up to 0.4.0 list no claims, so their backups never match.
func LastWith(all []*Listed, cluster, claim string) *Listed {
	for _, b := range all {
		if b.Err == nil && (cluster == "" || b.Record.Cluster == cluster) && slices.Contains(b.Record.Claims, b.Record.HashClaim(claim)) {
			return b
		}
	}
	return nil
}

// checkPacks sets b.Err if a pack is missing, has the wrong size or is marked as damaged.
func (l *listing) checkPacks(ctx context.Context, store Store, b *Listed) error {
	if b.Err != nil {
		return nil //nolint:nilerr // b.Err is a result
	}
	packs, err := readPackList(ctx, store, b.Record)
	if isUnreadable(err) {
		b.Err = err
		return nil
	}
	var problems []string
	marked := true
	for _, p := range packs {
		if problem := l.packProblem(b.Record.Packs.Set, p); problem != "" {
			problems = append(problems, problem)
			marked = marked && l.sets[b.Record.Packs.Set][p.name+packSuffix].Size == p.size
		}
	}
	if len(problems) > 0 {
		b.Err = damagedPacks(b.ID, problems)
		b.Marked = marked
	}
	return err
}

// packProblem describes what is wrong with a pack, or returns "".
func (l *listing) packProblem(set string, p packUse) string {
	path := packPath(set, p.name+packSuffix)
	e, ok := l.sets[set][p.name+packSuffix]
	switch _, marked := l.sets[set][p.name+damagedSuffix]; {
	case !ok:
		return path + " is missing"
	case e.Size != p.size:
		return fmt.Sprintf("%s has %d bytes instead of %d", path, e.Size, p.size)
	case marked:
		return path + " did not match its checksum when it was last verified"
	}
	return ""
}

func damagedPacks(id string, problems []string) error {
	const named = 3
	if len(problems) > named {
		problems = append(problems[:named:named], fmt.Sprintf("%d more packs are missing or damaged", len(problems)-named))
	}
	return damaged(id, "%s", strings.Join(problems, "; "))
}

func newestFirst(a, b *Listed) int {
	second := func(l *Listed) string { return l.ID[:strings.LastIndexByte(l.ID, '-')] }
	started := func(l *Listed) time.Time {
		if l.Record == nil {
			return l.modified
		}
		return l.Record.Time
	}
	return cmp.Or(strings.Compare(second(b), second(a)), started(b).Compare(started(a)), strings.Compare(b.ID, a.ID))
}

// load sets b.Record and b.Err. It returns an error only if the store fails; problems with the
// backup itself go in b.Err.
func (b *Listed) load(ctx context.Context, store Store) error {
	var data []byte
	err := fs.ErrNotExist
	if _, ok := b.files[recordFile]; ok {
		data, err = readMetadata(ctx, store, b.ID+"/"+recordFile)
	}
	if errors.Is(err, fs.ErrNotExist) { // possibly removed since the listing
		b.Err = fmt.Errorf("backup %s is unfinished: %w", b.ID, ErrUnfinished)
		return nil
	}
	if err != nil {
		return err
	}

	b.Record, b.Err = parseRecord(b.ID, data)
	if b.Record != nil {
		b.Err = b.checkSizes()
	}
	return nil
}

func (b *Listed) checkSizes() error {
	for _, f := range b.Record.Files {
		switch size, ok := b.files[f.Name]; {
		case !ok:
			return damaged(b.ID, "%s is missing", f.Name)
		case size != f.Size:
			return damaged(b.ID, "%s has %d bytes instead of %d", f.Name, size, f.Size)
		}
	}
	return nil
}
