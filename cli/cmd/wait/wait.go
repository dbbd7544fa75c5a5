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
		Category:  cmdutil.GroupManage,
		Usage:     "wait for objects to meet a condition or be deleted",
		ArgsUsage: "--for CONDITION KIND NAME… | KIND/NAME… | KIND -l SELECTOR | KIND --all",
		UsageText: `skein wait --for condition=Ready pod/web-1
skein wait --for condition=Ready pods -l app=web --timeout 60s
skein wait --for condition=Available deploy/web
skein wait --for jsonpath='{.status.phase}'=Running pod/web-1
skein wait --for create pod/web-1  until it exists, in any state
skein wait --for delete pod/web-1`,
		Description: "In --for condition=TYPE, TYPE is the type of an entry in status.conditions, as shown by " +
			"\"skein get -o yaml\". To wait for the newest revision of a Deployment, use \"skein rollout status -w\".",
		Flags: append([]cli.Flag{
			&cli.StringFlag{Name: "for", Usage: "`CONDITION` to wait for: condition=TYPE, condition=TYPE=False, jsonpath={PATH}=VALUE, " +
				"create or delete (required)"},
			&cli.StringFlag{Name: "timeout", Value: "30s", Usage: "stop waiting after `DURATION`; 0 or less waits forever"},
			cmdutil.SelectorFlag(),
			&cli.StringFlag{Name: "field-selector", Usage: "filter by field `SELECTOR`, such as spec.nodeName=n1"},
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
	if strings.HasPrefix(c.String("timeout"), "-") { // kubectl treats a negative timeout as one week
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
	selected := c.Bool("all") || c.String("selector") != "" || c.String("field-selector") != ""
	switch named := refs[0].GetName() != ""; {
	case want.kind == created && !named:
		return clierr.Usage("specify a name: skein wait --for create KIND/NAME", "--for create requires a name; a selector only matches existing objects")
	case named == selected:
		return clierr.MissingArg(c, "exactly one of the following: object names, a selector or --all")
	case selected:
		if refs, err = resource.Find(cluster, c, refs); err != nil {
			return err
		}
		if len(refs) == 0 && want.kind != "" {
			return clierr.Failed(`run "skein get `+c.Args().First()+`" to list the existing objects`, "no matching objects found")
		}
	}
	if want.kind == "" {
		var deleted []*skeinv1.Applied
		for _, ref := range refs {
			deleted = append(deleted, &skeinv1.Applied{Object: ref, Awaitable: true})
		}
		return waiter.All(c.Context, deleted, true)
	}
	errs := waiter.Each(len(refs), func(i int, deadline time.Time) error {
		ctx, cancel := context.WithTimeoutCause(c.Context, deadline.Sub(s.Now()), wait.ErrTimeout)
		defer cancel()
		return want.await(ctx, s, cluster, refs[i], waiter.Timeout)
	})
	for i, ref := range refs {
		if errs[i] == nil {
			fmt.Fprintf(s.Text(), "%s condition met\n", textutil.Sanitize(resource.FormatRef(ref)))
		}
	}
	return clierr.Join(errs)
}

// A condition is the state to wait for: an entry of status.conditions with a given type and status,
// or a JSONPath with an expected value. The zero value stands for deletion.
type condition struct {
	kind, status string // if path is set: the JSONPath text and the expected value ("" for any)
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
	prefix, rest, _ := strings.Cut(text, "=")
	kind, status, hasStatus := strings.Cut(rest, "=")
	if !hasStatus {
		status = "True"
	}
	if prefix != "condition" || kind == "" || status == "" {
		return condition{}, clierr.Usage("--for condition=Ready, --for condition=Available, --for delete", "invalid --for %q: expected condition=TYPE, jsonpath={PATH}=VALUE, create or delete", text)
	}
	return condition{kind: kind, status: status}, nil
}

// created is the kind of the condition that is met once an object exists.
const created = "create"

// awaitCreation returns nil once the object exists.
func awaitCreation(ctx context.Context, cluster *client.Cluster, ref *skeinv1.ObjectRef, timeout time.Duration) error {
	for {
		err := resource.Lookup(ctx, cluster, ref)
		if err == nil || connect.CodeOf(err) != connect.CodeNotFound && !client.IsTransient(err) && ctx.Err() == nil {
			return err
		}
		if !client.Sleep(ctx, createPoll) {
			if errors.Is(context.Cause(ctx), wait.ErrTimeout) {
				return &clierr.Failure{Message: fmt.Sprintf("%s does not exist after %s", resource.FormatRef(ref), timeout), Code: clierr.ExitNotConverged}
			}
			return ctx.Err()
		}
	}
}

// createPoll is the polling interval of "wait --for create".
const createPoll = 500 * time.Millisecond

// finalError indicates that an object has reached a terminal state and can never meet the
// condition.
type finalError struct{ reason string }

func (e *finalError) Error() string { return e.reason }

// await returns nil once the object meets the condition and its current generation has been
// observed.
func (w condition) await(ctx context.Context, s *cmdutil.Session, cluster *client.Cluster, ref *skeinv1.ObjectRef, timeout time.Duration) error {
	if w.kind == created && w.path == nil {
		return awaitCreation(ctx, cluster, ref, timeout)
	}
	object, _, err := resource.Read(ctx, cluster, ref) // a watch would not report a missing object
	if missing := w.missingCondition(object); missing != "" && err == nil {
		fmt.Fprintln(s.Stderr, textutil.Sanitize(resource.FormatRef(ref)+" "+missing+"; waiting for that condition to appear"))
	}
	if err == nil || client.IsTransient(err) {
		err = w.watch(ctx, s, cluster, ref)
	}
	var final *finalError
	switch {
	case errors.Is(err, wait.ErrConditionMet):
		return nil
	case errors.As(err, &final):
		return clierr.Failed("run \"skein explain "+resource.FormatRef(ref)+"\" to see why", "%s will never be %s=%s: %s", resource.FormatRef(ref), w.kind, w.status, final.reason)
	case errors.Is(context.Cause(ctx), wait.ErrTimeout), connect.CodeOf(err) == connect.CodeDeadlineExceeded: // the client or the server may time out first
		text := fmt.Sprintf("%s is not %s=%s after %s", resource.FormatRef(ref), w.kind, w.status, timeout)
		if last, _, err := resource.Read(context.WithoutCancel(ctx), cluster, ref); err == nil && w.missingCondition(last) != "" {
			text += ": it " + w.missingCondition(last)
		}
		return &clierr.Failure{
			Message: text,
			Hint:    "run \"skein describe " + resource.FormatRef(ref) + "\" to see why", Code: clierr.ExitNotConverged,
		}
	}
	return err
}

// missingCondition returns a message if the object has conditions but none of them has the
// requested type. Otherwise it returns "".
func (w condition) missingCondition(object map[string]any) string {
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
	return fmt.Sprintf("has no condition %s (it has %s)", w.kind, strings.Join(types, ", "))
}

// watch returns ErrConditionMet once the object meets the condition.
func (w condition) watch(ctx context.Context, s *cmdutil.Session, cluster *client.Cluster, ref *skeinv1.ObjectRef) error {
	return wait.Reconnect(ctx, s, func(ctx context.Context, alive func()) error {
		stream, err := cluster.Watch(ctx, &skeinv1.GetRequest{
			Kind: ref.GetKind(), Namespace: ref.GetNamespace(), Name: ref.GetName(), Format: skeinv1.Format_FORMAT_JSON,
		})
		if err != nil {
			return err
		}
		defer func() { _ = stream.Close() }() // Receive reports any error
		for {
			message, err := stream.Receive()
			if err != nil {
				return err
			}
			alive()
			if w.met(message.GetDocument()) {
				return wait.ErrConditionMet
			}
			if why := w.unreachableReason(message.GetDocument()); why != "" {
				return &finalError{why}
			}
		}
	})
}

func (w condition) met(document []byte) bool {
	var object struct {
		Kind     string `json:"kind"`
		Metadata struct {
			Generation int64 `json:"generation"`
		} `json:"metadata"`
		Status struct {
			ObservedGeneration *int64 `json:"observedGeneration"`
			Conditions         []struct {
				Type               string `json:"type"`
				Status             string `json:"status"`
				ObservedGeneration *int64 `json:"observedGeneration"`
			} `json:"conditions"`
		} `json:"status"`
	}
	if json.Unmarshal(document, &object) != nil {
		return false // a sync marker, not an object
	}
	if observed := object.Status.ObservedGeneration; observed != nil && *observed < object.Metadata.Generation {
		return false
	}
	if w.path != nil {
		return w.pathMatches(document)
	}
	for _, cond := range object.Status.Conditions {
		if strings.EqualFold(cond.Type, w.kind) {
			stale := object.Kind != "Pod" && cond.ObservedGeneration != nil && *cond.ObservedGeneration < object.Metadata.Generation
			return !stale && strings.EqualFold(cond.Status, w.status)
		}
	}
	return false
}

// terminalConditions lists, by kind, the conditions after which an object no longer changes.
var terminalConditions = map[string][]string{"Job": {"Complete", "Failed"}}

// unreachableReason returns why the object can no longer meet the condition, or "" if it still can.
func (w condition) unreachableReason(document []byte) string {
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
	describe := func(state string, why ...string) string {
		why = slices.DeleteFunc(why, func(text string) bool { return text == "" })
		return strings.Join(append([]string{"it " + state}, why...), ": ")
	}
	status := &object.Status
	if object.Kind == "Pod" && (status.Phase == "Succeeded" || status.Phase == "Failed") {
		return describe("finished with phase "+status.Phase, status.Reason, status.Message)
	}
	for _, c := range status.Conditions {
		if c.Status == "True" && slices.Contains(terminalConditions[object.Kind], c.Type) {
			return describe("is "+c.Type, c.Reason, c.Message)
		}
	}
	return ""
}

// pathMatches reports whether the path yields the expected value, or any value if none is expected.
func (w condition) pathMatches(document []byte) bool {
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
