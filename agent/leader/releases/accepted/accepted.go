// Package accepted reads from a project's History what the next release starts from. It has no side
// effects.
//
// The accepted project is the result of the last release that has ended, with the changes by hand that
// have followed. While a release runs, the live objects are of two versions, so only the History has it.
package accepted

import (
	"fmt"
	"hash/crc32"
	"slices"

	"github.com/skein-dev/skein/agent/object/podspec"
	"github.com/skein-dev/skein/agent/object/release"
)

// History returns h without the releases that an active trial may still undo.
func History(h *release.History) *release.History {
	if !h.Trial.Active() || keepsTriedData(h) {
		return h
	}

	onTrial := func(r release.Release) bool { return r.Number > h.Trial.Previous }
	return &release.History{ObjectMeta: h.ObjectMeta, Releases: slices.DeleteFunc(slices.Clone(h.Releases), onTrial)}
}

// keepsTriedData reports whether a trial is stuck without having reverted the data, or is in its second run.
// An apply opens the project on that data, so it must not return to the earlier images by itself.
func keepsTriedData(h *release.History) bool {
	irreversible := h.Trial.IsStuck() || h.Trial.In(release.TrialRepeating)
	return irreversible && h.Head().Number == h.Trial.Number
}

// IsLive reports whether the live objects are the accepted project.
func IsLive(h *release.History) bool { return !h.Trial.Active() && !advances(h) }

// advances reports whether the newest release is running, and has not failed. Without a trial, it counts
// as accepted from its beginning, because nothing reverts the data that it migrates.
func advances(h *release.History) bool {
	run := h.RunOf(h.Head())
	return run.Active() && run.Failure() == nil
}

// Base identifies the accepted project. It changes whenever the result of Digests may.
func Base(h *release.History) string {
	if h.Hold == nil {
		return releaseBase(h)
	}
	held := fmt.Append(nil, h.Hold.Digests) // sorted by key
	return fmt.Sprintf("%s/held-%08x", releaseBase(h), crc32.ChecksumIEEE(held))
}

func releaseBase(h *release.History) string {
	h = History(h)
	head := h.Head()
	switch {
	case head == nil:
		return "none"
	case advances(h), keepsTriedData(h), head.Outcome == release.Succeeded:
		return fmt.Sprint(head.Number, "/", head.ID)
	}
	return fmt.Sprint(head.Number, "/", head.ID, "/", head.Outcome)
}

// Digests returns the digests of a familiar reference in the accepted project. They differ after a
// release that has ended halfway.
func Digests(h *release.History, reference string) []string {
	if digest := h.Hold.Digest(reference); digest != "" {
		return []string{digest}
	}

	h = History(h)
	if advances(h) || keepsTriedData(h) {
		return DigestsIn(h.Head().Images, reference)
	}

	for _, r := range slices.Backward(h.Releases) {
		if len(r.Images) == 0 {
			continue
		}
		if len(DigestsIn(r.Images, reference)) == 0 {
			return nil
		}
		if digests := DigestsIn(runningImages(&r), reference); len(digests) > 0 {
			return digests
		}
	}
	return nil
}

// runningImages omits the templates that a failed release has rolled back, and its migrations.
func runningImages(r *release.Release) []release.Image {
	return slices.DeleteFunc(slices.Clone(r.Images), func(image release.Image) bool {
		service := r.Service(image.Service)
		if service == nil || r.Outcome == release.Succeeded {
			return false
		}
		return service.Once || service.State == release.ServiceRolledBack
	})
}

// DigestsIn returns the digests of a familiar reference in a list.
func DigestsIn(images []release.Image, reference string) (digests []string) {
	for _, image := range images {
		if image.Digest != "" && podspec.FamiliarImage(image.Reference) == reference {
			digests = append(digests, image.Digest)
		}
	}
	return digests
}

// Partial returns the release that has left the project with parts of two Compose files, or nil. Neither
// an automatic update nor a change by hand completes such a release, and an undo can return to one.
func Partial(h *release.History) *release.Release {
	h = History(h)
	for r := h.Head(); r != nil; {
		switch {
		case r.Origin == release.Found, r.Origin == release.ByUpdate:
			r = h.Numbered(r.Number - 1)
		case r.Outcome != release.Succeeded:
			return r
		case r.Origin == release.ByUndo:
			r = h.Numbered(r.ReturnsTo)
		default:
			return nil
		}
	}
	return nil
}
