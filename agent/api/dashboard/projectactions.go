package dashboard

import (
	"cmp"
	"context"
	"crypto/rand"
	"encoding/base64"
	"net/url"
	"slices"
	"strings"

	"google.golang.org/protobuf/proto"
	"k8s.io/apimachinery/pkg/util/duration"

	"github.com/skein-dev/skein/agent/api/backend"
	"github.com/skein-dev/skein/agent/auth/authz"
	"github.com/skein-dev/skein/internal/applyhint"
	"github.com/skein-dev/skein/internal/releaseplan"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

// projectActions returns the actions that the caller may perform on a project.
func (s *server) projectActions(ctx context.Context, p *project, listed *skeinv1.ListReleasesResponse) (out []action) {
	if !s.Backend.Allowed(ctx, authz.Action("patch", "apps", "deployments").In(p.Name, "")) {
		return nil
	}

	if t := p.history.Trial; t.Active() && !t.IsStuck() {
		return nil // each would be refused
	}

	target := func(do string) string { return link("action", "do", do, "ns", p.Name) }
	if len(listed.GetUpdates()) > 0 {
		out = append(out, action{
			Label: "Try update", Title: "Update " + p.Name, Command: applyhint.Command(p.Name, "--pull", "--trial"), URL: target("update"), Planned: true,
			Effect: "The new images are installed now.",
		})
	}
	if len(listed.GetReleases()) > 1 {
		out = append(out, action{
			Label: "Undo", Title: "Undo the last release of " + p.Name, Command: "skein rollout undo" + namespaceFlag(p.Name), URL: target("undo-code"),
			Effect: "The earlier version runs again, on the data as it is now.", Planned: true, Disruptive: true,
		})
	}
	if slices.ContainsFunc(listed.GetReleases(), func(r *skeinv1.ReleaseInfo) bool { return r.GetDataUntil() > 0 }) {
		out = append(out, action{
			Label: "Undo with data", Title: "Undo the last release of " + p.Name, Command: "skein rollout undo --data" + namespaceFlag(p.Name), URL: target("undo-data"),
			Effect: "The earlier version runs again, on the data that it left.", Planned: true, Disruptive: true,
		})
	}
	return out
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
	req := &skeinv1.UndoReleaseRequest{Namespace: form.Get("ns"), Id: rand.Text(), Data: withData}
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
