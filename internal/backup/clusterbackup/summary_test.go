package clusterbackup

import (
	"encoding/json"
	"errors"
	"slices"
	"strings"
	"testing"

	"filippo.io/age"
	"github.com/google/go-cmp/cmp"

	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

func missingMessage(m *skeinv1.ExportMissing) *message {
	return &message{Message: &skeinv1.ExportClusterResponse_Missing{Missing: m}}
}

func abortMessage() *message {
	return &message{Message: &skeinv1.ExportClusterResponse_PartAbort{PartAbort: true}}
}

func lostClaims(claims ...string) *message {
	return missingMessage(&skeinv1.ExportMissing{Namespace: "shop", Claims: claims, Reason: "node n3 is lost", Hint: "start n3"})
}

// volumeStart returns the index of the message that starts the volume's part. That part is followed
// only by the last message.
func volumeStart(messages []*message) int {
	return slices.IndexFunc(messages, func(m *message) bool {
		return m.GetPart().GetKind() == skeinv1.ExportPartKind_EXPORT_PART_KIND_VOLUMES
	})
}

// beforeDone returns an edit that inserts messages at the end of an export.
func beforeDone(more ...*message) func([]*message) []*message {
	return func(messages []*message) []*message { return slices.Insert(messages, len(messages)-1, more...) }
}

func (c *chain) tryEdited(edit func([]*message) []*message) (*Record, error) {
	w, err := c.begin(c.store)
	if err != nil {
		return nil, err
	}
	return c.export(w, edit)
}

// backUpEdited creates a backup from an edited export, and returns its record as it is listed.
func (c *chain) backUpEdited(edit func([]*message) []*message) *Record {
	c.t.Helper()
	if _, err := c.tryEdited(edit); err != nil {
		c.t.Fatalf("back up: %v", err)
	}
	newest := c.list()[0]
	if newest.Err != nil {
		c.t.Fatalf("the backup is not intact: %v", newest.Err)
	}
	return newest.Record
}

// markAll edits an export so that it sets every field that describes the contents.
func markAll(messages []*message) []*message {
	start := messages[0].GetStart()
	start.RestoredFrom = []string{"c0", "", "not\nan ID"}
	start.HostPaths = []string{"/srv of pod shop/p"}
	messages[len(messages)-2].GetPartEnd().Unfrozen = true
	image := missingMessage(&skeinv1.ExportMissing{Image: "storefront:1", Reason: "no node has it"})
	return beforeDone(lostClaims("wal", "data"), image)(messages)
}

func TestIncompleteBackupKeepsTheRest(t *testing.T) {
	t.Parallel()
	c := newChain(t, 4*testBlock)
	complete := c.backUp()
	r := c.backUpEdited(markAll)

	want := *r
	want.Format = formatIncomplete
	want.Claims = r.HashClaims([]string{"shop/ledger"})
	want.Missing = r.HashClaims([]string{"shop/data", "shop/wal"})
	want.MissingImages = 1
	want.MissingImageHashes = []string{r.hash("storefront:1")}
	want.Unfrozen = want.Claims
	want.RestoredFrom = []string{"c0"}
	if diff := cmp.Diff(&want, r); diff != "" {
		t.Errorf("record (-want +got):\n%s", diff)
	}
	if complete.Format != formatIncremental || complete.Incomplete() {
		t.Errorf("the complete backup has the record %+v, want one that release 0.4.0 can read", complete)
	}
	stored := string(c.mem.files[r.ID+"/"+recordFile].data)
	for _, word := range []string{"shop/", "ledger", "wal", "storefront", "is lost"} {
		if strings.Contains(stored, word) {
			t.Errorf("the record reveals %q:\n%s", word, stored)
		}
	}

	b, part, err := c.open(r)
	if err != nil {
		t.Fatal(err)
	}
	wantContents := b.Contents
	wantContents.Missing = []MissingData{{Namespace: "shop", Claims: []string{"wal", "data"}, Reason: "node n3 is lost", Hint: "start n3"}}
	wantContents.MissingImages = []MissingImage{{Image: "storefront:1", Reason: "no node has it"}}
	wantContents.HostPaths = []string{"/srv of pod shop/p"}
	if diff := cmp.Diff(wantContents, b.Contents); diff != "" || !part.Unfrozen {
		t.Errorf("Unfrozen = %v, want true; contents (-want +got):\n%s", part.Unfrozen, diff)
	}

	if err := errors.Join(c.remove(c.store, complete.ID), c.restore(r)); err != nil {
		t.Errorf("restore after the complete backup was deleted: %v", err)
	}
}

func TestMissingImageMakesBackupIncomplete(t *testing.T) {
	t.Parallel()
	r := newChain(t, testBlock).backUpEdited(beforeDone(missingMessage(&skeinv1.ExportMissing{Image: "storefront:1"})))
	if !r.Incomplete() || r.Format != formatIncomplete {
		t.Errorf("record = %+v, want an incomplete backup", r)
	}
}

func TestSelfContainedBackupListsItsClaims(t *testing.T) {
	f := newFixture(t)
	messages := export("c1", "layer")
	messages[volumeStart(messages)+3].GetPartEnd().Unfrozen = true
	r := f.create(messages)
	want := r.HashClaims([]string{"shop/ledger", "shop/wal"})
	if r.Format != 1 || !slices.Equal(r.Claims, want) || !slices.Equal(r.Unfrozen, want) {
		t.Errorf("record = %+v, want format 1 and the unfrozen claims %v", r, want)
	}
}

func TestBackupWithoutVolumesListsNoClaims(t *testing.T) {
	t.Parallel()
	r := newChain(t, testBlock).backUpEdited(func(messages []*message) []*message {
		return slices.Delete(messages, volumeStart(messages), len(messages)-1)
	})
	if r.Claims == nil || len(r.Claims) > 0 {
		t.Errorf("Claims = %#v, want an empty list, which differs from the record of an earlier release", r.Claims)
	}
}

func TestAbortedPartIsNotInTheBackup(t *testing.T) {
	t.Parallel()
	c := newChain(t, 8*testBlock)
	r := c.backUpEdited(func(messages []*message) []*message {
		// The second attempt only appends the blocks that the first one has put.
		start := volumeStart(messages)
		var first []*message
		for _, m := range messages[start+1 : start+4] {
			blocks := m.GetBlocks()
			first = append(first, &message{Message: &skeinv1.ExportClusterResponse_Blocks{Blocks: blocks}})
			m.Message = &skeinv1.ExportClusterResponse_Blocks{Blocks: &skeinv1.ExportBlocks{Append: blocks.GetAppend()}}
		}
		return slices.Insert(messages, start+1, append(first, abortMessage(), messages[start])...)
	})
	if err := c.restore(r); err != nil || r.Incomplete() {
		t.Errorf("restore after a second attempt: %v; Incomplete() = %v", err, r.Incomplete())
	}

	c.scatter(8)
	r = c.backUpEdited(func(messages []*message) []*message {
		return slices.Replace(messages, len(messages)-2, len(messages)-1, abortMessage(), lostClaims("ledger"))
	})
	b, err := Open(t.Context(), c.store, r, []age.Identity{c.identity})
	if err != nil {
		t.Fatal(err)
	}
	if parts := b.Contents.Of(Volumes); len(parts) > 0 || len(r.Claims) > 0 {
		t.Errorf("the backup has the parts %v and the claims %v, want none", parts, r.Claims)
	}
}

func TestInvalidReportOfMissingDataFailsTheBackup(t *testing.T) {
	t.Parallel()
	for name, edit := range map[string]func([]*message) []*message{
		"saved and missing":    beforeDone(lostClaims("ledger")),
		"invalid claim":        beforeDone(lostClaims("a/b")),
		"unknown kind":         beforeDone(missingMessage(&skeinv1.ExportMissing{Reason: "lost"})),
		"abort without a part": beforeDone(abortMessage()),
		"abort of the objects": func(m []*message) []*message { return slices.Insert(m, 2, abortMessage()) },
		"within a part":        func(m []*message) []*message { return slices.Insert(m, len(m)-2, lostClaims("data")) },
		"no end":               func(m []*message) []*message { return append(m[:len(m)-1], lostClaims("data")) },
	} {
		c := newChain(t, testBlock)
		if _, err := c.tryEdited(edit); err == nil || len(c.list()) > 0 {
			t.Errorf("%s: got error %v and %d backups, want an error and no backup", name, err, len(c.list()))
		}
	}
}

func TestEditedRecordIsRefused(t *testing.T) {
	t.Parallel()
	c := newChain(t, testBlock)
	original := c.backUpEdited(markAll)
	for name, edit := range map[string]func(*Record){
		"no missing claims":   func(r *Record) { r.Missing = nil },
		"no missing images":   func(r *Record) { r.MissingImages = 0 },
		"another image":       func(r *Record) { r.MissingImageHashes = []string{"0"} },
		"frozen":              func(r *Record) { r.Unfrozen = nil },
		"another claim":       func(r *Record) { r.Claims = r.HashClaims([]string{"shop/ledger", "shop/other"}) },
		"as of release 0.4.0": func(r *Record) { r.Claims = nil },
		"another cluster":     func(r *Record) { r.Cluster = "c2" },
		"another origin":      func(r *Record) { r.RestoredFrom = []string{"c2"} },
	} {
		r := *original
		edit(&r)
		if _, _, err := c.open(&r); !isDamaged(err) {
			t.Errorf("%s: Open() = %v, want a DamagedError", name, err)
		}
	}
}

func TestRecordOfEarlierReleaseMatchesItsContents(t *testing.T) {
	t.Parallel()
	contents := Contents{Parts: []Part{{Kind: Volumes, Namespace: "shop", Claims: []string{"ledger"}}}}
	if !contents.matchesSummary(&Record{Cluster: "c1"}) {
		t.Error("a record without claims is refused")
	}
	if contents.matchesSummary(&Record{Cluster: "c1", Claims: []string{"shop/other"}}) {
		t.Error("a record with an added claim is accepted")
	}
}

// The hashes are stored, so they must not change.
func TestClaimHashes(t *testing.T) {
	t.Parallel()
	r := &Record{Cluster: "c1"}
	hash := r.HashClaim("shop/data")
	if want := "1f92144cddd8ab2f/ff0e75dbd5b73b37"; hash != want {
		t.Errorf("HashClaim() = %s, want %s", hash, want)
	}
	if !r.InNamespace(hash, "shop") || r.InNamespace(hash, "blog") || r.InNamespace(hash, "") {
		t.Error("the claim must be only in its own namespace")
	}
	if other := (&Record{Cluster: "c2"}); other.HashClaim("shop/data") == hash || other.InNamespace(hash, "shop") {
		t.Error("another cluster has the same hashes")
	}
}

func TestLastWith(t *testing.T) {
	t.Parallel()
	listed := func(id, cluster string, err error, claims ...string) *Listed {
		r := &Record{Cluster: cluster}
		r.Claims = r.HashClaims(claims)
		return &Listed{ID: id, Err: err, Record: r}
	}
	all := []*Listed{
		{ID: "unfinished", Err: ErrUnfinished},
		listed("incomplete", "c1", nil, "shop/wal"),
		listed("damaged", "c1", damaged("damaged", "a file is missing"), "shop/data"),
		listed("foreign", "c2", nil, "shop/data"),
		listed("good", "c1", nil, "shop/data", "shop/wal"),
		listed("old", "c1", nil, "shop/data"),
		listed("released", "c1", nil),
	}
	for _, tt := range []struct{ cluster, claim, want string }{
		{"c1", "shop/data", "good"},
		{"c1", "shop/wal", "incomplete"},
		{"", "shop/data", "foreign"},
		{"c1", "blog/data", ""},
		{"c3", "shop/data", ""},
	} {
		got := ""
		if b := LastWith(all, tt.cluster, tt.claim); b != nil {
			got = b.ID
		}
		if got != tt.want {
			t.Errorf("LastWith(%q, %q) = %q, want %q", tt.cluster, tt.claim, got, tt.want)
		}
	}
}

const summaryID = "2026-12-20T030000Z-0a1b2c"

// encodeIncomplete returns the record of an incomplete backup, after an edit.
func encodeIncomplete(edit func(*Record)) []byte {
	sum := strings.Repeat("0", 64)
	r := Record{
		Format: formatIncomplete, ID: summaryID, Packs: &Packs{Set: sum[:16]},
		Files:        []File{{keyFile, 1, sum}, {contentsFile, 1, sum}, {packsFile, 1, sum}},
		RestoredFrom: []string{"c0"},
	}
	r.Claims = []string{r.HashClaim("shop/ledger")}
	r.Missing = []string{r.HashClaim("shop/data")}
	r.Unfrozen = r.Claims
	edit(&r)
	data, _ := json.Marshal(r)
	return data
}

var invalidSummaries = map[string]func(*Record){
	"no hash":                func(r *Record) { r.Missing = []string{"shop/data"} },
	"escape sequence":        func(r *Record) { r.Claims = append(r.Claims, "shop/\x1b[2J") },
	"saved and missing":      func(r *Record) { r.Missing = r.Claims },
	"unfrozen but not saved": func(r *Record) { r.Unfrozen = r.Missing },
	"nothing is missing":     func(r *Record) { r.Missing = nil },
	"negative count":         func(r *Record) { r.MissingImages = -1 },
	"empty cluster":          func(r *Record) { r.RestoredFrom = []string{""} },
	"no packs":               func(r *Record) { r.Packs = nil },
}

func TestInvalidSummaryIsDamage(t *testing.T) {
	t.Parallel()
	if _, err := parseRecord(summaryID, encodeIncomplete(func(*Record) {})); err != nil {
		t.Fatal(err)
	}
	for name, edit := range invalidSummaries {
		if _, err := parseRecord(summaryID, encodeIncomplete(edit)); !isDamaged(err) {
			t.Errorf("%s: parseRecord() = %v, want a DamagedError", name, err)
		}
	}
}

func FuzzParseSummary(f *testing.F) {
	f.Add(encodeIncomplete(func(*Record) {}))
	for _, edit := range invalidSummaries {
		f.Add(encodeIncomplete(edit))
	}
	f.Fuzz(func(t *testing.T, data []byte) {
		r, err := parseRecord(summaryID, data)
		if err != nil {
			return
		}
		for _, name := range slices.Concat(r.Claims, r.Missing, r.Unfrozen, r.RestoredFrom) {
			if name == "" || strings.ContainsFunc(name, func(c rune) bool { return c <= ' ' || c > '~' }) {
				t.Errorf("accepted the name %q", name)
			}
		}
		for _, claim := range r.Missing {
			if strings.Count(claim, "/") != 1 || slices.Contains(r.Claims, claim) {
				t.Errorf("accepted the missing claim %q", claim)
			}
		}
		if r.Format == formatIncomplete && (!r.Incomplete() || r.Packs == nil) {
			t.Errorf("accepted %+v", r)
		}
	})
}
