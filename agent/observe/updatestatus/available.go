package updatestatus

import (
	"math"
	"time"

	"github.com/skein-dev/skein/agent/internal/delivery"
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/release"
)

// Read returns the state of a project's automatic updates. It is empty if the project has none.
func Read(store object.Getter, namespace string) (*release.Updates, error) {
	if row, ok := store.Get(object.UpdatesKey(namespace)); ok {
		return object.Decode[release.Updates](row)
	}
	return &release.Updates{}, nil
}

// Available describes the candidate of a tag, with when it will be installed or why it will not.
func Available(namespace string, tag *release.Tag) string {
	c := tag.Available
	text := "an update is available for project " + namespace + "; " + Printable(imageName(tag.Reference, c.Digest)) + " " + Outlook(c)
	if c.Reason != "" && c.State != release.CandidateInstalling {
		text += ": " + Printable(c.Reason)
	}
	if c.Hint != "" {
		text += "; " + delivery.Line(c.Hint, math.MaxInt) // its end has the side effects of its command
	}
	return text
}

// InstallAt returns the earliest time of a candidate's installation, or zero if none is planned.
func InstallAt(c *release.Candidate) time.Time {
	if c.State != release.CandidateScheduled {
		return time.Time{}
	}
	return c.InstallAt
}

// Outlook describes when a candidate will be installed, as in "is being installed".
func Outlook(c *release.Candidate) string {
	switch {
	case c.State == release.CandidateInstalling:
		return "is being installed"
	case c.State == release.CandidateWaiting, c.State == release.CandidateRestless:
		return "cannot be installed yet"
	case c.State == release.CandidateRefused:
		return "cannot be installed now, and is tried again"
	case !InstallAt(c).IsZero():
		return "will be installed from " + formatTime(c.InstallAt)
	}
	return "will not be installed automatically"
}

// Unchecked describes a tag that is not checked or whose last check has failed, or returns "".
func Unchecked(namespace string, tag *release.Tag) string {
	switch {
	case tag.Skipped != "":
		return "project " + namespace + " does not check " + Printable(tag.Reference) + " for updates: " + Printable(tag.Skipped)
	case tag.Error == "":
		return ""
	}

	last := "has never been checked successfully"
	if !tag.Succeeded.IsZero() {
		last = "was last checked successfully at " + formatTime(tag.Succeeded)
	}
	return "project " + namespace + " cannot check for updates; " + Printable(tag.Reference) + " " + last + ": " + Printable(tag.Error)
}

func formatTime(t time.Time) string { return t.UTC().Format("2006-01-02 15:04 UTC") }
