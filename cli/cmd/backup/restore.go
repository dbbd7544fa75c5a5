package backup

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"runtime/debug"
	"slices"
	"strings"
	"time"

	"github.com/urfave/cli/v2"

	"github.com/skein-dev/skein/cli/internal/client"
	"github.com/skein-dev/skein/cli/internal/clierr"
	"github.com/skein-dev/skein/cli/internal/cmdutil"
	"github.com/skein-dev/skein/cli/internal/encryption"
	"github.com/skein-dev/skein/cli/internal/output"
	"github.com/skein-dev/skein/cli/internal/resource"
	"github.com/skein-dev/skein/cli/internal/textutil"
	"github.com/skein-dev/skein/cli/internal/upload"
	"github.com/skein-dev/skein/cli/internal/wait"
	"github.com/skein-dev/skein/internal/backup/clusterbackup"
	"github.com/skein-dev/skein/internal/text/bytesize"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

func backupRestoreCommand(s *cmdutil.Session) *cli.Command {
	return &cli.Command{
		Name: "restore", ArgsUsage: "DESTINATION", Usage: "restore a cluster backup and wait for its workloads",
		UsageText: `skein backup restore backups/ --passphrase-file backup.pass

# Copy a file of the project shop to this computer; needs no cluster
skein backup restore backups/ --passphrase-file backup.pass \
    -n shop --path ./data/wiki.db --to .

# Restore one namespace from the newest backup
skein backup restore s3://bucket/skein --identity-file key.txt -n shop

# The same for a file or directory of a claim
skein backup restore backups/ --passphrase-file backup.pass \
    -n shop --path data:uploads/logo.png --to .

# Create a staging copy of a namespace
skein backup restore backups/ --passphrase-file backup.pass \
    -n shop --into shop-staging

# Preview the restore of an older backup
skein backup restore backups/ --passphrase-file backup.pass \
    --from 2026-12-20T03 --dry-run`,
		Description: "Requires the admin role, except with --path. Writes all data to new volumes and " +
			"beside the host paths, and verifies it before it changes anything. Then restores images and configuration, " +
			"switches to the new data, and starts the workloads. The only node of a new cluster replaces the lost one. If the restore is interrupted, run the " +
			"command again. Without --replace, nothing is overwritten. With it, Pods are stopped until " +
			"their data is replaced. An incomplete backup, or one with damaged files, results in exit code 1. Backup schedules, " +
			"automatic updates, notification targets, DNS zones and floating addresses are restored " +
			"paused; see \"skein backup resume\". For a bucket, set AWS_ACCESS_KEY_ID and " +
			"AWS_SECRET_ACCESS_KEY, and also AWS_ENDPOINT_URL unless the bucket is on Amazon S3.",
		Flags: []cli.Flag{
			&cli.StringFlag{Name: "from", Usage: "backup `ID` or a unique prefix of it (default: the newest backup)"},
			encryption.PassphraseFlag("that the backup was created with"),
			&cli.StringFlag{Name: "identity-file", Usage: "`FILE` with the age secret key of one of the backup's recipients"},
			&cli.StringFlag{Name: "into", Usage: "restore a copy of one namespace as `NAMESPACE`, isolated and without its host names, published ports and privileges"},
			&cli.BoolFlag{Name: "allow-egress", Usage: "with --into, let the copy connect to everything but the original's Pods"},
			&cli.StringFlag{Name: "path", Usage: "restore nothing to a cluster, and copy `PATH` to this computer: a path as in the Compose file, or CLAIM:PATH"},
			&cli.StringFlag{Name: "to", Usage: "with --path, the name of the copy, or a `LOCAL` directory to create it in"},
			&cli.BoolFlag{Name: "replace", Usage: "overwrite existing objects, images and data; replaced volumes are kept for up to seven days, and host paths are renamed. With --path, overwrite local files, which are not kept"},
			&cli.BoolFlag{Name: "skip-existing", Usage: "skip claims and host paths that already have data, and restore everything else"},
			&cli.StringSliceFlag{Name: "node", Usage: "the `NODE` that replaces the backup's lost node; repeat it as OLD=NEW if there are several"},
			&cli.BoolFlag{Name: "yes", Aliases: []string{"y"}, Usage: "write host paths without asking, even if their own disks are not mounted"},
			&cli.BoolFlag{Name: "dry-run", Usage: "verify the backup and print the plan without changing anything"},
			&cli.BoolFlag{Name: "no-verify", Usage: "switch each volume as soon as it is read; corruption or a full disk then leaves the restore incomplete"},
			&cli.BoolFlag{Name: "no-wait", Usage: "do not wait until the workloads are ready, except for depends_on"},
			&cli.StringFlag{Name: "timeout", Value: "10m", Usage: "stop waiting for the workloads after `DURATION`; 0 waits forever"},
			&cli.BoolFlag{Name: "quiet", Aliases: []string{"q"}, Usage: "do not print progress"},
		},
		Action: s.Action(restoreClusterBackup),
	}
}

// clusterRestore holds the state of one "skein backup restore" run.
type clusterRestore struct {
	*cmdutil.Session
	cluster *client.Cluster
	backup  *chosenBackup
	objects []byte
	start   *skeinv1.RestoreClusterStart
	out     io.Writer // progress output
	wait    *wait.Waiter
	bars    bool // show the progress within each part

	hosts    *hostRestore
	projects projectResults
}

func restoreClusterBackup(s *cmdutil.Session, c *cli.Context) error {
	location, err := openBackupLocation(s, c)
	if err != nil {
		return err
	}
	if c.IsSet("path") || c.IsSet("to") {
		return extractPath(s, c, location)
	}
	r, err := openClusterRestore(s, c, location)
	if err != nil {
		return location.explain(err)
	}
	if r.wait, err = wait.New(s, c, r.cluster); err != nil {
		return err
	}
	plan, err := r.phase(c.Context, skeinv1.RestorePhase_RESTORE_PHASE_PLAN)
	if err != nil {
		return err
	}

	r.projects = newProjectResults(plan)
	r.hosts = &hostRestore{clusterRestore: r, plan: plan.GetHosts()}
	defer r.hosts.close()
	if err := r.hosts.inspect(c.Context); err != nil {
		return location.explain(err)
	}
	plan.Waiting = append(plan.Waiting, r.hosts.waiting()...)

	if err := r.verify(c.Context, r.unstagedParts(c, plan)); err != nil {
		return location.explain(fmt.Errorf("%w; nothing was changed", err))
	}
	return r.run(c, plan)
}

// unstagedParts returns the parts to verify in advance, because no staging does so.
func (r *clusterRestore) unstagedParts(c *cli.Context, plan *skeinv1.RestoreClusterResponse) []clusterbackup.Part {
	switch {
	case c.Bool("no-verify"):
		return nil
	case stagesData(c, plan):
		return r.requiredImages(plan)
	}

	parts := r.requiredParts(plan)
	if c.Bool("dry-run") {
		for _, p := range r.hosts.written() {
			parts = append(parts, p.part)
		}
	}
	return parts
}

// run reports plan, and executes it unless this is a dry run.
func (r *clusterRestore) run(c *cli.Context, plan *skeinv1.RestoreClusterResponse) error {
	location := r.backup.location
	unschedulable := r.announce(plan)
	gaps := slices.Concat(r.gapErrors(c, plan), r.hosts.gapErrors(c))
	moved := slices.Concat(r.movedPathErrors(c, plan), r.hosts.convertedErrors(c))
	damaged := r.backup.damageErrors(r.requiredParts(plan))
	replaced := r.findSetAside(c.Context, plan)
	if c.Bool("dry-run") {
		r.announceSetAside(replaced, " (dry run)")
		r.printPlan(plan)
		return clierr.Join(slices.Concat(gaps, moved, damaged))
	}

	for _, err := range slices.Concat(gaps, damaged) {
		r.Warn([]string{err.Error()})
	}
	if err := r.hosts.confirm(c); err != nil {
		return err
	}
	if err := r.hosts.stage(c.Context); err != nil {
		return r.stagingFailed(location.explain(err))
	}
	var staged *staging
	if stagesData(c, plan) {
		var err error
		staged, err = r.stage(c.Context, plan)
		if err != nil {
			return r.stagingFailed(location.explain(err))
		}
		defer staged.close()
	}

	r.announceSetAside(replaced, "")
	done, err := r.apply(c.Context, plan, staged)
	if err != nil {
		fmt.Fprintln(r.Stderr, "the restore is incomplete; run the same command again to continue")
		if r.start.GetReplace() {
			fmt.Fprintln(r.Stderr, r.Qualify(`until then, Pods that use the replaced claims may stay stopped; "skein status" lists the claims`))
		}
		return clierr.ForObject(location.explain(err), true) // omit "nothing was changed": earlier steps made changes
	}
	r.printUndo(replaced, done) // before the wait, which the user may interrupt
	notReady := r.awaitWorkloads(c.Context, plan, done)
	r.printResult(done, len(gaps)+len(moved) > 0)
	return clierr.Join(slices.Concat(unschedulable, []error{notReady}, gaps, moved, damaged))
}

// announce prints the warnings and notes of plan, and returns an error for each workload that fits no node.
func (r *clusterRestore) announce(plan *skeinv1.RestoreClusterResponse) (unschedulable []error) {
	r.Warn(foldWarnings(slices.Concat(r.backup.Contents.Warnings, plan.GetWarnings()), plan.GetApplied()))
	r.warnUnfrozen(r.requiredParts(plan))
	for _, split := range r.backup.Contents.SplitProjects() {
		if covers(r.backup.scope, split.Namespace) {
			r.Warn([]string{"the volumes and host paths of project " + split.Namespace + " are from different points in time: " + split.Split})
		}
	}
	for _, u := range plan.GetUnschedulable() {
		r.Warn([]string{u.GetReason()})
		unschedulable = append(unschedulable, &clierr.Failure{Message: u.GetReason(), Hint: u.GetHint(), Code: clierr.ExitNotConverged})
	}
	for _, g := range plan.GetKept() {
		fmt.Fprintf(r.out, "kept the existing data in %s\n", formatClaims(g))
	}
	if len(plan.GetKept()) > 0 && !r.start.GetSkipExisting() {
		r.Warn([]string{"an earlier restore of this backup filled these claims, and they keep all changes since then; to return to the backup's data, add --replace"})
	}
	for _, note := range plan.GetNotes() {
		fmt.Fprintln(r.Stderr, "note: "+textutil.Sanitize(note))
	}
	r.hosts.printPlan()
	return unschedulable
}

// stagesData reports whether the restore verifies the data while it writes new volumes. Otherwise it
// replaces one group at a time.
func stagesData(c *cli.Context, plan *skeinv1.RestoreClusterResponse) bool {
	if c.Bool("no-verify") || c.Bool("dry-run") {
		return false
	}
	return plan.GetCanStage() && len(plan.GetGroups()) > 0
}

// verify checks the parts before anything is changed.
func (r *clusterRestore) verify(ctx context.Context, parts []clusterbackup.Part) error {
	if len(parts) == 0 {
		return nil
	}
	if err := r.backup.RememberChecks(); err != nil {
		return err
	}

	for _, part := range parts {
		erase := r.showProgress("verifying")
		err := r.backup.Verify(ctx, part)
		erase()
		if err != nil {
			return err
		}
	}
	return nil
}

// showProgress draws a bar for the part that is read next. Call erase once that part is closed.
func (r *clusterRestore) showProgress(action string) (erase func()) {
	bar := output.NewBar(output.NewProgress(r.Redraw, true, r.Columns), action, r.Now)
	if r.bars {
		r.backup.Progress = bar.Set
	}

	return func() {
		r.backup.Progress = nil
		bar.Clear()
	}
}

func (r *clusterRestore) printResult(done *skeinv1.RestoreClusterResponse, incomplete bool) {
	outcome := "restored"
	if incomplete {
		outcome = "partly restored"
	}
	if into := r.start.GetInto(); into != "" {
		fmt.Fprintf(r.Text(), "backup %s %s into namespace %s\n", r.backup.Record.ID, outcome, into)
		return
	}
	fmt.Fprintf(r.Text(), "backup %s %s\n", r.backup.Record.ID, outcome)
	r.printPaused(done)
}

// schedulable omits the workloads that cannot become ready.
func schedulable(plan *skeinv1.RestoreClusterResponse, workloads []*skeinv1.Applied) []*skeinv1.Applied {
	blocked := map[string]bool{}
	for _, ref := range blockedWorkloads(plan) {
		blocked[resource.DisplayName(ref)] = true
	}
	return slices.DeleteFunc(workloads, func(a *skeinv1.Applied) bool { return blocked[resource.DisplayName(a.GetObject())] })
}

// blockedWorkloads returns the workloads that lack a node or their data.
func blockedWorkloads(plan *skeinv1.RestoreClusterResponse) []*skeinv1.ObjectRef {
	blocked := slices.Clone(plan.GetWaiting())
	for _, u := range plan.GetUnschedulable() {
		blocked = append(blocked, u.GetObject())
	}
	return blocked
}

// updatesPrefix precedes the name of a project in the name of its update schedule.
const updatesPrefix = "updates/"

func splitSchedules(names []string) (backups, updates []string) {
	for _, name := range names {
		if strings.HasPrefix(name, updatesPrefix) {
			updates = append(updates, name)
		} else {
			backups = append(backups, name)
		}
	}
	return backups, updates
}

// printPaused prints the commands that resume the restored schedules, targets and zones.
func (r *clusterRestore) printPaused(done *skeinv1.RestoreClusterResponse) {
	backups, updates := splitSchedules(done.GetPausedSchedules())
	for _, paused := range []struct {
		what, command string
		names         []string
	}{
		{"backup schedules", "backup resume", backups},
		{"automatic updates", "backup resume", updates},
		{"notification targets", "notify resume", done.GetPausedTargets()},
		{"DNS zones", "dns takeover", done.GetPausedZones()},
	} {
		if len(paused.names) > 0 {
			command := fmt.Sprintf("skein %s %s", paused.command, textutil.Sanitize(strings.Join(paused.names, " ")))
			fmt.Fprintln(r.Stderr, r.Qualify(fmt.Sprintf("note: the restored %s are paused; if this cluster replaces the original, run %q", paused.what, command)))
		}
	}
	if r.backup.Record.Schedule != "" && len(backups) == 0 {
		fmt.Fprintln(r.Stderr, r.Qualify(`note: this restore did not create a backup schedule; run "skein backup schedules" to list the existing ones`))
	}
}

func openClusterRestore(s *cmdutil.Session, c *cli.Context, location *backupLocation) (*clusterRestore, error) {
	keys, err := encryption.ReadKeys(c)
	switch {
	case err != nil:
		return nil, err
	case len(keys.Parsed) == 0:
		return nil, clierr.Usage("", "backups are encrypted: use --passphrase-file FILE or --identity-file FILE")
	case c.Bool("replace") && c.Bool("skip-existing"):
		return nil, clierr.Usage("", "--replace and --skip-existing cannot be used together")
	case c.IsSet("into") && c.String("into") == "":
		return nil, clierr.Usage("", "--into requires a namespace name")
	case c.Bool("allow-egress") && !c.IsSet("into"):
		return nil, clierr.Usage("", "--allow-egress requires --into")
	}
	chosen, err := openChosenBackup(s, c, location, keys)
	if err != nil {
		return nil, err
	}
	debug.FreeOSMemory() // after a passphrase, the heap would otherwise grow to twice the 256 MiB of scrypt

	record := chosen.Record
	r := &clusterRestore{Session: s, backup: chosen, out: s.Text(), start: &skeinv1.RestoreClusterStart{
		BackupId: record.ID, Namespace: backupNamespace(s, c), Replace: c.Bool("replace"), SkipExisting: c.Bool("skip-existing"),
		ClusterId: record.Cluster, RestoredFrom: record.RestoredFrom, BackupNamespace: record.Namespace,
		Missing: chosen.missingInScope(), MissingImages: chosen.missingImages(),
	}}
	r.start.Into = c.String("into")
	r.start.AllowEgress = c.Bool("allow-egress")
	if r.start.GetInto() != "" {
		r.start.Namespace = cmp.Or(r.start.GetNamespace(), record.Namespace)
		if r.start.GetNamespace() == "" {
			return nil, clierr.Usage("", "--into requires -n NAMESPACE, the namespace to copy")
		}
	}
	r.start.Hosts = &skeinv1.HostRestoreOptions{Nodes: c.StringSlice("node")}
	if r.start.GetInto() == "" {
		r.start.Hosts.PathNodes = pathNodes(&chosen.Contents, r.start.GetNamespace())
	}
	r.bars = s.ErrTTY && !c.Bool("quiet")
	if c.Bool("quiet") {
		r.out = io.Discard
	}
	if r.objects, err = r.backup.ReadAll(c.Context, r.backup.Contents.Of(clusterbackup.Objects)[0]); err != nil {
		return nil, err
	}
	r.start.Groups = r.backup.Contents.Groups()
	fmt.Fprintf(r.out, "using backup %s of %s, from %s\n", record.ID, backupScope(record.Namespace), record.Time.UTC().Format(time.RFC3339))
	r.cluster, err = s.Connect(c)
	return r, err
}

// requiredParts returns the images and then the volume archives that plan needs.
func (r *clusterRestore) requiredParts(plan *skeinv1.RestoreClusterResponse) []clusterbackup.Part {
	parts := r.requiredImages(plan)
	for _, g := range plan.GetGroups() {
		parts = append(parts, r.groupArchive(g))
	}
	return parts
}

func (r *clusterRestore) requiredImages(plan *skeinv1.RestoreClusterResponse) []clusterbackup.Part {
	return slices.DeleteFunc(r.backup.Contents.Of(clusterbackup.Image), func(p clusterbackup.Part) bool { return !slices.Contains(plan.GetImages(), p.Image) })
}

// groupArchive returns the part that holds a group's data. If there is none, it returns the zero
// Part, which fails when read.
func (r *clusterRestore) groupArchive(g *skeinv1.RestoreGroup) clusterbackup.Part {
	namespace := cmp.Or(r.start.GetNamespace(), g.GetNamespace()) // the groups of a copy have its namespace
	for _, part := range r.backup.Contents.Of(clusterbackup.Volumes) {
		if part.Namespace == namespace && len(g.GetClaims()) > 0 && slices.Contains(part.Claims, g.GetClaims()[0]) {
			return part
		}
	}
	return clusterbackup.Part{}
}

func formatClaims(g *skeinv1.RestoreGroup) string {
	return textutil.Sanitize(g.GetNamespace() + "/" + strings.Join(g.GetClaims(), ", "+g.GetNamespace()+"/"))
}

func (r *clusterRestore) printPlan(plan *skeinv1.RestoreClusterResponse) {
	for _, image := range plan.GetImages() {
		fmt.Fprintf(r.Stdout, "image %s imported (dry run)\n", textutil.Sanitize(image))
	}
	printStopped(r.Stdout, plan.GetStoppedPods(), " (dry run)")
	for _, g := range plan.GetGroups() {
		fmt.Fprintf(r.Stdout, "%s restored to node %s (dry run)\n", formatClaims(g), textutil.Sanitize(g.GetNode()))
	}
	for _, a := range plan.GetApplied() {
		printObject(r.Stdout, a, " (dry run)")
	}
	backups, updates := splitSchedules(plan.GetPausedSchedules())
	for _, name := range updates {
		fmt.Fprintf(r.Stdout, "automatic updates of project %s restored and paused (dry run)\n", textutil.Sanitize(strings.TrimPrefix(name, updatesPrefix)))
	}
	for _, name := range backups {
		fmt.Fprintf(r.Stdout, "backup schedule %s restored and paused (dry run)\n", textutil.Sanitize(name))
	}
	for _, name := range plan.GetPausedZones() {
		fmt.Fprintf(r.Stdout, "DNS zone %s restored and paused (dry run)\n", textutil.Sanitize(name))
	}
	for _, name := range plan.GetPausedTargets() {
		fmt.Fprintf(r.Stdout, "notification target %s restored and paused (dry run)\n", textutil.Sanitize(name))
	}
}

func printStopped(w io.Writer, pods []string, suffix string) {
	for _, pod := range pods {
		fmt.Fprintf(w, "pod %s stopped%s\n", textutil.Sanitize(pod), suffix)
	}
}

func printObject(w io.Writer, a *skeinv1.Applied, suffix string) {
	if a.GetAction() != "unchanged" {
		fmt.Fprintf(w, "%s %s%s\n", resource.DisplayName(a.GetObject()), textutil.Sanitize(a.GetAction()), suffix)
	}
}

// printObjects prints the results of a phase that belong to no project.
func (r *clusterRestore) printObjects(phase *skeinv1.RestoreClusterResponse) {
	for _, a := range phase.GetApplied() {
		if !r.projects.addObject(a) {
			printObject(r.out, a, "")
		}
	}
}

// apply executes plan and returns the result of its last phase. staged may be nil.
func (r *clusterRestore) apply(ctx context.Context, plan *skeinv1.RestoreClusterResponse, staged *staging) (*skeinv1.RestoreClusterResponse, error) {
	if err := r.importImages(ctx, r.requiredImages(plan)); err != nil {
		return nil, err
	}
	if staged != nil {
		if err := staged.check(); err != nil {
			return nil, err
		}
	}
	if err := r.hosts.hold(); err != nil {
		return nil, err
	}
	stopping := slices.Concat(plan.GetStoppedPods(), podNames(r.start.GetHosts().GetStop()))
	slices.Sort(stopping)
	if n := len(slices.Compact(stopping)); n > 0 {
		fmt.Fprintf(r.out, "stopping %s until all data is replaced\n", pluralize(n, "Pod"))
	}
	prepared, err := r.phase(ctx, skeinv1.RestorePhase_RESTORE_PHASE_PREPARE)
	if err != nil {
		return nil, err
	}
	printStopped(r.out, slices.DeleteFunc(prepared.GetStoppedPods(), r.projects.hasPod), "")
	r.printObjects(prepared)

	if err := r.hosts.switchPaths(); err != nil {
		return nil, err
	}
	if staged != nil {
		err = staged.bind()
	} else {
		err = r.restoreInTurn(ctx, plan.GetGroups())
	}
	if err != nil {
		return nil, err
	}
	return r.startWorkloads(ctx, plan)
}

// startWorkloads runs the steps of the last phase, and returns their combined result. A dependency
// that fails does not hold back the later steps, so that the restore always completes.
func (r *clusterRestore) startWorkloads(ctx context.Context, plan *skeinv1.RestoreClusterResponse) (*skeinv1.RestoreClusterResponse, error) {
	dependencies := *r.wait
	dependencies.Disabled = false
	if len(r.start.GetHosts().GetStop()) == 0 {
		r.hosts.close() // so that the new Pods need no second attempt
	}

	var applied []*skeinv1.Applied
	for r.start.Step = 1; ; r.start.Step++ {
		out, err := r.phase(ctx, skeinv1.RestorePhase_RESTORE_PHASE_WORKLOADS)
		if err != nil {
			return nil, err
		}
		r.hosts.close() // only now do the waiting Pods have the backup's templates
		r.printObjects(out)
		applied = append(applied, out.GetApplied()...)
		if r.start.GetStep() >= out.GetSteps() {
			out.Applied = applied
			return out, nil
		}
		if _, err := r.waitByNamespace(ctx, dependencies, schedulable(plan, out.GetDependencies())); err != nil && ctx.Err() == nil {
			r.Warn([]string{"starting the remaining services although a dependency is not ready: " + err.Error()})
		}
	}
}

func (r *clusterRestore) phase(ctx context.Context, phase skeinv1.RestorePhase) (*skeinv1.RestoreClusterResponse, error) {
	stream, err := r.cluster.RestoreCluster(ctx)
	if err != nil {
		return nil, err
	}
	r.start.Phase = phase
	if stream.Send(&skeinv1.RestoreClusterRequest{Start: r.start}) == nil {
		if err := streamChunks(bytes.NewReader(r.objects), func(b []byte) error { return stream.Send(&skeinv1.RestoreClusterRequest{Chunk: b}) }); err != nil {
			return nil, err
		}
	}
	return stream.CloseAndReceive()
}

// importImages names each image, unless they would outnumber the lines of the projects.
func (r *clusterRestore) importImages(ctx context.Context, parts []clusterbackup.Part) error {
	summarize := len(r.projects) > 0 && len(parts) > 1
	for _, part := range parts {
		if err := r.importImage(ctx, part); err != nil {
			return err
		}
		if !summarize {
			fmt.Fprintf(r.out, "image %s imported\n", textutil.Sanitize(part.Image))
		}
	}

	if summarize {
		fmt.Fprintf(r.out, "%d images imported\n", len(parts))
	}
	return nil
}

func (r *clusterRestore) importImage(ctx context.Context, part clusterbackup.Part) error {
	return r.cluster.Repeat(ctx, func(ctx context.Context) error {
		out, err := r.sendImage(ctx, part)
		r.Warn(out.GetWarnings())
		return err
	})
}

// sendImage makes one attempt at an import. After an error, the caller must cancel ctx.
func (r *clusterRestore) sendImage(ctx context.Context, part clusterbackup.Part) (*skeinv1.ImportImageResponse, error) {
	erase := r.showProgress("importing")
	defer erase()

	archive, err := r.backup.Read(ctx, part)
	if err != nil {
		return nil, err
	}
	defer archive.Close()
	stream, err := r.cluster.ImportImage(ctx)
	if err != nil {
		return nil, err
	}
	if err := streamChunks(archive, func(b []byte) error { return stream.Send(&skeinv1.ImportImageRequest{Chunk: b}) }); err != nil {
		return nil, err
	}
	return stream.CloseAndReceive()
}

func (r *clusterRestore) sendGroup(ctx context.Context, g *skeinv1.RestoreGroup) (*skeinv1.RestoreVolumeResponse, error) {
	erase := r.showProgress("restoring")
	defer erase()

	ctx, cancel := context.WithCancel(ctx) // aborts the restore after a read error
	defer cancel()
	part := r.groupArchive(g)
	archive, err := r.backup.Read(ctx, part)
	if err != nil {
		return nil, err
	}
	defer archive.Close()
	stream, err := r.cluster.RestoreVolume(ctx)
	if err != nil {
		return nil, err
	}
	start := &skeinv1.RestoreVolumeStart{
		Namespace: g.GetNamespace(), Claim: g.GetClaims()[0], Group: true, Node: g.GetNode(), Archives: 1, Replace: r.start.GetReplace(),
	}
	if stream.Send(&skeinv1.RestoreVolumeRequest{Start: start}) == nil {
		if err := streamChunks(archive, func(b []byte) error { return stream.Send(&skeinv1.RestoreVolumeRequest{Chunk: b}) }); err != nil {
			return nil, err
		}
	}
	return stream.CloseAndReceive()
}

// restoreInTurn binds the claims of each group as soon as their data is written.
func (r *clusterRestore) restoreInTurn(ctx context.Context, groups []*skeinv1.RestoreGroup) error {
	for _, g := range groups {
		out, err := r.sendGroup(ctx, g)
		if err != nil {
			return err
		}
		r.printRestored(g, out)
	}
	return nil
}

func (r *clusterRestore) printRestored(g *skeinv1.RestoreGroup, out *skeinv1.RestoreVolumeResponse) {
	r.Warn(out.GetFilled().GetNotices())
	files := out.GetFilled().GetFiles()
	size := out.GetFilled().GetBytes()
	for _, other := range out.GetOthers() {
		r.Warn(other.GetFilled().GetNotices())
		files += other.GetFilled().GetFiles()
		size += other.GetFilled().GetBytes()
	}
	if r.projects.addGroup(g, size) {
		return
	}
	fmt.Fprintf(r.out, "%s restored to node %s: %s, %s\n", formatClaims(g), textutil.Sanitize(out.GetNode()), textutil.Files(files), bytesize.BinaryWithUnit(size))
}

// streamChunks sends everything in r. It returns only read errors. If a send fails, the caller gets
// the cause from the stream's response.
func streamChunks(r io.Reader, send func([]byte) error) error {
	buffer := make([]byte, upload.ChunkSize)
	for {
		n, err := r.Read(buffer)
		if n > 0 && send(buffer[:n]) != nil || errors.Is(err, io.EOF) {
			return nil //nolint:nilerr // the response reports send errors
		}
		if err != nil {
			return err
		}
	}
}
