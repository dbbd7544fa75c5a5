package clusterbackup

import (
	"regexp"
	"slices"
	"strings"

	"github.com/skein-dev/skein/internal/storage/damage"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

// A DamagedClaim describes data that was already damaged on its volume, and that a backup has saved with
// the rest. Unlike a damaged backup, such a backup can be restored.
type DamagedClaim struct {
	Claim string `json:"claim"` // NAMESPACE/NAME
	damage.Report
}

// An entry of Record.DamagedData is the hash of a claim, and that of one of its damage.Report.Items.
var damagedDataPattern = regexp.MustCompile(`^[0-9a-f]{16}/[0-9a-f]{16}/[0-9a-f]{16}$`)

func damagedClaimsOf(end *skeinv1.ExportPartEnd) (claims []DamagedClaim) {
	for _, d := range end.GetDamaged() {
		claims = append(claims, DamagedClaim{Claim: d.GetClaim(), Report: damage.ReportOf(d.GetReport())})
	}
	return claims
}

// DamagedClaims returns the damaged data of all parts.
func (c *Contents) DamagedClaims() (claims []DamagedClaim) {
	for _, part := range c.Parts {
		claims = append(claims, part.Damaged...)
	}
	return claims
}

// DamagedClaimNames returns the claims with damaged data, sorted and as NAMESPACE/NAME.
func (c *Contents) DamagedClaimNames() (names []string) {
	for _, d := range c.DamagedClaims() {
		names = append(names, d.Claim)
	}
	return sortedSet(names)
}

func (r *Record) hashItem(claim, item string) string {
	return r.HashClaim(claim) + "/" + r.hash(claim+"\x00"+item)
}

// hashDamagedData returns the sorted list for Record.DamagedData.
func (r *Record) hashDamagedData(claims []DamagedClaim) (hashes []string) {
	for _, d := range claims {
		for _, item := range d.Items() {
			hashes = append(hashes, r.hashItem(d.Claim, item))
		}
	}
	return sortedSet(hashes)
}

// claimOfDamage returns the hash of the claim in an entry of Record.DamagedData.
func claimOfDamage(entry string) string { return entry[:max(0, strings.LastIndexByte(entry, '/'))] }

// HasDamagedData reports whether the backup has damaged data of a claim, which is NAMESPACE/NAME.
func (r *Record) HasDamagedData(claim string) bool {
	hash := r.HashClaim(claim)
	return slices.ContainsFunc(r.DamagedData, func(entry string) bool { return claimOfDamage(entry) == hash })
}

// CountDamagedClaims returns the number of claims with damaged data.
func (r *Record) CountDamagedClaims() int {
	var claims []string
	for _, entry := range r.DamagedData {
		claims = append(claims, claimOfDamage(entry))
	}
	return len(sortedSet(claims))
}

// LastIntact returns the newest backup before r, of the same cluster, that has a claim without known damage
// to any of some damage.Report.Items. It returns nil if there is none. all is newest first.
func LastIntact(all []*Listed, r *Record, claim string, items ...string) *Record {
	var damaged []string
	for _, item := range append(slices.Clone(items), damage.ItemUnnamed) {
		damaged = append(damaged, r.hashItem(claim, item))
	}
	isDamaged := func(entry string) bool { return slices.Contains(damaged, entry) }

	for _, b := range all {
		if b.Err != nil || b.Record.Cluster != r.Cluster || !b.Record.Time.Before(r.Time) {
			continue
		}
		if slices.Contains(b.Record.Claims, r.HashClaim(claim)) && !slices.ContainsFunc(b.Record.DamagedData, isDamaged) {
			return b.Record
		}
	}
	return nil
}
