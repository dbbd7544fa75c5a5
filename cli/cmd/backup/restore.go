package backup

import (
	"cmp"
	"fmt"
	"io"
	"runtime/debug"
	"slices"
	"time"

	"github.com/urfave/cli/v2"

	"github.com/skein-dev/skein/cli/internal/client"
	"github.com/skein-dev/skein/cli/internal/clierr"
	"github.com/skein-dev/skein/cli/internal/cmdutil"
	"github.com/skein-dev/skein/cli/internal/encryption"
	"github.com/skein-dev/skein/cli/internal/wait"
	"github.com/skein-dev/skein/internal/backup/clusterbackup"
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

// stagesData reports whether the restore verifies the data while it writes new volumes. Otherwise it
// replaces one group at a time.
func stagesData(c *cli.Context, plan *skeinv1.RestoreClusterResponse) bool {
	if c.Bool("no-verify") || c.Bool("dry-run") {
		return false
	}
	return plan.GetCanStage() && len(plan.GetGroups()) > 0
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
