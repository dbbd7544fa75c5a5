package clusterbackup

import (
	"slices"
	"testing"

	"github.com/skein-dev/skein/internal/storage/damage"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

const ledgerClaim = "shop/ledger"

// withDamage returns an edit that reports damaged data in the volume of an export.
func withDamage(report damage.Report) func([]*message) []*message {
	return func(messages []*message) []*message {
		messages[len(messages)-2].GetPartEnd().Damaged = []*skeinv1.DamagedClaim{{Claim: ledgerClaim, Report: report.Message()}}
		return messages
	}
}

func damagedFiles(paths ...string) (report damage.Report) {
	for _, path := range paths {
		report.Files = append(report.Files, damage.File{Path: path})
	}
	return report
}

func TestDamagedDataIsRecordedAndAuthenticated(t *testing.T) {
	t.Parallel()
	c := newChain(t, testBlock)
	r := c.backUpEdited(withDamage(damagedFiles("payroll")))
	if !r.HasDamagedData(ledgerClaim) || r.HasDamagedData("shop/other") || r.CountDamagedClaims() != 1 || r.Incomplete() {
		t.Errorf("got the record %+v, want a complete backup with damaged data of one claim", r)
	}

	opened, _, err := c.open(r)
	if err != nil {
		t.Fatal(err)
	}
	if got := opened.Contents.DamagedClaims(); len(got) != 1 || !got[0].Equal(damagedFiles("payroll")) {
		t.Errorf("the contents have the damage %+v", got)
	}

	r.DamagedData = nil
	if _, _, err := c.open(r); !isDamaged(err) {
		t.Errorf("without the mark: Open() = %v, want a DamagedError", err)
	}
}

func TestLastIntact(t *testing.T) {
	t.Parallel()
	c := newChain(t, testBlock)
	clean := c.backUp()
	onlyA := c.backUpEdited(withDamage(damagedFiles("a")))
	c.backUpEdited(withDamage(damage.Report{Unnamed: true}))
	both := c.backUpEdited(withDamage(damagedFiles("a", "b")))
	c.backUp() // a later backup has other versions

	for path, want := range map[string]*Record{"a": clean, "b": onlyA} {
		if got := LastIntact(c.list(), both, ledgerClaim, path); got == nil || got.ID != want.ID {
			t.Errorf("file %s: got %+v, want backup %s", path, got, want.ID)
		}
	}
	if got := LastIntact(c.list(), both, "shop/other", "a"); got != nil {
		t.Errorf("got backup %s for a claim that none has", got.ID)
	}
}

// Each Prune starts from the store alone, as that of a new leader does.
func TestPruneKeepsTheLastIntactCopyAndItsPacks(t *testing.T) {
	t.Parallel()
	c := newChain(t, 8*testBlock)
	backUp := func(edit func([]*message) []*message) string {
		c.random.Read(c.volume)
		r := c.backUpEdited(edit)
		if _, err := Prune(t.Context(), c.store, r.ID, Retention{Min: 1}); err != nil {
			t.Fatal(err)
		}
		return r.ID
	}
	expect := func(want ...string) {
		t.Helper()
		if got := sortedSet(c.restoreAll()); !slices.Equal(got, want) {
			t.Errorf("kept %q, want %q", got, want)
		}
	}

	backUp(nil)
	intact := backUp(nil)
	for range 3 {
		expect(intact, backUp(withDamage(damagedFiles("a"))))
	}
	expect(backUp(nil))
}
