package rollout

import (
	"context"
	"crypto/rand"
	"fmt"
	"strings"
	"time"

	"github.com/urfave/cli/v2"

	"github.com/skein-dev/skein/cli/internal/client"
	"github.com/skein-dev/skein/cli/internal/clierr"
	"github.com/skein-dev/skein/cli/internal/cmdutil"
	"github.com/skein-dev/skein/cli/internal/project/lifecycle"
	"github.com/skein-dev/skein/cli/internal/releasewatch"
	"github.com/skein-dev/skein/cli/internal/resource"
	"github.com/skein-dev/skein/cli/internal/textutil"
	"github.com/skein-dev/skein/cli/internal/wait"
	"github.com/skein-dev/skein/internal/project/releaseplan"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

// An undoOp is one run of "rollout undo" for a project, or with --data.
type undoOp struct {
	session *cmdutil.Session
	cluster *client.Cluster
	request *skeinv1.UndoReleaseRequest
	plan    *skeinv1.UndoPlan
	last    *skeinv1.AwaitUndoResponse // nil until the first response
}

func undo(s *cmdutil.Session, c *cli.Context) error {
	if c.Bool(cmdutil.DiscardNewerData) && !c.Bool("data") {
		return clierr.Usage("add --data to return the volumes to their earlier data", "--discard-newer-data requires --data")
	}
	if c.Args().Present() && !c.Bool("data") {
		return changeRollout(s, skeinv1.RolloutChange_ROLLOUT_CHANGE_UNDO)(c)
	}
	u, err := newUndoOp(s, c)
	if err != nil {
		return err
	}
	waiter, err := wait.New(s, c, u.cluster)
	if err != nil {
		return err
	}

	u.plan, err = u.cluster.UndoRelease(client.Idempotent(c.Context), u.request)
	if err != nil {
		return err
	}
	silent := c.Bool("quiet") && c.Bool("yes") && len(u.plan.GetDirectories()) == 0
	if u.request.GetData() && !silent {
		u.printPlan(u.target(c.Context))
		u.printPlan(u.text().Data(s.Now(), textutil.Age)...)
	}
	if !c.Bool("quiet") {
		u.printPlan(u.text().Inputs()...)
	}
	s.Warn(u.plan.GetWarnings())

	if c.Bool("dry-run") {
		u.printChanges(c)
		u.printResult(c)
		return nil
	}
	if u.request.GetData() {
		if err := s.Confirm(c, releaseplan.DataQuestion); err != nil {
			return err
		}
	}

	kills := lifecycle.WatchKills(c.Context, u.cluster)
	defer kills.Warn(c.Context, s)

	u.request.Confirmed = u.plan
	if _, err := u.cluster.UndoRelease(client.Idempotent(c.Context), u.request); err != nil {
		return err
	}
	u.printChanges(c)
	if waiter.Disabled {
		u.printNextSteps()
	} else if err := u.await(c.Context, waiter); err != nil {
		return err
	}

	u.printResult(c)
	return nil
}

func newUndoOp(s *cmdutil.Session, c *cli.Context) (*undoOp, error) {
	if err := checkToRevision(c); err != nil {
		return nil, err
	}
	u := &undoOp{session: s, request: &skeinv1.UndoReleaseRequest{To: int64(c.Int("to-revision")), Data: c.Bool("data"), Id: rand.Text()}}
	u.request.Discard = c.Bool(cmdutil.DiscardNewerData)
	u.request.AllowDirectories = true // without data, the plan then states whether there is any

	var err error
	if !c.Args().Present() {
		if u.cluster, err = connectToProject(s, c); err != nil {
			return nil, err
		}
		u.request.Namespace = u.cluster.Namespace
		return u, nil
	}

	var ref *skeinv1.ObjectRef
	if u.cluster, ref, err = deploymentArg(s, c); err != nil {
		return nil, err
	}
	if resource.LookupKind(ref.GetKind()).Name != "Deployment" {
		return nil, clierr.Usage(`to return another workload's volumes to a snapshot, use "skein volume revert"`, "--data requires a Deployment or a Compose project")
	}
	u.request.Namespace = ref.GetNamespace()
	u.request.Deployment = ref.GetName()
	return u, nil
}

// commandFor returns the command that returns to a release and its data.
func (u *undoOp) commandFor(number int64) string {
	name := ""
	if deployment := u.request.GetDeployment(); deployment != "" {
		name = " deploy/" + deployment
	}
	return fmt.Sprintf("skein rollout undo%s --data --to-revision %d -n %s", name, number, u.cluster.Namespace)
}

func (u *undoOp) text() releaseplan.Undo { return releaseplan.Undo{Request: u.request, Plan: u.plan} }

// printPlan writes to standard error, so that the plan stays next to the question.
func (u *undoOp) printPlan(lines ...releaseplan.Line) {
	for _, line := range lines {
		fmt.Fprintf(u.session.Stderr, "%-11s %s\n", line.Title+":", textutil.Sanitize(line.Text))
	}
}

// target describes the version to which the undo returns.
func (u *undoOp) target(ctx context.Context) releaseplan.Line {
	if u.request.GetDeployment() != "" {
		return u.text().Target(nil)
	}

	resp, err := u.cluster.ListReleases(ctx, &skeinv1.ListReleasesRequest{Namespace: u.request.GetNamespace()})
	line := u.text().Target(resp.GetReleases())
	if err != nil {
		line.Text += "; its outcome is unknown: " + clierr.From(err).Message
	}
	return line
}

func (u *undoOp) printChanges(c *cli.Context) {
	s := u.session
	note := cmdutil.DryRunNote(c)
	if u.request.GetDeployment() == "" && !c.Bool("quiet") {
		for _, change := range u.plan.GetChanges() {
			fmt.Fprintf(s.Text(), "%s%s\n", textutil.Sanitize(resource.FormatRef(change.GetObject())+" "+change.GetAction()), note)
		}
	}
}

func (u *undoOp) printResult(c *cli.Context) {
	text := u.text().Subject() + " back to " + u.text().Label(u.plan.GetTo())
	if u.request.GetData() {
		text += " with its data"
		if kept := u.plan.GetKept(); len(kept) > 0 {
			text += ", except in " + strings.Join(kept, ", ")
		}
	}
	fmt.Fprintf(u.session.Text(), "%s%s\n", textutil.Sanitize(text), cmdutil.DryRunNote(c))
}

// await follows the undo, and then its workloads.
func (u *undoOp) await(ctx context.Context, waiter *wait.Waiter) error {
	err := waiter.Follow(ctx, u.text().Subject(), u.session.Now().Add(waiter.Timeout), u.open)
	if ctx.Err() != nil {
		return &clierr.Failure{Message: "stopped waiting; the undo continues in the cluster", Hint: `run "skein status" to see its progress`, Code: clierr.ExitCanceled}
	}

	returned := err == nil || u.last.GetSetAside() != ""
	if err == nil {
		err = u.awaitServices(ctx, waiter)
	}
	if returned { // also if the Pods do not become ready, which is a reason to undo the undo
		u.printNextSteps()
	}
	return err
}

// awaitServices waits for the outcome of an undo whose workloads may all start.
func (u *undoOp) awaitServices(ctx context.Context, waiter *wait.Waiter) error {
	if u.request.GetDeployment() == "" {
		opt := releasewatch.Options{Waiter: waiter, ID: u.request.GetId(), Undo: true, Warned: u.plan.GetWarnings()}
		_, err := releasewatch.Watch(ctx, opt)
		return err
	}

	if warning := u.last.GetWarning(); warning != "" {
		u.session.Warn([]string{warning})
	}
	return waiter.All(ctx, u.last.GetWorkloads(), false)
}

func (u *undoOp) open(ctx context.Context, remaining time.Duration) (wait.AwaitStream, error) {
	stream, err := u.cluster.AwaitUndo(ctx, &skeinv1.AwaitUndoRequest{
		Namespace: u.request.GetNamespace(), Deployment: u.request.GetDeployment(), Id: u.request.GetId(), TimeoutMs: remaining.Milliseconds(),
	})
	return undoStream{stream, u}, err
}

// An undoStream passes on the progress of an undo, and keeps the latest message.
type undoStream struct {
	stream interface {
		Receive() (*skeinv1.AwaitUndoResponse, error)
		Close() error
	}
	op *undoOp
}

func (s undoStream) Receive() (*skeinv1.AwaitResponse, error) {
	message, err := s.stream.Receive()
	if err != nil {
		return nil, err
	}
	s.op.last = message
	return message.GetProgress(), nil
}

func (s undoStream) Close() error { return s.stream.Close() }

// printNextSteps prints where the data is, and the command that changes that.
func (u *undoOp) printNextSteps() {
	s := u.session
	printLine := func(format string, args ...any) {
		fmt.Fprintln(s.Text(), textutil.Sanitize(s.Qualify(fmt.Sprintf(format, args...))))
	}

	if !u.request.GetData() {
		if u.plan.GetHasData() {
			printLine(`the data was not rolled back; to return it too, run "%s"`, u.commandFor(u.plan.GetTo()))
		}
		return
	}
	if u.plan.GetDiscards() {
		printLine("the newer data is discarded")
		return
	}
	if name := u.last.GetSetAside(); name != "" {
		printLine("the newer data is kept as snapshot %s until %s", name, formatTime(u.last.GetSetAsideUntil()))
		for _, hint := range u.setAsideHints(name) {
			printLine("%s", hint)
		}
	}
	printLine(`to undo the undo, run "%s"`, u.commandFor(u.plan.GetFrom()))
}

// setAsideHints returns the commands that read and delete the snapshot with the newer data.
func (u *undoOp) setAsideHints(snapshot string) (hints []string) {
	namespace := u.cluster.Namespace
	var directories []string
	for _, d := range releaseplan.Revertible(u.plan.GetDirectories()) {
		directories = append(directories, d.GetName())
	}

	covered := u.plan.GetClaims()
	if len(covered) == 0 {
		covered = directories
		directories = nil
	}
	for _, name := range covered { // "cp" reads one of them, but a deletion covers all
		hints = append(hints, fmt.Sprintf(`to read it, run "skein cp -n %s %s DIRECTORY"`, namespace, textutil.ShellQuote(name+"@"+snapshot+":.")))
	}
	if len(covered) > 0 {
		hints = append(hints, cmdutil.DeleteSetAsideHint(namespace, covered[0], snapshot))
	}

	if len(directories) > 0 {
		hints = append(hints, fmt.Sprintf(`the directories have a snapshot of their own; to see it, run "skein volume snapshot %s -n %s --list"`,
			textutil.ShellQuote(directories[0]), namespace))
	}
	return hints
}
