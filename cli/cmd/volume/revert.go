package volume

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
	"github.com/skein-dev/skein/cli/internal/target"
	"github.com/skein-dev/skein/cli/internal/textutil"
	"github.com/skein-dev/skein/cli/internal/wait"
	"github.com/skein-dev/skein/internal/project/releaseplan"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

func revertCommand(s *cmdutil.Session) *cli.Command {
	return &cli.Command{
		Name: "revert", ArgsUsage: "CLAIM|PATH SNAPSHOT", Usage: "return a volume or a host path to a snapshot and wait",
		UsageText: `skein volume revert data before-upgrade
skein volume revert ./data before-upgrade
skein volume revert data before-upgrade --yes  do not ask`,
		Description: "The mirrored claims that the snapshot covers return to it, or the directories that the same " +
			"Pods write to. Their Pods restart. The command lists them, with the files of a directory " +
			"that it will delete or replace, and asks for confirmation. The current data is kept as another snapshot for " +
			"seven days unless its disk fills up, so you can undo the revert. \"skein volume snapshot " +
			"CLAIM --list\" lists the snapshots.",
		Flags:  append(cmdutil.WaitFlags(), cmdutil.DiscardFlag(), &cli.BoolFlag{Name: "yes", Aliases: []string{"y"}, Usage: "do not ask for confirmation"}),
		Action: s.Action(revertVolume),
	}
}

func revertVolume(s *cmdutil.Session, c *cli.Context) error {
	if claim, name, _ := strings.Cut(c.Args().First(), "@"); c.NArg() == 1 && claim != "" && name != "" {
		return clierr.Usage(suggestCommand(c, "revert", claim, name), "the claim and the snapshot must be separate arguments")
	}
	if c.NArg() < 2 {
		return clierr.MissingArg(c, "a claim and a snapshot")
	}
	if c.NArg() > 2 {
		return clierr.UnexpectedArg(c, c.Args().Get(2))
	}
	r := &revertOp{session: s, name: c.Args().Get(1), requestID: rand.Text()}

	var err error
	r.cluster, r.claim, err = target.ConnectForData(s, c, c.Args().Get(0))
	if err != nil {
		return err
	}
	waiter, err := wait.New(s, c, r.cluster)
	if err != nil {
		return err
	}
	if err := r.confirm(c); err != nil {
		return err
	}

	subject := releaseplan.DirectoryName(r.claim)
	if waiter.Disabled {
		return r.cluster.Repeat(c.Context, func(ctx context.Context) error {
			return wait.UntilAccepted(ctx, s, subject, "reverting", waiter, r.open)
		})
	}
	waiter.MakesChange = true
	waiter.StatusHint = `"skein status" shows the progress`
	err = waiter.Follow(c.Context, subject, s.Now().Add(waiter.Timeout), r.open)
	if r.last.GetReverted() { // also if the Pods do not become ready, which is a reason to undo the revert
		r.printResult()
	}
	return err
}

// A revertOp is one run of "volume revert".
type revertOp struct {
	session   *cmdutil.Session
	cluster   *client.Cluster
	claim     string // or a host path
	name      string // of the snapshot
	requestID string

	snapshotID  string                        // that the user has confirmed
	discards    bool                          // likewise
	directories []*skeinv1.DirectoryChanges   // likewise
	last        *skeinv1.RevertVolumeResponse // nil until the first response
}

// confirm shows the effects of the revert and asks the user.
func (r *revertOp) confirm(c *cli.Context) error {
	plan, err := r.cluster.PreviewVolumeRevert(c.Context, &skeinv1.PreviewVolumeRevertRequest{
		Namespace: r.cluster.Namespace, Claim: r.claim, Name: r.name, Discard: c.Bool(cmdutil.DiscardNewerData),
	})
	if err != nil {
		return err
	}
	r.snapshotID = plan.GetSnapshotId()
	r.discards = plan.GetDiscards()
	r.directories = releaseplan.Revertible(plan.GetDirectories())

	silent := c.Bool("quiet") && c.Bool("yes") && len(r.directories) == 0
	if !silent {
		r.printPlan(plan)
	}
	return r.session.Confirm(c, "Revert to this snapshot?")
}

// printPlan writes to standard error, so that the plan stays next to the question.
func (r *revertOp) printPlan(plan *skeinv1.VolumeRevertPlan) {
	s := r.session
	line := func(name, text string) { fmt.Fprintf(s.Stderr, "%-11s %s\n", name+":", text) }

	line("Snapshot", fmt.Sprintf("%s, %s old, taken at %s", textutil.Sanitize(r.name), ageOf(s, plan.GetAt()), formatTime(plan.GetAt())))
	if len(plan.GetClaims()) > 0 {
		line("Reverts", joinRefs("persistentvolumeclaim", plan.GetClaims()))
	}
	for _, effect := range releaseplan.Directories(plan.GetDirectories()) {
		line(effect.Title, textutil.Sanitize(effect.Text))
	}
	if plan.GetDiscards() {
		line("Discards", "all writes since the snapshot; this cannot be undone")
	}
	if names := plan.GetDiscardedSnapshots(); len(names) > 0 {
		line("Deletes", textutil.Sanitize("snapshot "+strings.Join(names, ", snapshot ")))
	}
	if len(plan.GetLeftOut()) > 0 {
		line("Keeps data", joinRefs("persistentvolumeclaim", plan.GetLeftOut())+" (not in the snapshot)")
	}
	for _, path := range plan.GetLeftOutPaths() {
		line("Keeps data", releaseplan.Quote(path)+" (not in the snapshot)")
	}
	if len(plan.GetPods()) > 0 {
		line("Restarts", joinRefs("pod", plan.GetPods()))
	} else {
		line("Restarts", "no Pods")
	}
}

// open starts the revert. After a change of the leader, it follows the same revert.
func (r *revertOp) open(ctx context.Context, remaining time.Duration) (wait.AwaitStream, error) {
	var directories []string
	for _, d := range r.directories {
		directories = append(directories, d.GetName())
	}

	stream, err := r.cluster.RevertVolume(ctx, &skeinv1.RevertVolumeRequest{
		Namespace: r.cluster.Namespace, Claim: r.claim, Name: r.name, SnapshotId: r.snapshotID, RequestId: r.requestID,
		TimeoutMs: remaining.Milliseconds(), Started: r.last.GetStarted(), Discard: r.discards, Directories: directories,
	})
	return progressStream[*skeinv1.RevertVolumeResponse]{stream, &r.last}, err
}

func (r *revertOp) printResult() {
	s := r.session
	var reverted []string
	for _, claim := range r.last.GetStarted().GetClaims() {
		reverted = append(reverted, "persistentvolumeclaim/"+claim)
	}
	for _, d := range r.directories {
		reverted = append(reverted, releaseplan.DirectoryLabel(d))
	}
	fmt.Fprintln(s.Text(), textutil.Sanitize(strings.Join(reverted, ", ")+" reverted to snapshot "+r.name))

	if r.discards {
		fmt.Fprintln(s.Text(), "the newer data was discarded")
		return
	}
	previous := r.last.GetSetAside()
	if previous == nil {
		s.Warn([]string{"the previous data was not kept, so this revert cannot be undone"})
		return
	}
	text := "the previous data is kept as snapshot " + previous.GetName()
	if previous.GetExpires() > 0 {
		text += " until " + formatDate(previous.GetExpires())
	}
	undo := fmt.Sprintf(`to undo the revert, run "skein volume revert %s %s"`, textutil.ShellQuote(r.claim), textutil.ShellQuote(previous.GetName()))
	free := cmdutil.DeleteSetAsideHint(r.cluster.Namespace, r.claim, previous.GetName())
	fmt.Fprintln(s.Text(), textutil.Sanitize(text))
	fmt.Fprintln(s.Text(), textutil.Sanitize(s.Qualify(free)))
	fmt.Fprintln(s.Text(), textutil.Sanitize(s.Qualify(undo)))
}
