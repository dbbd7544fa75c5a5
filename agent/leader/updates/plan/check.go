package plan

import (
	"crypto/sha256"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/skein-dev/skein/agent/object/release"
	"github.com/skein-dev/skein/internal/project/autoupdate"
)

const (
	// maxSkew is how far a stored time can be in the future before it counts as that of a wrong clock.
	maxSkew = time.Hour
	// maxRetryAfter limits how long a registry can suspend the checks.
	maxRetryAfter  = 24 * time.Hour
	maxDifferences = 12

	// The delay after a temporary failure starts at firstRetry, and doubles up to the rule's interval. It
	// stays at maxDueRetry while an update is due.
	firstRetry   = 15 * time.Second
	maxDueRetry  = 10 * time.Minute
	maxDoublings = 16

	// comparisonRules increases when compare holds back more images, so that stored candidates are
	// compared again.
	comparisonRules = 2
)

func (p *planner) planChecks() {
	if p.Paused || p.busy() {
		return
	}

	for _, t := range p.tags {
		switch due := p.nextCheck(t); {
		case t.Skipped != "":
		case due.After(p.Now):
			p.actions.wakeAt(due)
		default:
			p.actions.Check = append(p.actions.Check, t.Reference)
			p.actions.Install = false // its result may belong to the same release
		}
	}
}

func (p *planner) nextCheck(t followed) time.Time {
	due := t.Checked.Add(p.checkDelay(t))
	needsComparison := t.Error == "" && !p.isCompared(t.Tag)
	if needsComparison || p.needsConfirmation(t) || t.Checked.Sub(p.Now) > maxSkew {
		due = p.Now
	}

	for _, other := range p.tags {
		plausible := other.NotBefore.Sub(p.Now) <= maxRetryAfter+maxSkew
		if plausible && registryOf(other.Reference) == registryOf(t.Reference) {
			due = latest(due, other.NotBefore)
		}
	}
	return due
}

// checkDelay returns the time between a tag's last check and its next one.
func (p *planner) checkDelay(t followed) time.Duration {
	failures := p.Failures[t.Reference]
	if t.Error == "" || failures == 0 {
		return t.image.Interval
	}

	delay := min(firstRetry<<min(failures-1, maxDoublings), t.image.Interval)
	if c := t.Available; c != nil && !c.InstallAt.IsZero() && !c.InstallAt.After(p.Now) {
		return min(delay, maxDueRetry)
	}
	return delay
}

// needsConfirmation reports whether an image is due, but may have been withdrawn since the last check.
func (p *planner) needsConfirmation(t followed) bool {
	c := t.Available
	return c != nil && !c.InstallAt.After(p.Now) && t.Checked.Before(c.InstallAt)
}

// registryOf returns the host of a familiar reference, or "" for Docker Hub.
func registryOf(reference string) string {
	host, _, hasPath := strings.Cut(reference, "/")
	isHost := strings.ContainsAny(host, ".:") || host == "localhost"
	if hasPath && isHost {
		return host
	}
	return ""
}

// basis returns Tag.Compared for a comparison with a digest.
func (in *Input) basis(running string) string {
	return autoupdate.Hash(running, in.Architectures, comparisonRules)
}

func (in *Input) isCompared(t *release.Tag) bool { return t.Compared == in.basis(t.Running) }

// NeedsVariants reports whether a Check that has found a digest must include the Variants.
func NeedsVariants(in *Input, t *release.Tag, digest string) bool {
	known := digest == t.Latest && in.isCompared(t)
	return digest != t.Running && !known
}

// A Check is a registry's response for one tag.
type Check struct {
	Digest        string
	Running, Next autoupdate.Variants            // see NeedsVariants
	Rejected      map[string]autoupdate.Variants // by digest, for the Rejections without Content
	Err           error
}

// Record stores the result of a check in t.
func Record(in *Input, t *release.Tag, check Check) {
	t.Checked = in.Now
	t.NotBefore = time.Time{}
	if t.Since.IsZero() {
		t.Since = in.Now
	}

	var retry *autoupdate.RetryError
	if errors.As(check.Err, &retry) && retry.After > 0 {
		t.NotBefore = in.Now.Add(min(retry.After, maxRetryAfter))
	}
	if check.Err != nil {
		t.Error = Clean(check.Err.Error())
		return
	}

	switch {
	case check.Digest == t.Running:
		t.Available = nil
	case NeedsVariants(in, t, check.Digest):
		identifyRejected(t, check)
		next := compare(t.Reference, check)
		in.setAge(t, next)
		t.Available = next
	}
	t.Error = ""
	t.Succeeded = in.Now
	t.Latest = check.Digest
	t.Compared = in.basis(t.Running)
}

// identifyRejected completes the Rejections of images that a user has installed before any check found them.
func identifyRejected(t *release.Tag, check Check) {
	for i := range t.Rejected {
		if variants := check.Rejected[t.Rejected[i].Digest]; len(variants) > 0 {
			t.Rejected[i].Content = contentOf(variants, supported(check.Running))
		}
	}
}

// contentOf returns Candidate.Content for an image.
func contentOf(image autoupdate.Variants, architectures []string) string {
	var manifests []string
	for _, architecture := range architectures {
		manifests = append(manifests, image[architecture].Manifest)
	}
	return fmt.Sprintf("%x", sha256.Sum256([]byte(strings.Join(manifests, ","))))
}

// compare returns the candidate that a check has found, or nil if no node would run anything new.
func compare(reference string, check Check) *release.Candidate {
	c := &release.Candidate{Digest: check.Digest}
	changed := false
	for _, architecture := range supported(check.Running) {
		running := check.Running[architecture]
		next, exists := check.Next[architecture]
		changed = changed || !next.SameImage(running)

		fits := next.Architecture == architecture || next.Architecture == running.Architecture
		if !exists || !fits || next.SameImage(running) {
			c.Lacks = append(c.Lacks, architecture)
			continue
		}
		// The zero Rule overrides nothing. The project's rule can change without another check.
		for _, name := range new(autoupdate.Rule).Differences(running.Config, next.Config) {
			c.Differences = append(c.Differences, Clean(fmt.Sprintf("%.40s", name)))
		}
		c.Differences = append(c.Differences, autoupdate.VersionChanges(reference, running.Build, next.Build)...)
	}
	if !changed {
		return nil
	}

	slices.Sort(c.Differences)
	c.Differences = slices.Compact(c.Differences)
	c.Differences = c.Differences[:min(len(c.Differences), maxDifferences)]
	c.Content = contentOf(check.Next, supported(check.Running))
	return c
}

// supported returns the architectures for which an image was built. If it declares none of those that
// accept it, they all count.
func supported(image autoupdate.Variants) []string {
	all := slices.Sorted(maps.Keys(image))
	native := slices.DeleteFunc(slices.Clone(all), func(name string) bool { return image[name].Architecture != name })
	if len(native) == 0 {
		return all
	}
	return native
}

// setAge dates the candidate that replaces t.Available. next may be nil.
func (in *Input) setAge(t *release.Tag, next *release.Candidate) {
	if next == nil {
		return
	}

	next.FirstSeen = in.Now
	switch old := t.Available; {
	case old == nil:
	case old.Digest == next.Digest, old.Content == next.Content:
		next.FirstSeen = old.FirstSeen
		next.Replaced = old.Replaced
		next.MovingSince = old.MovingSince
	default:
		next.Replaced = old.Replaced + 1
		next.MovingSince = old.MovingSince
		if old.Replaced == 0 {
			next.MovingSince = old.FirstSeen
		}
	}
}
