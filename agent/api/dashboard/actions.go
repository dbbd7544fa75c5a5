package dashboard

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/url"
	"strconv"
	"strings"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/skein-dev/skein/agent/api/backend"
	"github.com/skein-dev/skein/agent/auth/authz"
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/kind"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

// An action is a button that changes the cluster after the user has confirmed it.
type action struct {
	Label, Title, Effect string
	Command              string // the equivalent command; the page appends the replica count
	URL                  string
	Replicas             string // the current replica count, if the action requires a new one
	Disruptive           bool
	// PlanBasis is set if the dialog first requests a plan. That plan is out of date once it changes.
	PlanBasis string
}

// ID returns the ID of the action's button.
func (a action) ID() string {
	return "action-" + strings.ReplaceAll(strings.ToLower(a.Label), " ", "-")
}

// applicationActions returns the actions that the caller may perform on an application.
func (s *server) applicationActions(ctx context.Context, a *application) (out []action, _ error) {
	if !s.Backend.Allowed(ctx, authz.OnKey("patch", a.Key)) {
		return nil, nil
	}
	target := func(do string) string {
		return link("action", "do", do, "ns", a.Namespace, "kind", a.Kind, "name", a.Name)
	}
	if hasRevisions(a.Kind) {
		out = append(out, action{
			Label: "Restart", Title: "Restart " + a.Name, Command: "skein restart " + a.Ref(), URL: target("restart"),
			Effect: "Every Pod is replaced, following the update strategy.",
		})
	}
	if scale := object.KindOf(a.obj).Scale; scale != nil {
		out = append(out, action{
			Label: "Scale", Title: "Scale " + a.Name, Command: "skein scale " + a.Ref() + " --replicas ", URL: target("scale"),
			Effect: "Pods are added or removed until the number matches.", Replicas: kind.Itoa(kind.Deref(*scale(a.obj))),
		})
	}
	if !hasRevisions(a.Kind) || s.inProject(ctx, a) { // a project returns as a whole
		return out, nil
	}

	earlier, err := s.UndoTarget(a.obj)
	if err != nil || earlier == nil {
		return out, err
	}
	number := strconv.FormatInt(earlier.Spec.Number, 10)
	return append(out, action{
		Label: "Undo", Title: "Undo the last rollout of " + a.Name, Command: "skein rollout undo " + a.Ref() + " --to-revision " + number,
		URL: target("undo") + "&revision=" + number, Effect: "Revision " + number + " is rolled out again.", Disruptive: true,
	}), nil
}

// nodeActions returns the actions that the caller may perform on a node.
func (s *server) nodeActions(ctx context.Context, obj object.Object) (out []action) {
	name := obj.GetName()
	if n, ok := obj.(*corev1.Node); ok && n.Spec.Unschedulable && s.Backend.Allowed(ctx, authz.Action("patch", "", "nodes").In("", name)) {
		out = append(out, action{
			Label: "Uncordon", Title: "Uncordon " + name, Command: "skein uncordon " + name, URL: link("action", "do", "uncordon", "name", name),
			Effect: "The node accepts Pods again, and any drain is canceled.",
		})
	}
	if s.Backend.Allowed(ctx, authz.Action("create", "", "nodes/drain").In("", name)) {
		out = append(out, action{
			Label: "Drain", Title: "Drain " + name, Command: "skein drain " + name, URL: link("action", "do", "drain", "name", name), Disruptive: true,
			Effect: "The node stops accepting Pods, and its Pods move to other nodes. Pods with a volume on the node stay.",
		})
	}
	return out
}

// progress is one line of the response to an action. The last line has Done, Plan, Confirm or Failure set.
type progress struct {
	Line    string     `json:"line,omitempty"`
	Done    string     `json:"done,omitempty"`
	Failure *failure   `json:"failure,omitempty"`
	Plan    *planError `json:"plan,omitempty"`
	// Confirm holds the warnings about a change that was not made. The user may request it again.
	Confirm string `json:"confirm,omitempty"`
}

// unconfirmedError holds the warnings about a change that the user has not confirmed.
type unconfirmedError []string

func (e unconfirmedError) Error() string { return "Warning: " + strings.Join(e, "\nWarning: ") }

// serveAction performs an action and streams its progress as lines of JSON.
func (s *server) serveAction(w http.ResponseWriter, r *http.Request) {
	w.Header().Set("Content-Type", "application/x-ndjson")
	send := func(p progress) { // a disconnect cancels the request's context
		_ = json.NewEncoder(w).Encode(p)
		_ = http.NewResponseController(w).Flush()
	}
	done, err := s.perform(r.Context(), r.Form, func(line string) { send(progress{Line: line}) })
	if preview, ok := errors.AsType[*planError](err); ok {
		send(progress{Plan: preview})
		return
	}
	if warnings := (unconfirmedError{}); errors.As(err, &warnings) {
		send(progress{Confirm: warnings.Error()})
		return
	}
	if err != nil {
		done = ""
	}
	send(progress{Done: done, Failure: s.failure(r.Context(), err)})
}

// perform performs the action that a form names, and describes the result.
func (s *server) perform(ctx context.Context, form url.Values, report func(line string)) (string, error) {
	do, name := form.Get("do"), form.Get("name")
	switch do {
	case "update":
		return s.installUpdate(ctx, form)
	case "undo-code", "undo-data":
		return s.undoRelease(ctx, form, do == "undo-data")
	case "drain":
		return name + " is drained.", s.drain(ctx, name, report)
	case "uncordon":
		return name + " accepts Pods again.", s.patch(ctx, &skeinv1.ObjectRef{Kind: "node", Name: name}, `{"spec":{"unschedulable":null}}`)
	}
	key, err := applicationKey(form)
	if err != nil {
		return "", err
	}
	switch {
	case do == "restart" && hasRevisions(key.Kind):
		patch := fmt.Sprintf(`{"spec":{"template":{"metadata":{"annotations":{%q:%q}}}}}`, object.AnnotationRestarted, s.now().UTC().Format(time.RFC3339Nano))
		return "Restarting " + name + ".", s.patch(ctx, refOf(key), patch)
	case do == "scale":
		return s.scale(ctx, refOf(key), form)
	case do == "undo":
		return s.undoRollout(ctx, refOf(key), form)
	}
	return "", backend.BadRequest("a %s has no action %q", key.Kind, do)
}

// revisionOf returns the revision or release that a form names, or 0.
func revisionOf(form url.Values) (int64, error) {
	number, err := strconv.ParseInt(cmp.Or(form.Get("revision"), "0"), 10, 64)
	if err != nil {
		return 0, backend.BadRequest("the revision must be a whole number")
	}
	return number, nil
}

// undoRollout returns a workload to the revision that the dialog has shown.
func (s *server) undoRollout(ctx context.Context, ref *skeinv1.ObjectRef, form url.Values) (string, error) {
	number, err := revisionOf(form)
	if err != nil {
		return "", err
	}

	resp, err := s.rollouts.ChangeRollout(ctx, &skeinv1.ChangeRolloutRequest{Object: ref, Change: skeinv1.RolloutChange_ROLLOUT_CHANGE_UNDO, ToRevision: number})
	return ref.GetName() + ": " + resp.GetMessage() + ".", err
}

// scale sets a workload's replicas. If that causes warnings, the form must confirm the number.
func (s *server) scale(ctx context.Context, ref *skeinv1.ObjectRef, form url.Values) (string, error) {
	replicas, err := strconv.ParseUint(form.Get("replicas"), 10, 31)
	if err != nil {
		return "", backend.BadRequest("the number of replicas must be a whole number, 0 or greater")
	}
	patch := fmt.Sprintf(`{"spec":{"replicas":%d}}`, replicas)
	if form.Get("confirmed") != form.Get("replicas") {
		resp, err := s.cluster.Patch(ctx, &skeinv1.PatchRequest{Object: ref, DryRun: &skeinv1.PatchRequest{Object: ref, MergePatch: []byte(patch)}})
		if err != nil {
			return "", err
		}
		if warnings := resp.GetWarnings(); len(warnings) > 0 {
			return "", unconfirmedError(warnings)
		}
	}
	return fmt.Sprintf("Scaling %s to %d.", ref.GetName(), replicas), s.patch(ctx, ref, patch)
}

func (s *server) patch(ctx context.Context, ref *skeinv1.ObjectRef, mergePatch string) error {
	_, err := s.cluster.Patch(ctx, &skeinv1.PatchRequest{Object: ref, MergePatch: []byte(mergePatch)})
	return err
}

func (s *server) drain(ctx context.Context, name string, report func(line string)) error {
	stream, err := s.cluster.Drain(ctx, &skeinv1.DrainRequest{Node: name})
	if err != nil {
		return err
	}
	defer func() { _ = stream.Close() }() // Receive has returned any error
	for {
		resp, err := stream.Receive()
		if errors.Is(err, io.EOF) {
			return backend.BadRequest("the drain of %s was interrupted; start it again", name)
		} else if err != nil {
			return err
		}
		if resp.GetLine() != "" {
			report(resp.GetLine())
		}
		if resp.GetExitCode() != 0 {
			return &failure{Message: resp.GetError(), Hint: resp.GetHint()}
		} else if resp.GetDone() {
			return nil
		}
	}
}
