// Package wait implements the wait command.
package wait

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"connectrpc.com/connect/v2"
	"github.com/urfave/cli/v2"
	"k8s.io/client-go/util/jsonpath"

	"github.com/skein-dev/skein/cli/internal/client"
	"github.com/skein-dev/skein/cli/internal/clierr"
	"github.com/skein-dev/skein/cli/internal/cmdutil"
	"github.com/skein-dev/skein/cli/internal/output"
	"github.com/skein-dev/skein/cli/internal/resource"
	"github.com/skein-dev/skein/cli/internal/target"
	"github.com/skein-dev/skein/cli/internal/textutil"
	"github.com/skein-dev/skein/cli/internal/wait"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

func NewCommand(s *cmdutil.Session) *cli.Command {
	return &cli.Command{
		Name:      "wait",
		Category:  cmdutil.GroupChange,
		Usage:     "wait for a condition of objects, or until they are gone",
		ArgsUsage: "--for CONDITION KIND NAME… | KIND/NAME… | KIND -l SELECTOR | KIND --all",
		UsageText: `skein wait --for condition=Ready pod/web-1
skein wait --for condition=Ready pods -l app=web --timeout 60s
skein wait --for condition=Available deploy/web      "skein rollout status -w" waits for the newest revision
skein wait --for jsonpath='{.status.phase}'=Running pod/web-1
skein wait --for create pod/web-1                    until it is there, in whatever condition
skein wait --for delete pod/web-1`,
		Description: "A TYPE is one of status.conditions, as \"skein get -o yaml\" shows them.",
		Flags: append([]cli.Flag{
			&cli.StringFlag{Name: "for", Usage: "what to wait for: `CONDITION` condition=TYPE, condition=TYPE=False, jsonpath={PATH}=VALUE, create or delete (required)"},
			&cli.StringFlag{Name: "timeout", Value: "30s", Usage: "give up after `DURATION`; 0, or less: never"},
			cmdutil.SelectorFlag(),
			&cli.StringFlag{Name: "field-selector", Usage: "those whose fields match `SELECTOR`: spec.nodeName=n1"},
		}, cmdutil.AllFlags()...),
		Action: s.Action(waitFor),
	}
}

func waitFor(s *cmdutil.Session, c *cli.Context) error {
	want, err := parseCondition(c)
	if err != nil {
		return err
	}
	if !c.Args().Present() {
		return clierr.MissingArg(c, "a kind and a name")
	}
	if strings.HasPrefix(c.String("timeout"), "-") { // with kubectl that is a week
		if err := c.Set("timeout", "0"); err != nil {
			return err
		}
	}
	cluster, err := target.ConnectFor(s, c, c.Args().Slice())
	if err != nil {
		return err
	}
	waiter, err := wait.New(s, c, cluster)
	if err != nil {
		return err
	}
	refs, err := resource.ParseRefs(c.Args().Slice(), cluster.Namespace)
	if err != nil {
		return err
	}
	several := c.Bool("all") || c.String("selector") != "" || c.String("field-selector") != ""
	switch named := refs[0].GetName() != ""; {
	case want.kind == created && !named:
		return clierr.Usage("name it: skein wait --for create KIND/NAME", "a selector finds nothing that is still to come")
	case named == several:
		return clierr.MissingArg(c, "either names, or a selector or --all")
	case several:
		if refs, err = resource.Find(cluster, c, refs); err != nil {
			return err
		}
		if len(refs) == 0 && want.kind != "" {
			return clierr.Failed("see what there is with \"skein get "+c.Args().First()+"\"", "nothing matches, so there is nothing to wait for")
		}
	}
	if want.kind == "" {
		var leaving []*skeinv1.Applied
		for _, ref := range refs {
			leaving = append(leaving, &skeinv1.Applied{Object: ref, Awaitable: true})
		}
		return waiter.All(c.Context, leaving, true)
	}
	errs := waiter.Each(len(refs), func(i int, deadline time.Time) error {
		ctx, cancel := context.WithTimeoutCause(c.Context, deadline.Sub(s.Now()), wait.ErrTimeout)
		defer cancel()
		return want.await(ctx, s, cluster, refs[i], waiter.Timeout)
	})
	for i, ref := range refs {
		if errs[i] == nil {
			fmt.Fprintf(s.Stdout, "%s condition met\n", textutil.Sanitize(resource.FormatRef(ref)))
		}
	}
	return clierr.Join(errs)
}

// A condition is an entry of status.conditions, by its type, or a path and the value that
// it is to lead to. Without either an object is to be gone.
type condition struct {
	kind, status string // with a path: as it was typed, and the value; "" for any
	path         *jsonpath.JSONPath
}

func parseCondition(c *cli.Context) (condition, error) {
	text := c.String("for")
	if text == "" {
		return condition{}, clierr.MissingArg(c, "--for")
	}
	if text == "delete" {
		return condition{}, nil
	}
	if text == created {
		return condition{kind: created}, nil
	}
	if path, ok := strings.CutPrefix(text, "jsonpath={"); ok {
		path, value, _ := strings.Cut(path, "}=")
		path = "{" + strings.TrimSuffix(path, "}") + "}"
		parsed, err := output.ParsePath("--for jsonpath", path)
		return condition{kind: path, status: value, path: parsed}, err
	}
	what, rest, _ := strings.Cut(text, "=")
	kind, status, given := strings.Cut(rest, "=")
	if !given {
		status = "True"
	}
	if what != "condition" || kind == "" || status == "" {
		return condition{}, clierr.Usage("--for condition=Ready, --for condition=Available, --for delete", "--for %q is nothing that can be waited for: want condition=TYPE, jsonpath={PATH}=VALUE, create or delete", text)
	}
	return condition{kind: kind, status: status}, nil
}

// created is the condition of an object that is there.
const created = "create"

// appears returns nil once the object is there.
func appears(ctx context.Context, t *client.Cluster, ref *skeinv1.ObjectRef, timeout time.Duration) error {
	for {
		err := resource.Lookup(ctx, t, ref)
		if err == nil || connect.CodeOf(err) != connect.CodeNotFound && !client.IsTransient(err) && ctx.Err() == nil {
			return err
		}
		if !client.Sleep(ctx, createPoll) {
			if errors.Is(context.Cause(ctx), wait.ErrTimeout) {
				return &clierr.Failure{Message: fmt.Sprintf("%s is not there after %s", resource.FormatRef(ref), timeout), Code: clierr.ExitNotConverged}
			}
			return ctx.Err()
		}
	}
}

// createPoll is how often "wait --for create" looks.
const createPoll = 500 * time.Millisecond

// A finalError says that an object has come to an end at which it cannot get into a condition.
type finalError struct{ why string }

func (e *finalError) Error() string { return e.why }

// await returns nil once the object is in the condition, and all that was asked of it has
// been seen to.
func (w condition) await(ctx context.Context, s *cmdutil.Session, cluster *client.Cluster, ref *skeinv1.ObjectRef, timeout time.Duration) error {
	if w.kind == created && w.path == nil {
		return appears(ctx, cluster, ref, timeout)
	}
	object, _, err := resource.Read(ctx, cluster, ref) // a watch of what is not there would say nothing
	if lacks := w.lacking(object); lacks != "" && err == nil {
		fmt.Fprintln(s.Stderr, textutil.Sanitize(resource.FormatRef(ref)+" "+lacks+"; waiting for it to appear"))
	}
	if err == nil || client.IsTransient(err) {
		err = w.watch(ctx, s, cluster, ref)
	}
	var final *finalError
	switch {
	case errors.Is(err, wait.ErrConditionMet):
		return nil
	case errors.As(err, &final):
		return clierr.Failed("see why with \"skein explain "+resource.FormatRef(ref)+"\"", "%s will not be %s=%s: %s", resource.FormatRef(ref), w.kind, w.status, final.why)
	case errors.Is(context.Cause(ctx), wait.ErrTimeout), connect.CodeOf(err) == connect.CodeDeadlineExceeded: // whoever sees it first
		text := fmt.Sprintf("%s is not %s=%s after %s", resource.FormatRef(ref), w.kind, w.status, timeout)
		if last, _, err := resource.Read(context.WithoutCancel(ctx), cluster, ref); err == nil && w.lacking(last) != "" {
			text += ": it " + w.lacking(last)
		}
		return &clierr.Failure{
			Message: text,
			Hint:    "see why with \"skein describe " + resource.FormatRef(ref) + "\"", Code: clierr.ExitNotConverged,
		}
	}
	return err
}

// lacking says that an object has conditions, but none of the type that is waited for, ""
// if that is not so.
func (w condition) lacking(object map[string]any) string {
	conditions, _ := output.Field(object, "status", "conditions").([]any)
	var types []string
	for _, c := range conditions {
		name, _ := output.Field(c, "type").(string)
		if strings.EqualFold(name, w.kind) {
			return ""
		}
		types = append(types, name)
	}
	if w.path != nil || len(types) == 0 {
		return ""
	}
	return fmt.Sprintf("has no condition %s, but %s", w.kind, strings.Join(types, ", "))
}

// watch returns ErrConditionMet once the object is in the condition.
func (w condition) watch(ctx context.Context, s *cmdutil.Session, cluster *client.Cluster, ref *skeinv1.ObjectRef) error {
	return wait.Reconnect(ctx, s, func(ctx context.Context, alive func()) error {
		stream, err := cluster.Watch(ctx, &skeinv1.GetRequest{
			Kind: ref.GetKind(), Namespace: ref.GetNamespace(), Name: ref.GetName(), Format: skeinv1.Format_FORMAT_JSON,
		})
		if err != nil {
			return err
		}
		defer func() { _ = stream.Close() }() // what matters was said by Receive
		for {
			message, err := stream.Receive()
			if err != nil {
				return err
			}
			alive()
			if w.met(message.GetDocument()) {
				return wait.ErrConditionMet
			}
			if why := w.never(message.GetDocument()); why != "" {
				return &finalError{why}
			}
		}
	})
}

func (w condition) met(document []byte) bool {
	var object struct {
		Metadata struct {
			Generation int64 `json:"generation"`
		} `json:"metadata"`
		Status struct {
			ObservedGeneration *int64 `json:"observedGeneration"`
			Conditions         []struct {
				Type   string `json:"type"`
				Status string `json:"status"`
			} `json:"conditions"`
		} `json:"status"`
	}
	if json.Unmarshal(document, &object) != nil {
		return false // no object, but that all of them have been sent
	}
	if seen := object.Status.ObservedGeneration; seen != nil && *seen < object.Metadata.Generation {
		return false
	}
	if w.path != nil {
		return w.leads(document)
	}
	for _, have := range object.Status.Conditions {
		if strings.EqualFold(have.Type, w.kind) {
			return strings.EqualFold(have.Status, w.status)
		}
	}
	return false
}

// ends are the conditions after which an object gets into no other, of the kinds that come to an end.
var ends = map[string][]string{"Job": {"Complete", "Failed"}}

// never says why an object cannot get into the condition any more, "" if it can.
func (w condition) never(document []byte) string {
	var object struct {
		Kind   string `json:"kind"`
		Status struct {
			Phase      string `json:"phase"`
			Reason     string `json:"reason"`
			Message    string `json:"message"`
			Conditions []struct {
				Type    string `json:"type"`
				Status  string `json:"status"`
				Reason  string `json:"reason"`
				Message string `json:"message"`
			} `json:"conditions"`
		} `json:"status"`
	}
	if w.path != nil || json.Unmarshal(document, &object) != nil {
		return ""
	}
	said := func(what string, why ...string) string {
		why = slices.DeleteFunc(why, func(text string) bool { return text == "" })
		return strings.Join(append([]string{"it " + what}, why...), ": ")
	}
	status := &object.Status
	if object.Kind == "Pod" && (status.Phase == "Succeeded" || status.Phase == "Failed") {
		return said("has ended as "+status.Phase, status.Reason, status.Message)
	}
	for _, c := range status.Conditions {
		if c.Status == "True" && slices.Contains(ends[object.Kind], c.Type) {
			return said("is "+c.Type, c.Reason, c.Message)
		}
	}
	return ""
}

// leads reports whether the path leads to the value, or to any where none was given.
func (w condition) leads(document []byte) bool {
	object, err := output.DecodeJSON(document)
	if err != nil {
		return false
	}
	found, err := output.ValuesAt(w.path, object)
	if err != nil || output.SortKey(found) == nil {
		return false
	}
	return w.status == "" || output.FormatCell(w.path, found) == w.status
}
