package clusterbackup

import (
	"crypto/sha256"
	"encoding/hex"
	"errors"
	"fmt"
	"regexp"
	"slices"
	"strings"
)

var (
	// Names are printed and compared, but never used as paths. These patterns admit visible ASCII
	// characters.
	claimPattern   = regexp.MustCompile(`^[!-.0-~]+/[!-.0-~]+$`)
	clusterPattern = regexp.MustCompile(`^[!-~]+$`)

	claimHashPattern = regexp.MustCompile(`^[0-9a-f]{16}/[0-9a-f]{16}$`)
)

// hash hides a name in a record. The salt is the cluster's ID, so that retention can compare the
// backups of one cluster. It is no secret, because a restored cluster must find a claim in the
// original's backups without their key. A name can therefore be guessed, but not read.
func (r *Record) hash(name string) string {
	sum := sha256.Sum256([]byte(r.Cluster + "\x00" + name))
	return hex.EncodeToString(sum[:8])
}

// HashClaim returns the form in which the record lists a claim, which is NAMESPACE/NAME.
func (r *Record) HashClaim(claim string) string {
	namespace, _, _ := strings.Cut(claim, "/")
	return r.hash(namespace) + "/" + r.hash(claim)
}

// HashClaims returns the sorted results of HashClaim. The result is nil only if claims is nil.
func (r *Record) HashClaims(claims []string) []string {
	hashes := slices.Clone(claims)
	for i, claim := range claims {
		hashes[i] = r.HashClaim(claim)
	}
	return sortedSet(hashes)
}

// InNamespace reports whether a result of HashClaim is that of a claim in a namespace.
func (r *Record) InNamespace(hash, namespace string) bool {
	return strings.HasPrefix(hash, r.hash(namespace)+"/")
}

// ClaimNames returns the names of the claims that the Record lists, sorted and as NAMESPACE/NAME.
// saved is not nil.
func (c *Contents) ClaimNames() (saved, missing, unfrozen []string) {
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

// SplitProjects returns the projects whose data is not from one instant.
func (c *Contents) SplitProjects() []Instant {
	return slices.DeleteFunc(slices.Clone(c.Instants), func(i Instant) bool { return i.Split == "" })
}

// checkClaimNames validates the names of the claims.
func (c *Contents) checkClaimNames() error {
	saved, missing, _ := c.ClaimNames()
	for _, claim := range slices.Concat(saved, missing) {
		if !claimPattern.MatchString(claim) {
			return fmt.Errorf("invalid claim %.40q", claim)
		}
	}
	return nil
}

// hashImages returns the sorted list for Record.MissingImageHashes.
func (r *Record) hashImages(missing []MissingImage) (hashes []string) {
	for _, m := range missing {
		hashes = append(hashes, r.hash(m.Image))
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
	saved, missing, unfrozen := c.ClaimNames()
	r.Claims = r.HashClaims(saved)
	r.Missing = r.HashClaims(missing)
	r.Unfrozen = r.HashClaims(unfrozen)
	r.DamagedData = r.hashDamagedData(c.DamagedClaims())
	r.MissingImages = len(c.MissingImages)
	r.MissingImageHashes = r.hashImages(c.MissingImages)
	r.RestoredFrom = c.RestoredFrom
	r.Paths, r.MissingPaths = r.hashPaths(c)
	r.Projects = r.hashProjects(c)

	switch {
	case len(r.Paths)+len(r.MissingPaths) > 0:
		r.Format = formatPaths
	case r.Incomplete():
		r.Format = formatIncomplete
	}
}

// matchesSummary reports whether the record repeats the contents correctly.
func (c *Contents) matchesSummary(r *Record) bool {
	if !c.describesPaths() {
		return false
	}

	want := Record{Cluster: r.Cluster}
	want.summarize(c)
	if c.Cluster == "" && r.Claims == nil { // written by release 0.4.0 or earlier
		want.Claims = nil
	} else if c.Cluster != r.Cluster || r.Claims == nil {
		return false
	}
	return slices.Equal(r.Claims, want.Claims) && slices.Equal(r.Missing, want.Missing) && slices.Equal(r.Unfrozen, want.Unfrozen) &&
		slices.Equal(r.Paths, want.Paths) && slices.Equal(r.MissingPaths, want.MissingPaths) && r.Projects.equal(want.Projects) &&
		r.MissingImages == want.MissingImages && slices.Equal(r.MissingImageHashes, want.MissingImageHashes) &&
		slices.Equal(r.DamagedData, want.DamagedData) && slices.Equal(r.RestoredFrom, want.RestoredFrom) && c.checkClaimNames() == nil
}

// checkSummary validates the fields that describe the contents. Its errors complete a sentence that
// starts with the name of the record's file.
func (r *Record) checkSummary() error {
	for _, claim := range slices.Concat(r.Claims, r.Missing, r.Paths, r.MissingPaths) {
		if !claimHashPattern.MatchString(claim) {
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

	for _, entry := range r.DamagedData {
		if !damagedDataPattern.MatchString(entry) || !saved[claimOfDamage(entry)] {
			return fmt.Errorf("has the invalid entry %.60q for damaged data", entry)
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
