package cluster

import (
	"context"
	"fmt"
	"io"
	"strings"
	"time"

	"github.com/urfave/cli/v2"

	"github.com/skein-dev/skein/cli/internal/client"
	"github.com/skein-dev/skein/cli/internal/clierr"
	"github.com/skein-dev/skein/cli/internal/cmdutil"
	"github.com/skein-dev/skein/cli/internal/textutil"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

const (
	operationPoll = 500 * time.Millisecond
	// requestTimeout is how long a request is repeated while there is no leader.
	requestTimeout = 15 * time.Second
	// contactTimeout is how long the cluster may be unreachable during an operation. The node that the
	// CLI talks to is rebooted too.
	contactTimeout = 20 * time.Minute
)

// operationFlags returns the flags that upgrade and reboot share.
func operationFlags(noun, abort string) []cli.Flag {
	return []cli.Flag{
		&cli.BoolFlag{Name: "yes", Aliases: []string{"y"}, Usage: "do not ask for confirmation"},
		&cli.BoolFlag{Name: "dry-run", Usage: "check the nodes and print the plan, without changing anything"},
		&cli.BoolFlag{Name: "no-wait", Usage: "return as soon as the " + noun + " has started"},
		&cli.StringFlag{Name: "timeout", Value: "15m", Usage: "stop the " + noun + " if one step takes longer than `DURATION`"},
		&cli.BoolFlag{Name: "status", Usage: "follow the running " + noun + ", or show the last one"},
		&cli.BoolFlag{Name: "abort", Usage: abort},
	}
}

// checkOperationMode rejects arguments and flags that the selected mode would ignore. allowed lists
// the flags of each mode.
func checkOperationMode(c *cli.Context, allowed map[string]string) error {
	for _, mode := range []string{"abort", "status", "window"} {
		if _, exists := allowed[mode]; !exists || !c.IsSet(mode) {
			continue
		}
		if c.Args().Present() {
			return clierr.UnexpectedArg(c, c.Args().First())
		}
		for _, name := range strings.Fields("abort status window dry-run no-wait timeout settle package sha256 signed-by " + replaceFlag) {
			if c.IsSet(name) && name != mode && !strings.Contains(allowed[mode], name) {
				return clierr.Usage("", "--%s cannot be used with --%s", name, mode)
			}
		}
	}
	return nil
}

// secondsFlag returns the value of a duration flag.
func secondsFlag(c *cli.Context, name string) (int64, error) {
	d, err := cmdutil.ParseDuration("--"+name, c.String(name))
	if err == nil && d < time.Second {
		return 0, clierr.Usage("", "--%s must be at least one second", name)
	}
	return int64(d / time.Second), err
}

// askLeader repeats a call that is safe to repeat until a leader answers.
func askLeader[Req, Resp any](ctx context.Context, call func(context.Context, Req) (Resp, error), req Req) (Resp, error) {
	for start := time.Now(); ; {
		resp, err := call(ctx, req)
		if err == nil || ctx.Err() != nil || !client.IsTransient(err) || time.Since(start) > requestTimeout || !client.Sleep(ctx, operationPoll) {
			return resp, err
		}
	}
}

// An operationPrinter prints the changes to an operation.
type operationPrinter struct {
	out     io.Writer
	states  map[string]string
	message string
}

func (p *operationPrinter) print(op *skeinv1.OperationInfo) {
	for _, n := range op.GetNodes() {
		if text := nodeProgress(op, n); text != p.states[n.GetName()] {
			p.states[n.GetName()] = text
			if text != "" {
				fmt.Fprintf(p.out, "node/%s %s\n", textutil.Sanitize(n.GetName()), textutil.Sanitize(text))
			}
		}
	}
	ended := op.GetPhase() == "Done" || op.GetPhase() == "Stopped" || op.GetPhase() == "Aborted"
	if message := op.GetMessage(); message != p.message && message != "" && !ended {
		p.message = message
		fmt.Fprintln(p.out, "  "+textutil.Sanitize(message))
	}
}

func nodeProgress(op *skeinv1.OperationInfo, n *skeinv1.OperationNode) string {
	if op.GetType() == "Reboot" {
		return map[string]string{"Draining": "draining", "Instructed": "rebooting", "Done": "rebooted", "Failed": "failed", "Skipped": "skipped"}[n.GetState()]
	}
	if op.GetType() == typeReplacement {
		return map[string]string{
			"Instructed": "replacing its mirror process", "Done": "has a new mirror process", "Failed": "failed", "Skipped": "skipped",
		}[n.GetState()]
	}
	return map[string]string{
		"Instructed": "upgrading", "Done": "runs " + op.GetVersion(), "Failed": "failed", "Skipped": "was removed",
		"Reverting": "reverting", "Reverted": "runs " + n.GetFromVersion() + " again",
	}[n.GetState()]
}

// followOperation prints an operation's progress until it ends, or only its current state with
// --no-wait. It returns an error unless the outcome is the one that the command asked for.
func followOperation(s *cmdutil.Session, c *cli.Context, api *client.Cluster, op *skeinv1.OperationInfo) error {
	noun := strings.ToLower(textutil.Sanitize(op.GetType()))
	command := noun
	if op.GetType() == typeReplacement {
		noun = "replacement"
		command = "upgrade"
	}
	id := op.GetId()
	reattach := `follow it with "skein cluster ` + command + ` --status"`
	printer := &operationPrinter{out: s.Text(), states: map[string]string{}}
	printer.print(op)
	if op.GetActive() && c.Bool("no-wait") {
		fmt.Fprintf(s.Text(), "The %s is in progress; %s.\n", noun, s.Qualify(reattach))
		return nil
	}
	for contact, silent := time.Now(), false; op.GetActive(); {
		if !client.Sleep(c.Context, operationPoll) {
			fmt.Fprintf(s.Stderr, "The %s continues; %s.\n", noun, s.Qualify(reattach))
			return c.Context.Err()
		}
		ctx, cancel := context.WithTimeout(c.Context, requestTimeout)
		resp, err := api.GetOperation(ctx, &skeinv1.GetOperationRequest{})
		cancel()
		switch { // a node that is starting or stopping fails in many ways, so every error is retried
		case err != nil && time.Since(contact) > contactTimeout:
			return clierr.Failed(reattach, "the %s may still be running, but the cluster has not answered for %s: %v", noun, textutil.Age(contactTimeout), err)
		case err != nil:
			if !silent && time.Since(contact) > requestTimeout {
				silent = true
				fmt.Fprintln(s.Text(), "  waiting for the cluster to answer")
			}
		case resp.GetOperation().GetId() != id:
			return clierr.Failed(`see "skein status"`, "the %s has ended, and another operation has started", noun)
		default:
			op = resp.GetOperation()
			contact = time.Now()
			silent = false
			printer.print(op)
		}
	}

	message := textutil.Sanitize(op.GetMessage())
	switch {
	case op.GetPhase() == "Stopped":
		return clierr.Failed(textutil.Sanitize(op.GetHint()), "the %s has stopped: %s", noun, message)
	case op.GetPhase() == "Aborted" && !c.Bool("abort") && !c.Bool("status"):
		return clierr.Failed("", "the %s was aborted: %s", noun, message)
	case op.GetPhase() == "Aborted":
		fmt.Fprintf(s.Text(), "The %s was aborted: %s.\n", noun, message)
	default:
		fmt.Fprintf(s.Text(), "The %s is complete: %s.\n", noun, message)
	}
	return nil
}

// showOperation implements --status. describe prints what precedes the operation.
func showOperation(s *cmdutil.Session, c *cli.Context, api *client.Cluster, describe func(*skeinv1.OperationResponse)) error {
	resp, err := askLeader(c.Context, api.GetOperation, &skeinv1.GetOperationRequest{})
	if err != nil {
		return err
	}
	describe(resp)
	op := resp.GetOperation()
	if op == nil {
		fmt.Fprintln(s.Text(), "No upgrade or reboot has run.")
		return nil
	}
	title := op.GetType()
	if title == typeReplacement {
		title = "Replacement of mirror processes"
	}
	fmt.Fprintf(s.Text(), "%s started at %s\n", textutil.Sanitize(title), formatUnix(op.GetStartedUnix()))
	return followOperation(s, c, api, op)
}

// abortOperation implements --abort.
func abortOperation(s *cmdutil.Session, c *cli.Context, api *client.Cluster, call func(context.Context, *skeinv1.AbortOperationRequest) (*skeinv1.OperationResponse, error)) error {
	resp, err := askLeader(c.Context, call, &skeinv1.AbortOperationRequest{})
	if err != nil {
		return err
	}
	return followOperation(s, c, api, resp.GetOperation())
}

func formatUnix(seconds int64) string {
	return time.Unix(seconds, 0).UTC().Format("Mon 2006-01-02 15:04 UTC")
}
