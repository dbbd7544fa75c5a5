package clusterbackup

import (
	"cmp"
	"slices"
	"strings"
	"time"
)

// DefaultMinBackups is the Retention.Min of a schedule that sets none.
const DefaultMinBackups = 3

// A Retention selects the backups that a schedule keeps. A backup is kept if any rule keeps it.
type Retention struct {
	Keep time.Duration // how long every backup is kept
	// These tiers are how long the first backup of each hour, day and month in UTC is kept.
	Hourly, Daily, Monthly time.Duration
	Min                    int // the number of newest backups that are kept at any age
}

// A candidate describes a backup of one schedule.
type candidate struct {
	id      string
	started time.Time // by the leader's clock
	stored  time.Time // by the store's clock
	claims  []string  // hashes; nil if the record is too old to list them
	missing []string

	missingImages []string // see Record.MissingImageHashes
	damagedData   []string // see Record.DamagedData

	incomplete bool // claims or images are missing
	damaged    bool
	unread     bool // only the ID and the times are known
}

func (b *candidate) good() bool { return !b.unread && !b.damaged && !b.incomplete }

// has reports whether a backup may have the data of a claim. Releases that listed no claims saved
// either all of them or none.
func (b *candidate) has(claim string) bool {
	if b.claims == nil {
		return !slices.Contains(b.missing, claim)
	}
	return slices.Contains(b.claims, claim)
}

// An item is a claim, a pushed image, or the intact version of an entry in Record.DamagedData. One of the
// fields is set.
type item struct{ claim, image, intact string }

// hasItem is like has, for any item. A backup names only the images that it lacks, and the files that are
// damaged.
func (b *candidate) hasItem(it item) bool {
	if it.image != "" {
		return !slices.Contains(b.missingImages, it.image)
	}
	if it.intact != "" {
		return b.has(claimOfDamage(it.intact)) && !slices.Contains(b.damagedData, it.intact)
	}
	return b.has(it.claim)
}

// age returns how much older b is than latest. It trusts the clock that shows less, so that one
// wrong clock cannot expire a backup early.
func (b *candidate) age(latest *candidate) time.Duration {
	byStore := latest.stored.Sub(b.stored)
	byLeader := latest.started.Sub(b.started)
	if byLeader < 0 { // the leader's clock is or was wrong, and must not keep b forever
		return byStore
	}
	return min(byStore, byLeader)
}

// expired returns the IDs of the backups that r does not keep. backups includes latest.
//
// The selection is stable: a rule that does not keep a backup now does not need it later.
func (r Retention) expired(backups []*candidate, latest *candidate) map[string]bool {
	kept := map[*candidate]bool{latest: true}
	for _, b := range backups {
		if b.unread || b.age(latest) <= r.Keep {
			kept[b] = true
		}
	}

	for _, t := range r.tiers() {
		for _, b := range t.representatives(backups) {
			if b.age(latest) <= t.keep {
				kept[b] = true
			}
		}
	}

	// The two orders differ only if a clock was wrong.
	orders := [][]*candidate{
		upTo(latest, backups, func(b *candidate) time.Time { return b.started }),
		upTo(latest, backups, func(b *candidate) time.Time { return b.stored }),
	}
	for _, order := range orders {
		for _, b := range newestOf(order, r.Min) {
			kept[b] = true
		}
	}
	for _, b := range slices.Concat(lastCopies(orders[0], kept), lastCopies(orders[1], kept)) {
		kept[b] = true
	}

	expired := map[string]bool{}
	for _, b := range backups {
		if !kept[b] {
			expired[b.id] = true
		}
	}
	return expired
}

type tier struct {
	keep   time.Duration
	layout string        // formats the times of one period alike
	length time.Duration // of a period
}

func (r Retention) tiers() []tier {
	const day = 24 * time.Hour
	all := []tier{{r.Hourly, "2006-01-02 15", time.Hour}, {r.Daily, time.DateOnly, day}, {r.Monthly, "2006-01", 30 * day}}
	return slices.DeleteFunc(all, func(t tier) bool { return t.keep <= 0 })
}

// representatives returns the first good backup of each period. For a period that has none, it
// returns the first backup with each kind of defect.
func (t tier) representatives(backups []*candidate) (out []*candidate) {
	// Backups share a period only if the two clocks differed by about the same amount. A backup with
	// a wrong time therefore displaces none with the right time.
	type period struct {
		name string
		skew time.Duration
	}
	type slot struct {
		period
		damaged, incomplete bool
	}
	first := map[slot]*candidate{}
	for _, b := range backups {
		p := period{name: b.started.UTC().Format(t.layout), skew: b.stored.Sub(b.started).Round(t.length)}
		s := slot{period: p, damaged: b.damaged, incomplete: b.incomplete}
		if !b.unread && (first[s] == nil || b.started.Before(first[s].started)) {
			first[s] = b
		}
	}

	for s, b := range first {
		if b.good() || first[slot{period: s.period}] == nil {
			out = append(out, b)
		}
	}
	return out
}

// upTo returns the backups that are not later than latest by a clock, newest first.
func upTo(latest *candidate, backups []*candidate, clock func(*candidate) time.Time) []*candidate {
	order := slices.DeleteFunc(slices.Clone(backups), func(b *candidate) bool { return clock(b).After(clock(latest)) })
	slices.SortFunc(order, func(a, b *candidate) int { return cmp.Or(clock(b).Compare(clock(a)), strings.Compare(b.id, a.id)) })
	return order
}

// newestOf returns the first n backups, and the first n good ones.
func newestOf(order []*candidate, n int) (out []*candidate) {
	good := 0
	for i, b := range order {
		if i < n || b.good() && good < n {
			out = append(out, b)
		}
		if b.good() {
			good++
		}
	}
	return out
}

// lastCopies returns, for each item that a kept backup is missing, the last earlier backup with
// that item. An item that was deleted is not missing, so its last copy expires after the last
// backup that failed to save it. order is newest first.
func lastCopies(order []*candidate, kept map[*candidate]bool) (out []*candidate) {
	needed := map[item]bool{}
	needAll := false // an unread backup may be missing any item
	for _, b := range order {
		if b.unread {
			needAll = true
			continue
		}

		isCopy := needAll
		for it := range needed {
			if !b.hasItem(it) {
				continue
			}
			isCopy = true
			if !b.damaged {
				delete(needed, it)
			}
		}
		if isCopy {
			out = append(out, b)
		}

		needAll = needAll && !b.good()
		if kept[b] {
			for _, claim := range b.missing {
				needed[item{claim: claim}] = true
			}
			for _, image := range b.missingImages {
				needed[item{image: image}] = true
			}
		}

		// A last copy counts too, because a damaged file may have been renamed since.
		if kept[b] || isCopy {
			for _, entry := range b.damagedData {
				needed[item{intact: entry}] = true
			}
		}
	}
	return out
}
