package clusterbackup

import (
	"context"
	"errors"
	"io/fs"
	"maps"
	"slices"
	"strings"
	"sync"
	"time"
)

// Packs are immutable, and the writer cannot decrypt them, so they cannot be compacted. Instead, a
// backup ignores the packs that are not worth keeping, and stores their remaining blocks again. The
// ignored packs are deleted with the last backup that needs them.
const (
	// A pack is ignored if the previous backup needed less than this share of it. The packs of a
	// backup therefore take at most about three times the size of its data, and at most one byte is
	// stored again for every two that have changed.
	minLivePercent = 33
	// Small packs are ignored, and thereby merged, if the previous backup needed more than
	// maxSmallPacks of them. A pack is small if it has less than 1/smallPackRatio of the full size.
	maxSmallPacks  = 32
	smallPackRatio = 8
)

// maxBaselineReads limits the records that a scheduled backup reads in search of its baseline. It
// applies separately to the schedule's own backups and to others.
const maxBaselineReads = 3

// A baseline describes the backup that a new one continues. It is zero if there is none.
type baseline struct {
	packs    []packUse
	finished time.Time // by the store's clock
	// earlier is set if that backup is incomplete. It has the packs of the last complete one, so that a
	// volume is not stored again in full when its node returns.
	earlier []packUse
}

// findBaseline returns the newest backup of the set and a namespace, or else the newest of the set.
func (w *packWriter) findBaseline(ctx context.Context, l *listing, namespace string) (baseline, error) {
	var base baseline
	matched := false // base has the namespace
	isUseful := func(set, other string, incomplete bool) bool {
		if matched && incomplete {
			return false
		}
		return set == w.set.name && (other == namespace || base.finished.IsZero())
	}

	known := loadCatalog(ctx, w.store, l)
	reads := map[bool]int{} // by whether the backup is the schedule's own
	for _, b := range slices.SortedFunc(maps.Values(l.backups), func(a, b *Listed) int { return b.modified.Compare(a.modified) }) {
		if _, ok := b.files[packsFile]; !ok || !b.hasRecord() {
			continue
		}
		s := known.backups[b.ID]
		if s != nil && (s.Damaged || !isUseful(s.Set, s.Namespace, s.Incomplete)) {
			continue
		}
		if s == nil && w.scheduled {
			own := sameSuffix(b.ID, w.id)
			reads[own]++
			if reads[own] > maxBaselineReads {
				continue
			}
		}

		if err := b.load(ctx, w.store); err != nil {
			return base, err
		}
		r := b.Record
		if b.Err != nil || r.Packs == nil || !isUseful(r.Packs.Set, r.Namespace, r.Incomplete()) {
			continue
		}
		packs, err := readPackList(ctx, w.store, r)
		if isUnreadable(err) {
			continue
		}
		if err != nil {
			return base, err
		}

		if matched {
			base.earlier = packs
			break
		}
		base = baseline{packs: packs, finished: b.modified}
		matched = r.Namespace == namespace
		if matched && !r.Incomplete() {
			break
		}
	}
	return base, nil
}

// isUnreadable reports whether err is about a damaged or missing file, and not about the store.
func isUnreadable(err error) bool {
	return errors.As(err, new(*DamagedError)) || errors.Is(err, fs.ErrNotExist)
}

// reusable returns the names of the packs whose blocks need not be stored again. kept are packs of
// the baseline. newer were written since, typically by a backup that was interrupted. Packs that
// only older backups need are left out, so that the writer's memory does not grow with the history.
func (base baseline) reusable(files map[string]Entry, packSize int64) (kept, newer []string) {
	small := 0
	listed := map[string]bool{}
	for _, p := range base.packs {
		listed[p.name] = true
		if p.size < packSize/smallPackRatio {
			small++
		}
	}
	for _, p := range base.packs {
		if p.percent >= minLivePercent && (small <= maxSmallPacks || p.size >= packSize/smallPackRatio) {
			kept = append(kept, p.name)
		}
	}
	for file, e := range files {
		if name, ok := strings.CutSuffix(file, packSuffix); ok && packPattern.MatchString(name) && !listed[name] && !e.Modified.Before(base.finished) {
			newer = append(newer, name)
		}
	}
	return kept, newer
}

// reusableEarlier returns the names of the packs in base.earlier that are worth keeping, except
// those in taken, which is sorted.
func (base baseline) reusableEarlier(taken []string) (names []string) {
	for _, p := range base.earlier {
		if _, ok := slices.BinarySearch(taken, p.name); !ok && p.percent >= minLivePercent {
			names = append(names, p.name)
		}
	}
	return names
}

// loadKnown adds the blocks of the reusable packs to the writer.
func (w *packWriter) loadKnown(ctx context.Context, l *listing, namespace string) error {
	base, err := w.findBaseline(ctx, l, namespace)
	if err != nil {
		return err
	}
	files := l.sets[w.set.name]
	kept, newer := base.reusable(files, w.packSize)
	earlier := base.reusableEarlier(slices.Sorted(slices.Values(slices.Concat(kept, newer))))
	var mu sync.Mutex
	for _, names := range [][]string{kept, newer, earlier} { // the first pack with a block is used
		err := forEachSmall(ctx, w.store, names, func(ctx context.Context, name string) error {
			frames, err := w.readIndex(ctx, files, name, base.finished)
			if len(frames) > 0 {
				mu.Lock()
				defer mu.Unlock()
				w.addKnown(name, files[name+packSuffix].Size, frames)
			}
			return err
		})
		if err != nil {
			return err
		}
	}
	return nil
}

// readIndex returns the frames of a pack, or nil if the pack or its index is missing or damaged.
func (w *packWriter) readIndex(ctx context.Context, files map[string]Entry, name string, since time.Time) ([]frame, error) {
	pack, hasPack := files[name+packSuffix]
	index, hasIndex := files[name+indexSuffix]
	if _, marked := files[name+damagedSuffix]; marked || !hasPack || !hasIndex {
		return nil, nil
	}
	data, ok, err := w.set.readSealed(ctx, w.store, packPath(w.set.name, name+indexSuffix))
	if !ok {
		return nil, err
	}
	size, frames, invalid := parseIndex(data)
	intact := invalid == nil && size == pack.Size
	if intact && pack.Modified.After(index.Modified) && pack.Modified.After(since) { // overwritten or copied
		intact, err = matchesName(ctx, w.store, w.set.name, name)
	}
	if !intact {
		return nil, err
	}
	return frames, nil
}

func (w *packWriter) addKnown(name string, size int64, frames []frame) {
	number := uint32(len(w.packs))
	w.packs = append(w.packs, packState{name: name, size: size, data: frames[len(frames)-1].dataEnd})
	for _, f := range frames {
		offset := uint32(f.data)
		for _, ref := range f.blocks {
			w.known.Add(ref.ID, location{pack: number, offset: offset, size: uint32(ref.Size)})
			offset += uint32(ref.Size)
		}
	}
}
