package project

import (
	"encoding/json"
	"fmt"
	"slices"
	"strings"

	"github.com/urfave/cli/v2"

	"github.com/skein-dev/skein/cli/compose"
	"github.com/skein-dev/skein/cli/internal/clierr"
	"github.com/skein-dev/skein/cli/internal/cmdutil"
	"github.com/skein-dev/skein/cli/internal/textutil"
)

// checkOrphans warns about the services that are still running but are no longer in the file. It
// refuses to start a service next to an orphan whose data it takes over, as after a rename.
func checkOrphans(s *cmdutil.Session, c *cli.Context, project *compose.Manifest, existing []workload) error {
	names := orphans(project, existing)
	if len(names) == 0 {
		return nil
	}
	prune := applyCommand(c, "--prune")

	found, err := findSuccessor(project, existing, names)
	if err != nil {
		return err
	}
	if found != nil {
		return clierr.Failed(`run "`+prune+`" to delete the orphan first and keep the data, or set "x-skein: {writers: many}" on the volume if the sharing is intended`,
			"the new service %s and the orphan service %s would both write to the claim %s at %s, which corrupts a database; nothing was changed",
			found.service, found.orphan, found.mount.claim, found.mount.target)
	}

	hint := s.Qualify(`run "` + prune + `" to delete these services and keep their volumes`)
	fmt.Fprintf(s.Stderr, "warning: found orphan services that are no longer in the file but are still running: %s\nhint: %s\n",
		textutil.Sanitize(strings.Join(names, ", ")), textutil.Sanitize(hint))
	return nil
}

// A successor is a new service that writes to the same claim as an orphan, at the same path.
type successor struct {
	service, orphan string
	mount           storedMount
}

// findSuccessor returns a successor of one of the named orphans, or nil. It ignores stopped orphans,
// services that run to completion, and claims that are meant to have several writers.
func findSuccessor(project *compose.Manifest, existing []workload, names []string) (*successor, error) {
	var written []successor // without a service
	for _, w := range existing {
		stopped := w.replicas != nil && *w.replicas == 0
		if !slices.Contains(names, w.name) || w.scheduled || stopped {
			continue
		}
		var stored struct{ Spec struct{ Template storedPod } }
		if err := json.Unmarshal([]byte(w.text), &stored); err != nil {
			return nil, fmt.Errorf("read the mounts of %s: %w", w.name, err)
		}
		for _, m := range stored.Spec.Template.mounts() {
			if !m.readOnly && project.ExpectsOneWriter(m.claim) {
				written = append(written, successor{orphan: w.name, mount: m})
			}
		}
	}

	for _, o := range project.Objects {
		exists := slices.ContainsFunc(existing, func(w workload) bool { return w.name == o.Name() })
		if o.Service == "" || exists || o.IsJob() || o.IsScheduled() {
			continue
		}
		template, err := templateOf(o)
		if err != nil {
			return nil, err
		}
		for _, m := range template.mounts() {
			i := slices.IndexFunc(written, func(w successor) bool {
				return w.mount.claim == m.claim && w.mount.subPath == m.subPath && w.mount.target == m.target
			})
			if i >= 0 && !m.readOnly {
				written[i].service = o.Service
				return &written[i], nil
			}
		}
	}
	return nil, nil
}
