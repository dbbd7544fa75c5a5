package releases

import (
	"path"
	"slices"

	"github.com/skein-dev/skein/agent/leader/directories"
	"github.com/skein-dev/skein/agent/leader/releases/plan"
	"github.com/skein-dev/skein/agent/object/release"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

// coverDirectories adds what the snapshots of directories would save to the coverage of a project.
func (c *Controller) coverDirectories(namespace string, project plan.Objects, out *release.Coverage) error {
	outlook, err := c.cfg.Directories.Outlook(namespace, directories.Writable(c.term.Store, namespace, project...))
	if err != nil {
		return err
	}

	out.DirectorySnapshots = c.cfg.Directories.Enabled()
	out.SavedDirectories, _ = splitSaved(slices.Concat(out.HostPaths, out.DirectoryClaims), outlook)
	if len(outlook.Problems) > 0 { // an empty map would differ from the stored one
		out.DirectoryProblems = outlook.Problems
	}
	return nil
}

// describeDirectories corrects a plan that counts no directory as saved.
func (c *Controller) describeDirectories(namespace string, d *draft, out *skeinv1.ReleasePlan) error {
	names := directories.Writable(c.term.Store, namespace, d.Live...)
	outlook, err := c.cfg.Directories.Outlook(namespace, names)
	if err != nil {
		return err
	}

	if reason := d.whyNoDirectorySnapshot(); reason != "" {
		for _, name := range outlook.Saved {
			outlook.Problems[name] = reason
		}
		outlook.Saved = nil
	}

	var paths, claims []string
	paths, out.ForeignData = splitSaved(out.GetForeignData(), outlook)
	claims, out.UnsavedClaims = splitSaved(out.GetUnsavedClaims(), outlook)
	out.SavedDirectories = slices.Concat(paths, claims)
	out.DirectoryProblems = outlook.Problems
	return nil
}

// whyNoDirectorySnapshot returns "" if the release of a draft takes a snapshot of the directories.
func (d *draft) whyNoDirectorySnapshot() string {
	earlier := plan.ListImages(d.Live)
	if d.previous != nil {
		earlier = d.previous.Images
	}

	switch {
	case !plan.EndangersData(d.run, earlier, plan.ListImages(d.Desired)):
		return "only a release that changes an image or runs a migration takes a snapshot of directories"
	case d.Held:
		return "the first release after a recovery takes no snapshot"
	case d.trial != nil && d.allowsNoSnapshot:
		return "a trial with --allow-no-snapshot takes no snapshot of directories"
	}
	return ""
}

// splitSaved divides claims and host paths by whether they get a snapshot.
func splitSaved(names []string, outlook directories.Outlook) (saved, others []string) {
	for _, name := range names {
		if slices.Contains(outlook.Saved, path.Clean(name)) {
			saved = append(saved, name)
		} else {
			others = append(others, name)
		}
	}
	return saved, others
}
