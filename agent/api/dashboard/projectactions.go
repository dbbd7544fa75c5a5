package dashboard

import (
	"cmp"
	"context"
	"crypto/rand"
	"encoding/base64"
	"fmt"
	"net/url"
	"slices"
	"strconv"
	"strings"

	"google.golang.org/protobuf/proto"
	"k8s.io/apimachinery/pkg/util/duration"

	"github.com/skein-dev/skein/agent/api/backend"
	"github.com/skein-dev/skein/agent/auth/authz"
	"github.com/skein-dev/skein/agent/internal/applyhint"
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/internal/project/releaseplan"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

// addActions adds the actions that the caller may perform on a project, and on each of its releases.
func (s *server) addActions(ctx context.Context, d *projectDetails) {
	if !s.Backend.Allowed(ctx, authz.Action("patch", "apps", "deployments").In(d.Name, "")) {
		return
	}
	if t := d.history.Trial; t.Active() && !t.IsStuck() {
		return // each would be refused
	}

	if len(d.Updates) > 0 {
		d.Actions = append(d.Actions, d.updateAction())
	}
	for _, withData := range []bool{false, true} {
		if s.hasDefaultUndo(d, withData) {
			d.Actions = append(d.Actions, d.undoAction(0, withData))
		}
	}

	for i := range d.Releases {
		row := &d.Releases[i]
		stored := d.history.Numbered(row.GetNumber())
		isRunning := row.GetNumber() == d.Release && len(d.Services) > 0
		if isRunning || stored == nil || stored.ContentSize == 0 {
			continue
		}

		row.Actions = append(row.Actions, d.undoAction(row.GetNumber(), false))
		if row.GetDataUntil() > 0 {
			row.Actions = append(row.Actions, d.undoAction(row.GetNumber(), true))
		}
	}
}

// hasDefaultUndo reports whether an undo would be accepted without the number of a release.
func (s *server) hasDefaultUndo(d *projectDetails, withData bool) bool {
	target := d.history.DefaultTarget(withData)
	if target == nil || len(d.Services) == 0 || d.history.RepeatsUndo(target, withData) {
		return false
	}
	if !withData {
		return true
	}

	hasData := slices.ContainsFunc(d.Releases, func(row releaseRow) bool { return row.GetNumber() == target.Number && row.GetDataUntil() > 0 })
	return hasData && !object.DataIsOutdated(s.store(), d.history, target)
}

func (d *projectDetails) updateAction() action {
	basis := fmt.Sprint(d.Release)
	for _, update := range d.Updates {
		basis += " " + update.GetDigest()
	}
	return action{
		Label: "Try update", Title: "Update " + d.Name, Command: applyhint.Command(d.Name, "--pull", "--trial"),
		URL: link("action", "do", "update", "ns", d.Name), Effect: "The new images are installed now.", PlanBasis: basis,
	}
}

// undoAction returns the action that returns to a release. The number 0 selects the default.
func (d *projectDetails) undoAction(number int64, withData bool) action {
	a := action{
		Label: "Undo", Title: "Undo the last release of " + d.Name, Command: "skein rollout undo",
		Effect: "That version runs again, on the data as it is now.", PlanBasis: fmt.Sprint(d.Release), Disruptive: true,
	}

	to := ""
	if number != 0 {
		to = strconv.FormatInt(number, 10)
		a.Label = "Return to " + to
		a.Title = "Return " + d.Name + " to release " + to
		a.Command += " --to-revision " + to
	}

	do := "undo-code"
	if withData {
		do = "undo-data"
		a.Label += " with data"
		a.Command += " --data"
		a.Effect = "That version runs again, on the data that it left."
	}

	a.Command += namespaceFlag(d.Name)
	a.URL = link("action", "do", do, "ns", d.Name, "revision", to)
	return a
}

// A planError is the preview of an action that the user has yet to confirm.
type planError struct {
	Lines    releaseplan.Lines `json:"lines"`
	Question string            `json:"question"`
	// Request carries out exactly this plan, at most once. The page returns it when the user agrees.
	Request string `json:"request"`
}

func (p *planError) Error() string { return p.Question }

func askFor(request proto.Message, lines releaseplan.Lines, warnings []string, question string) error {
	data, err := proto.Marshal(request)
	if err != nil {
		return err
	}

	for _, warning := range warnings {
		lines = append(lines, releaseplan.Line{Title: "Warning", Text: warning})
	}
	for i := range lines {
		lines[i].Text = plainText(lines[i].Text)
	}
	return &planError{Lines: lines, Question: question, Request: base64.StdEncoding.EncodeToString(data)}
}

// readConfirmed decodes the planError.Request in a form. Its RPC authorizes it like any other request.
func readConfirmed(form url.Values, request proto.Message) error {
	data, err := base64.StdEncoding.DecodeString(form.Get("confirmed"))
	if err != nil || proto.Unmarshal(data, request) != nil {
		return backend.BadRequest("the confirmed plan is invalid; reload the page")
	}
	return nil
}

func (s *server) installUpdate(ctx context.Context, form url.Values) (string, error) {
	req := &skeinv1.InstallUpdateRequest{Namespace: form.Get("ns"), Id: rand.Text()}
	if form.Get("confirmed") != "" {
		if err := readConfirmed(form, req); err != nil {
			return "", err
		}
	}

	resp, err := s.rollouts.InstallUpdate(ctx, req)
	if err != nil || req.GetConfirmed() != nil {
		return "Updating " + req.GetNamespace() + ".", err
	}
	req.Confirmed = resp.GetPlan()
	return "", askFor(req, releaseplan.Release(resp.GetPlan()), resp.GetWarnings(), "Install this update now?")
}

func (s *server) undoRelease(ctx context.Context, form url.Values, withData bool) (string, error) {
	number, err := revisionOf(form)
	if err != nil {
		return "", err
	}

	req := &skeinv1.UndoReleaseRequest{Namespace: form.Get("ns"), Id: rand.Text(), To: number, Data: withData, AllowDirectories: withData}
	if form.Get("confirmed") != "" {
		if err := readConfirmed(form, req); err != nil {
			return "", err
		}
	}

	preview, err := s.rollouts.UndoRelease(ctx, req)
	undo := releaseplan.Undo{Request: req, Plan: preview}
	if err != nil || req.GetConfirmed() != nil {
		return "Returning to " + undo.Label(preview.GetTo()) + ".", err
	}
	listed, err := s.rollouts.ListReleases(ctx, &skeinv1.ListReleasesRequest{Namespace: req.GetNamespace()})
	if err != nil {
		return "", err
	}

	lines := releaseplan.Lines{undo.Target(listed.GetReleases())}
	question := "Return to this code?"
	if withData {
		lines = append(lines, undo.Data(s.now(), duration.HumanDuration)...)
		question = releaseplan.DataQuestion
	}
	lines = append(lines, undo.Inputs()...)
	lines = append(lines, changedObjects(preview))

	req.Confirmed = preview
	return "", askFor(req, lines, preview.GetWarnings(), question)
}

func changedObjects(preview *skeinv1.UndoPlan) releaseplan.Line {
	var changes []string
	for _, change := range preview.GetChanges() {
		changes = append(changes, change.GetObject().GetKind()+"/"+change.GetObject().GetName()+" "+change.GetAction())
	}
	return releaseplan.Line{Title: "Objects", Text: cmp.Or(strings.Join(changes, ", "), "unchanged")}
}
