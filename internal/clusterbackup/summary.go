package clusterbackup

import (
	"crypto/sha256"
	"encoding/hex"
	"errors"
	"fmt"
	"regexp"
	"slices"
)

// The names in a record are printed and compared, but never used as paths. The patterns admit
// visible ASCII characters.
var (
	claimPattern   = regexp.MustCompile(`^[!-.0-~]+/[!-.0-~]+$`)
	clusterPattern = regexp.MustCompile(`^[!-~]+$`)
)

// claims returns the sorted lists of claims for the Record. saved is not nil.
func (c *Contents) claims() (saved, missing, unfrozen []string) {
	saved = []string{}
	for _, p := range c.Of(Volumes) {
		saved = appendClaims(saved, p.Namespace, p.Claims)
		if p.Unfrozen {
			unfrozen = appendClaims(unfrozen, p.Namespace, p.Claims)
		}
	}
	for _, m := range c.Missing {
		missing = appendClaims(missing, m.Namespace, m.Claims)
	}
	return sortedSet(saved), sortedSet(missing), sortedSet(unfrozen)
}

// missingImageHashes returns the sorted list for the Record.
func (c *Contents) missingImageHashes() (hashes []string) {
	for _, m := range c.MissingImages {
		sum := sha256.Sum256([]byte(m.Image))
		hashes = append(hashes, hex.EncodeToString(sum[:8]))
	}
	return sortedSet(hashes)
}

func appendClaims(list []string, namespace string, claims []string) []string {
	for _, name := range claims {
		list = append(list, namespace+"/"+name)
	}
	return list
}

// sortedSet sorts list in place, and removes duplicates.
func sortedSet(list []string) []string {
	slices.Sort(list)
	return slices.Compact(list)
}

// summarize sets the fields of the record that repeat the contents.
func (r *Record) summarize(c *Contents) {
	r.Claims, r.Missing, r.Unfrozen = c.claims()
	r.MissingImages = len(c.MissingImages)
	r.MissingImageHashes = c.missingImageHashes()
	r.RestoredFrom = c.RestoredFrom
	if r.Incomplete() {
		r.Format = formatIncomplete
	}
}

// matchesSummary reports whether the record repeats the contents correctly.
func (c *Contents) matchesSummary(r *Record) bool {
	saved, missing, unfrozen := c.claims()
	if c.Cluster == "" && r.Claims == nil { // written by release 0.4.0 or earlier
		saved = nil
	} else if c.Cluster != r.Cluster || r.Claims == nil {
		return false
	}
	return slices.Equal(r.Claims, saved) && slices.Equal(r.Missing, missing) && slices.Equal(r.Unfrozen, unfrozen) &&
		r.MissingImages == len(c.MissingImages) && slices.Equal(r.MissingImageHashes, c.missingImageHashes()) &&
		slices.Equal(r.RestoredFrom, c.RestoredFrom)
}

// checkSummary validates the fields that describe the contents. Its errors complete a sentence that
// starts with the name of the record's file.
func (r *Record) checkSummary() error {
	for _, claim := range slices.Concat(r.Claims, r.Missing) {
		if !claimPattern.MatchString(claim) {
			return fmt.Errorf("has the invalid claim %.40q", claim)
		}
	}

	saved := make(map[string]bool, len(r.Claims))
	for _, claim := range r.Claims {
		saved[claim] = true
	}
	for _, claim := range r.Missing {
		if saved[claim] {
			return fmt.Errorf("lists claim %.40q as both saved and missing", claim)
		}
	}
	for _, claim := range r.Unfrozen {
		if !saved[claim] {
			return fmt.Errorf("lists claim %.40q as not frozen, but not as saved", claim)
		}
	}

	for _, cluster := range r.RestoredFrom {
		if !clusterPattern.MatchString(cluster) {
			return fmt.Errorf("has the invalid cluster ID %.40q", cluster)
		}
	}
	if r.MissingImages < 0 || r.Format == formatIncomplete && !r.Incomplete() {
		return errors.New("does not list the data that the backup lacks")
	}
	return nil
}
